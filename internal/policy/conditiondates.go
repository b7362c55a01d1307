package policy

import (
	"slices"

	"cel.dev/cel-go/common/ast"

	"github.com/noriahq/noria/internal/modeldate"
)

// Providers serve gpt-4o-2024-08-06 as gpt-4o, so a limit's condition that is false for a dated name
// gets a second chance with the undated one. Keys keep the name as it was.

// modelLiterals has the string literals with which a condition compares the model.
type modelLiterals struct {
	policy   *Policy // for its aliases
	literals []modelLiteral
}

// A modelLiteral is one literal with its comparison, ignoring any negation.
type modelLiteral struct {
	text    string
	matches func(model string) bool
}

func modelLiteralsOf(c *condition, p *Policy) modelLiterals {
	m := modelLiterals{policy: p}
	scope{}.walk(c.tree.Expr(), func(e ast.Expr, in scope) {
		one, ok := in.asComparison(e)
		if !ok || one.variable != "model" {
			return
		}
		for _, text := range one.texts {
			l := modelLiteral{text, comparison{test: one.test, texts: []string{text}}.eval}
			if one.test == matches {
				l.matches, _ = compilePatterns([]string{text})
			}
			m.literals = append(m.literals, l)
		}
	})
	return m
}

// undated returns the name for model's second chance. There is none if a literal mentions the date,
// as in an allowlist of snapshots, or if the undated name matches no further literal.
func (m modelLiterals) undated(model string) (name string, ok bool) {
	trimmed := modeldate.Trim(model)
	if trimmed == model || m.matchOnly(model, trimmed) {
		return "", false
	}
	name = m.policy.ModelName(trimmed)
	return name, m.matchOnly(name, model)
}

// matchOnly reports whether a literal matches name but not other.
func (m modelLiterals) matchOnly(name, other string) bool {
	return slices.ContainsFunc(m.literals, func(l modelLiteral) bool { return l.matches(name) && !l.matches(other) })
}

// coverDates reports whether the dated names of a literal get a second chance.
func (m modelLiterals) coverDates() bool {
	return slices.ContainsFunc(m.literals, func(l modelLiteral) bool {
		_, ok := m.undated(l.text + "-2000-01-01")
		return ok
	})
}

// evalDates is eval with that second chance.
func (c *condition) evalDates(q request) (bool, error) {
	if is, err := c.eval(q); is || err != nil {
		return is, err
	}
	name, ok := c.models.undated(q.Model)
	if !ok {
		return false, nil
	}
	q.Attributes = new(*q.Attributes)
	q.Model = name
	return c.eval(q)
}

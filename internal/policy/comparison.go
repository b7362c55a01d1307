package policy

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
)

// Comparison operators, by their CEL names.
const (
	equals     = operators.Equals
	startsWith = overloads.StartsWith
	endsWith   = overloads.EndsWith
	contains   = overloads.Contains
	matches    = overloads.Matches
)

// A subject is a variable or one of its map entries.
type subject struct {
	variable string
	entry    string // a name or segment number
}

// A comparison tests a subject against string literals.
type comparison struct {
	subject
	test    string
	texts   []string // at least one must match
	negated bool
}

func (c comparison) eval(value string) bool {
	return c.negated != slices.ContainsFunc(c.texts, func(text string) bool {
		switch c.test {
		case startsWith:
			return strings.HasPrefix(value, text)
		case endsWith:
			return strings.HasSuffix(value, text)
		case contains:
			return strings.Contains(value, text)
		case matches:
			is, _ := regexp.MatchString(text, value) // Parse has compiled it
			return is
		}
		return value == text
	})
}

// A scope is the context of a node in a condition's AST.
type scope struct {
	loops   map[string][]string // loop variables of enclosing macros, with their values if literal
	header  string              // the loop variable that ranges over header names, or ""
	negated bool                // an odd number of ! encloses the node
}

// walk visits e and its descendants, except those in map literals.
func (s scope) walk(e ast.Expr, visit func(ast.Expr, scope)) {
	visit(e, s)
	var below []ast.Expr
	switch e.Kind() {
	case ast.CallKind:
		call := e.AsCall()
		s.negated = s.negated != (call.FunctionName() == operators.LogicalNot)
		below = operands(call)
	case ast.SelectKind:
		below = []ast.Expr{e.AsSelect().Operand()}
	case ast.ListKind:
		below = e.AsList().Elements()
	case ast.ComprehensionKind:
		loop := e.AsComprehension()
		s.walk(loop.IterRange(), visit)
		if s.variable(loop.IterRange()) == "header" {
			s.header = loop.IterVar()
		} else if s.header == loop.IterVar() {
			s.header = ""
		}
		loops := map[string][]string{}
		maps.Copy(loops, s.loops)
		loops[loop.IterVar()], _ = s.members(loop.IterRange())
		s.loops, below = loops, []ast.Expr{loop.LoopStep()}
	default:
	}
	for _, e := range below {
		s.walk(e, visit)
	}
}

func operands(call ast.CallExpr) []ast.Expr {
	if call.IsMemberFunction() {
		return append([]ast.Expr{call.Target()}, call.Args()...)
	}
	return call.Args()
}

// literals returns e's possible values if it is a string literal or ranges over them.
func (s scope) literals(e ast.Expr) ([]string, bool) {
	if text, ok := e.AsLiteral().(types.String); ok {
		return []string{string(text)}, true
	}
	texts := s.loops[e.AsIdent()]
	return texts, texts != nil
}

// members returns e's list elements or map keys if all are string literals.
func (s scope) members(e ast.Expr) (all []string, ok bool) {
	elements := slices.Clone(e.AsList().Elements())
	for _, entry := range e.AsMap().Entries() {
		elements = append(elements, entry.AsMapEntry().Key())
	}
	for _, element := range elements {
		texts, ok := s.literals(element)
		if !ok {
			return nil, false
		}
		all = append(all, texts...)
	}
	return all, e.Kind() == ast.ListKind || e.Kind() == ast.MapKind
}

// headerName stands for the variable of a macro such as header.exists.
const headerName = "a header name"

// variable returns the request variable that the type-checked node e names, headerName, or "".
func (s scope) variable(e ast.Expr) string {
	if s.header != "" && e.AsIdent() == s.header {
		return headerName
	}
	if _, isLoop := s.loops[e.AsIdent()]; isLoop {
		return ""
	}
	return e.AsIdent()
}

// subject returns the variable or constant map entry that e reads.
func (s scope) subject(e ast.Expr) (subject, bool) {
	found := subject{variable: s.variable(e)}
	if e.Kind() == ast.SelectKind {
		found = subject{s.variable(e.AsSelect().Operand()), e.AsSelect().FieldName()}
	} else if call := e.AsCall(); call.FunctionName() == operators.Index {
		found = s.entry(call.Args()[0], call.Args()[1])
	}
	if found.variable == "header" {
		found.entry = strings.ToLower(found.entry)
	}
	return found, found.variable != ""
}

// entry returns the subject for m[key], or zero unless m is a variable and key a literal.
func (s scope) entry(m, key ast.Expr) subject {
	switch literal := key.AsLiteral().(type) {
	case types.String:
		return subject{s.variable(m), string(literal)}
	case types.Int:
		return subject{s.variable(m), strconv.FormatInt(int64(literal), 10)}
	}
	return subject{}
}

func (s scope) asComparison(e ast.Expr) (c comparison, ok bool) {
	call := e.AsCall()
	args := operands(call)
	if len(args) != 2 {
		return c, false
	}
	c.test, c.negated = call.FunctionName(), s.negated
	left, right, read := args[0], args[1], s.literals
	switch c.test {
	case operators.Equals, operators.NotEquals:
		if _, swapped := s.literals(left); swapped {
			left, right = right, left
		}
		c.test, c.negated = equals, s.negated != (c.test == operators.NotEquals)
	case operators.In:
		c.test, read = equals, s.members
	case startsWith, endsWith, contains, matches:
	default:
		return c, false
	}
	if c.subject, ok = s.subject(left); ok {
		c.texts, ok = read(right)
	}
	return c, ok
}

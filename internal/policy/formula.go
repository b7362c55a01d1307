package policy

import (
	"slices"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
)

// A formula is an OR of ANDs of comparisons. It omits a condition's other terms, so it is true
// whenever the condition is, and possibly more often.
type formula [][]comparison

// maxAlternatives bounds the size of a product of formulas.
const maxAlternatives = 256

func allOf(all ...comparison) formula { return formula{all} }

func compare(variable, test string, texts ...string) comparison {
	return comparison{variable: variable, test: test, texts: texts}
}

func (c comparison) not() comparison {
	c.negated = !c.negated
	return c
}

func isAnonymous() comparison { return compare("identity.anonymous", equals, "true") }

// and returns a formula that is true whenever f and g are.
func (f formula) and(g formula) (both formula) {
	if len(f)*len(g) > maxAlternatives {
		return f
	}
	for _, a := range f {
		for _, b := range g {
			both = append(both, slices.Concat(a, b))
		}
	}
	return both
}

// formulaOf returns the formula of the node e, or of its negation.
func (c *condition) formulaOf(e ast.Expr, negate bool) formula {
	args := e.AsCall().Args()
	switch name := e.AsCall().FunctionName(); name {
	case operators.LogicalNot:
		return c.formulaOf(args[0], !negate)
	case operators.LogicalAnd, operators.LogicalOr:
		left, right := c.formulaOf(args[0], negate), c.formulaOf(args[1], negate)
		if (name == operators.LogicalAnd) != negate {
			return left.and(right)
		}
		return slices.Concat(left, right)
	case operators.Conditional:
		return slices.Concat(c.formulaOf(args[0], false).and(c.formulaOf(args[1], negate)),
			c.formulaOf(args[0], true).and(c.formulaOf(args[2], negate)))
	case operators.Equals, operators.NotEquals:
		if literal, ok := args[1].AsLiteral().(types.Bool); ok && c.tree.GetType(args[0].ID()) == cel.BoolType {
			return c.formulaOf(args[0], negate != (bool(literal) != (name == operators.Equals)))
		}
	}
	if one, ok := (scope{negated: negate}).asComparison(e); ok {
		return allOf(one)
	}
	if one := isAnonymous(); e.AsIdent() == one.variable {
		one.negated = negate
		return allOf(one)
	}
	if c.isConstant(e, negate) {
		return nil
	}
	return allOf()
}

// isConstant reports whether e evaluates to value without any variable.
func (c *condition) isConstant(e ast.Expr, value bool) bool {
	tree := ast.NewCheckedAST(ast.NewAST(e, c.tree.SourceInfo()), c.tree.TypeMap(), c.tree.ReferenceMap())
	program, err := c.env.PlanProgram(tree, cel.CostLimit(maxCost))
	if err != nil {
		return false
	}
	got, _, _ := program.Eval(cel.NoVars()) // the use of a variable is an error
	return got == types.Bool(value)
}

// isNeverTrue reports whether f is unsatisfiable. It may miss a contradiction but has no false positives.
func (f formula) isNeverTrue() bool {
	for _, all := range f {
		if !slices.ContainsFunc(all, func(c comparison) bool { return c.contradicts(all) }) {
			return false
		}
	}
	return true
}

// contradicts reports whether c and all comparisons cannot be true together.
func (c comparison) contradicts(all []comparison) bool {
	if c.negated || c.test == matches {
		return false
	}
	for _, text := range c.texts {
		if !slices.ContainsFunc(all, func(o comparison) bool { return o.subject == c.subject && o.excludes(c.test, text) }) {
			return false
		}
	}
	return true
}

// excludes reports whether c is false for all values that pass the test against text. The test is not matches.
func (c comparison) excludes(test, text string) bool {
	switch {
	case test == equals, test == c.test && c.negated:
		return !c.eval(text)
	case test == c.test && test != contains: // of two prefixes or suffixes, one has to extend the other
		return !c.eval(text) && !slices.ContainsFunc(c.texts, compare("", test, text).eval)
	}
	return false
}

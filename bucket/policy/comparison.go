package policy

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	"github.com/google/cel-go/common/overloads"
	"github.com/google/cel-go/common/types"
)

// The tests of comparisons, by their names in CEL.
const (
	equals     = operators.Equals
	startsWith = overloads.StartsWith
	endsWith   = overloads.EndsWith
	contains   = overloads.Contains
	matches    = overloads.Matches
)

// A subject is a variable, or an entry of one that is a map.
type subject struct {
	variable string
	entry    string // a name, or the number of a segment
}

// A comparison is a part of a condition that tests a subject against literal texts.
type comparison struct {
	subject
	test    string
	texts   []string // the test has to succeed for one of them
	negated bool
}

// holdsFor reports whether c is true if its subject has the given value.
func (c comparison) holdsFor(value string) bool {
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

// A scope is the context of a node in a condition's tree.
type scope struct {
	loops   map[string][]string // variables of enclosing macros such as exists, with their values if these are literal texts
	header  string              // the variable in loops that has the names of headers, or ""
	negated bool                // an odd number of ! encloses the node
}

// walk calls visit for e and all nodes below it, except those in literal maps.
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

// operands returns the receiver of call, if it has one, and its arguments.
func operands(call ast.CallExpr) []ast.Expr {
	if call.IsMemberFunction() {
		return append([]ast.Expr{call.Target()}, call.Args()...)
	}
	return call.Args()
}

// literals returns the texts that e can be, if it is a literal text or loops over such texts.
func (s scope) literals(e ast.Expr) ([]string, bool) {
	if text, ok := e.AsLiteral().(types.String); ok {
		return []string{string(text)}, true
	}
	texts := s.loops[e.AsIdent()]
	return texts, texts != nil
}

// members returns the elements of the list e or the keys of the map e, if all are literal texts.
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

// variable returns the name of the request's variable that e is, or headerName, or "". e is a node of a checked tree.
func (s scope) variable(e ast.Expr) string {
	if s.header != "" && e.AsIdent() == s.header {
		return headerName
	}
	if _, isLoop := s.loops[e.AsIdent()]; isLoop {
		return ""
	}
	return e.AsIdent()
}

// subject returns the subject that e reads, if it is a variable or a literal entry of one.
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

// entry returns the subject with the given key in the map m. It returns the zero subject unless m is a variable and key a literal.
func (s scope) entry(m, key ast.Expr) subject {
	switch literal := key.AsLiteral().(type) {
	case types.String:
		return subject{s.variable(m), string(literal)}
	case types.Int:
		return subject{s.variable(m), strconv.FormatInt(int64(literal), 10)}
	}
	return subject{}
}

// comparison returns e as a comparison, if it is one.
func (s scope) comparison(e ast.Expr) (c comparison, ok bool) {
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

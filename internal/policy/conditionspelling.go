package policy

import (
	"cmp"
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"cel.dev/cel-go/common/ast"
)

// A condition such as path == "/login" selects a handler, as a route does. So unless the route is
// Strict, a condition that is false gets a second chance, with the request spelled as the condition
// expects. Only a spelling that makes one of its comparisons true is changed, which leaves ordinary
// requests alone.

// spellings has what a condition says about the spelling of a request.
type spellings struct {
	readsPath bool
	pathTests []pathTest
	methods   []string // those that it names
	headIsGet bool     // it selects GET and never mentions HEAD, which runs the same handler
}

// A pathTest is a comparison of the path or a segment, outside any negation.
type pathTest struct {
	holds    func(path string) bool
	anyCase  *regexp.Regexp    // matches the comparison's literals in any case; nil if it has none
	literals map[string]string // by their foldCase
	hasUpper bool              // a literal differs from its foldCase
}

func spellingsOf(c *condition) spellings {
	s, namesHead := spellings{readsPath: c.reads("path") || c.reads("segment")}, false
	scope{}.walk(c.tree.Expr(), func(e ast.Expr, in scope) {
		switch one, ok := in.asComparison(e); {
		case !ok:
		case one.variable == "method":
			s.methods = append(s.methods, one.texts...)
			s.headIsGet = s.headIsGet || one.eval("GET") && !one.eval("HEAD")
			namesHead = namesHead || one.negated != one.eval("HEAD")
		case !one.negated && (one.variable == "path" || one.variable == "segment"):
			s.pathTests = append(s.pathTests, newPathTest(one))
		}
	})
	s.headIsGet = s.headIsGet && !namesHead
	return s
}

func newPathTest(c comparison) pathTest {
	t, literals := pathTest{holds: c.eval, literals: map[string]string{}}, c.texts
	if c.test == matches {
		t.holds, literals = compilePatterns(c.texts)
	}
	if c.variable == "segment" {
		holds := t.holds
		n, _ := strconv.Atoi(c.entry)
		t.holds = func(path string) bool {
			all := (&Attributes{Path: path}).appendSegments(make([]string, 0, maxSegments))
			return 0 < n && n <= len(all) && holds(all[n-1])
		}
	}
	var quoted []string
	for _, text := range slices.SortedFunc(slices.Values(literals), func(a, b string) int { return len(b) - len(a) }) {
		t.literals[foldCase(text)], t.hasUpper = text, t.hasUpper || foldCase(text) != text
		quoted = append(quoted, regexp.QuoteMeta(text))
	}
	if len(quoted) > 0 {
		t.anyCase, _ = regexp.Compile("(?i)" + strings.Join(quoted, "|")) // it fails only for invalid UTF-8, which no path equals
	}
	return t
}

// compilePatterns returns a function that matches any of the patterns, and their case-sensitive literals.
func compilePatterns(patterns []string) (match func(string) bool, literals []string) {
	var all []*regexp.Regexp
	var collect func(*syntax.Regexp)
	collect = func(e *syntax.Regexp) {
		if e.Op == syntax.OpLiteral && e.Flags&syntax.FoldCase == 0 {
			literals = append(literals, string(e.Rune))
		}
		for _, sub := range e.Sub {
			collect(sub)
		}
	}
	for _, pattern := range patterns {
		if tree, err := syntax.Parse(pattern, syntax.Perl); err == nil { // otherwise the condition fails, and so is true
			all = append(all, regexp.MustCompile(pattern))
			collect(tree)
		}
	}
	return func(s string) bool {
		return slices.ContainsFunc(all, func(pattern *regexp.Regexp) bool { return pattern.MatchString(s) })
	}, literals
}

// respell returns path with the case of t's literals, without its format suffix, or both, if t needs that.
func (t pathTest) respell(path string) string {
	cased := path
	if t.anyCase != nil && (t.hasUpper || foldCase(path) != path) {
		cased = t.anyCase.ReplaceAllStringFunc(path, func(found string) string { return cmp.Or(t.literals[foldCase(found)], found) })
	}
	bare := cased
	if dot := strings.LastIndexAny(cased, "./"); dot > 0 && cased[dot] == '.' {
		bare = cased[:dot]
	}
	switch {
	case bare == path && cased == path, t.holds(path):
	case t.holds(cased):
		return cased
	case t.holds(bare):
		return bare
	}
	return path
}

// respell returns q as the condition expects it. Its Attributes are those of q if nothing differs.
func (s *spellings) respell(q request) request {
	if q.route.Strict {
		return q
	}
	method, path := q.Method, q.Path
	if s.headIsGet && method == "HEAD" {
		method = "GET"
	}
	if s.readsPath {
		sent := cleanPath(path)
		lenient := sent
		if needsTrimming(path) {
			lenient = cleanPath(trimSegments(path))
		}
		for _, t := range s.pathTests {
			lenient = t.respell(lenient)
		}
		if lenient != sent {
			path = lenient
		}
	}
	if method != q.Method || path != q.Path {
		q.Attributes = new(*q.Attributes)
		q.Method, q.Path = method, path
	}
	return q
}

// evalSpellings is evalDates with a second chance, for which it replaces *q.
func (c *condition) evalSpellings(q *request) (bool, error) {
	if is, err := c.evalDates(*q); is || err != nil {
		return is, err
	}
	other := c.respell(*q)
	if other.Attributes == q.Attributes {
		return false, nil
	}
	*q = other
	return c.evalDates(other)
}

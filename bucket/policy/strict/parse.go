// Package strict parses YAML files that people write by hand, and reports errors with their positions.
//
// This package is part of Noria's engine. Applications do not need it.
//
// It supports a subset of YAML: one document of mappings, lists and single values. Anchors, aliases, merges and tags are
// errors, and so are duplicate names. Values are returned as text, exactly as written, for parsers such as Whole and
// Duration. So no text becomes a number or a date by accident.
package strict

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/noriahq/noria/bucket/policy/textfile"
)

// Limits on a file, so that parsing it takes little time and memory. The parser needs time and memory that grow with
// the square of the depth.
const (
	MaxText = 16 << 20 // bytes of a file: some 90,000 limits and routes

	maxLine  = 4096 // bytes
	maxDepth = 100  // nested brackets
	maxNodes = 64   // nested mappings and lists
)

// Parse parses the YAML in b. It returns an Empty node for a file without content. The error joins up to 20 errors,
// each of which is an *Error. If b is not valid YAML, the error has only the first mistake.
//
// The text may be in UTF-16, and may begin with a byte order mark. A value in another encoding is an error.
func Parse(b []byte) (*Node, error) { return parse(b, &tree{}) }

// parse implements Parse with the settings in t.
func parse(b []byte, t *tree) (*Node, error) {
	b = textfile.UTF8(b)
	if err := checkSize(b); err != nil {
		return nil, err
	}
	if t.whole == 0 {
		t.whole, t.size = wholeFile, pieceSize
	}
	t.broken = !utf8.Valid(b)
	b, t.colons = hideColons(b)
	root, err := t.parseRoot(b)
	if err != nil {
		return nil, err
	}
	return root, errors.Join(t.wrong...)
}

// checkSize returns an error if b is too long, has a line that is too long or has too many nested brackets. It also
// counts brackets in quotes, because no valid string needs that many.
func checkSize(b []byte) error {
	if len(b) > MaxText {
		return errorAt(0, 0, "%d bytes, expected at most %d (16 MiB)", len(b), MaxText)
	}
	depth, line, column := 0, 1, 0
	for _, c := range b {
		column++
		switch c {
		case '\n':
			line, column = line+1, 0
		case '[', '{':
			depth++
		case ']', '}':
			depth = max(0, depth-1)
		}
		if column > maxLine {
			return errorAt(line, column, "line is longer than %d bytes", maxLine)
		}
		if depth > maxDepth {
			return errorAt(line, column, "brackets are nested more than %d deep", maxDepth)
		}
	}
	return nil
}

// maxWrong is the maximum number of errors that are reported at once.
const maxWrong = 20

// A tree converts the parser's result to Nodes.
type tree struct {
	colons  colonMark
	broken  bool             // the file is not entirely UTF-8
	wrong   []error          // at most maxWrong
	anchors map[string]*Node // nodes by the names of their anchors; nil if anchors are errors
	weights map[*Node]weight // weights of the nodes, if anchors are allowed
	values  int              // maximum number of values, if anchors are allowed

	whole, size int           // wholeFile and pieceSize, or less in tests
	above       int           // number of lines before the piece that is being parsed
	blocks      map[int]block // blocks that were cut out of the piece, by the lines of their names
}

// addError records an error.
func (t *tree) addError(err error) {
	if len(t.wrong) < maxWrong {
		t.wrong = append(t.wrong, err)
	}
}

// convert converts n, which is depth levels below the root. It records errors in t.wrong, and returns an Empty node in
// their place.
func (t *tree) convert(n ast.Node, depth int) *Node {
	made := &Node{}
	if n == nil {
		return made
	}
	if at := n.GetToken(); at != nil && at.Position != nil {
		made.Line, made.Column = t.above+at.Position.Line, at.Position.Column
	}
	if depth > maxNodes {
		t.addError(t.errorAtNode(n, "mappings and lists are nested more than %d deep", maxNodes))
		return made
	}
	switch n := n.(type) {
	case *ast.NullNode, *ast.CommentGroupNode:
	case *ast.MappingNode:
		made.Kind = Mapping
		t.convertFields(made, n.Values, depth)
	case *ast.MappingValueNode:
		made.Kind = Mapping
		t.convertFields(made, []*ast.MappingValueNode{n}, depth)
	case *ast.SequenceNode:
		made.Kind = List
		for _, item := range n.Values {
			made.Items = append(made.Items, t.convert(item, depth+1))
		}
	case *ast.AnchorNode, *ast.AliasNode, *ast.TagNode:
		if t.anchors != nil {
			return t.resolveShared(n, depth)
		}
		t.convertScalar(made, n)
	default:
		t.convertScalar(made, n)
	}
	return t.weigh(made, n)
}

// convertFields converts the entries of a mapping and adds them to the given Node. The parser refuses duplicate names,
// but not those without a value, as in {a, a}.
func (t *tree) convertFields(made *Node, entries []*ast.MappingValueNode, depth int) {
	lines, merged := make(map[string]int, len(entries)), map[string]bool{}
	for i, e := range entries {
		if _, ok := e.Key.(*ast.MergeKeyNode); ok && t.anchors != nil {
			at := e.Key.GetToken().Position
			if i == 0 {
				made.Line, made.Column = t.above+at.Line, at.Column
			}
			t.mergeFields(made, e, merged, depth)
			continue
		}
		if i > 0 && endsNumber(entries[i-1], e) {
			t.addError(t.errorAtNode(e.Key, "a comma ends a value; write numbers without commas, such as 2500 and 2.50"))
			continue
		}
		f, err := t.fieldOf(e)
		if err != nil {
			t.addError(err)
			continue
		}
		if line, twice := lines[f.Name]; twice {
			t.addError(twiceError(f, line))
			continue
		}
		lines[f.Name] = f.Line
		if i == 0 { // the parser's position of a mapping is its first colon
			made.Line, made.Column = f.Line, f.Column
		}
		if b, ok := t.blocks[f.Line]; ok {
			delete(t.blocks, f.Line)
			f.Value = t.weigh(t.parseEntries(b, depth+1), e.Key)
		} else {
			f.Value = t.convert(e.Value, depth+1)
		}
		if merged[f.Name] {
			made.dropField(f.Name)
		}
		made.Fields = append(made.Fields, f)
	}
}

// endsNumber reports whether e has no value, and its name is the rest of a number with a comma that begins in the entry before it, as
// in {limit: quota 2,500 per day}.
func endsNumber(before, e *ast.MappingValueNode) bool {
	_, isAlone := e.Value.(*ast.NullNode)
	if !isAlone || e.Key == nil || e.Key.GetToken() == nil || before.Value == nil || before.Value.GetToken() == nil {
		return false
	}
	const digits = "0123456789"
	head, rest := before.Value.GetToken(), e.Key.GetToken()
	_, isText := e.Key.(*ast.StringNode)
	return head.Position != nil && rest.Position != nil && head.Position.Line == rest.Position.Line && (!isText || !IsName(rest.Value)) &&
		strings.TrimRight(head.Value, digits) != head.Value && strings.TrimLeft(rest.Value, digits) != rest.Value
}

// fieldOf returns the field of e without its value.
func (t *tree) fieldOf(e *ast.MappingValueNode) (Field, error) {
	if e.Key == nil || e.Key.GetToken() == nil || e.Key.GetToken().Position == nil {
		return Field{}, &Error{Err: errors.New("a name is missing before a colon")}
	}
	k, ok := e.Key.(*ast.StringNode)
	if !ok {
		return Field{}, t.errorAtNode(e.Key, "%q is not a valid name", Shown(t.colons.restore(e.Key.GetToken().Value)))
	}
	at := k.GetToken().Position
	if what := slipOf(k); what != "" {
		return Field{}, t.errorAtNode(k, "%s", what)
	}
	return Field{Name: t.colons.restore(k.Value), Line: t.above + at.Line, Column: at.Column}, nil
}

// convertScalar sets the given Node to the value of n, exactly as written. The caller interprets texts such as 0x10 and
// 1_000.
func (t *tree) convertScalar(made *Node, n ast.Node) {
	made.Kind = Scalar
	switch n := n.(type) {
	case *ast.StringNode:
		made.Text = t.colons.restore(n.Value)
		if what := slipOf(n); what != "" {
			t.addError(t.errorAtNode(n, "%s", what))
		}
		if t.broken && strings.ContainsRune(made.Text, utf8.RuneError) { // the parser's replacement for invalid bytes
			t.addError(t.errorAtNode(n, "invalid encoding: save the file as UTF-8"))
		}
	case *ast.LiteralNode:
		made.Text = t.colons.restore(strings.TrimSpace(n.Value.Value))
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode:
		made.Text = n.GetToken().Value
	case *ast.AnchorNode, *ast.AliasNode, *ast.TagNode, *ast.MergeKeyNode:
		made.Kind = Empty
		hint := ""
		if _, isTag := n.(*ast.TagNode); isTag {
			hint = quoteHint
		}
		t.addError(t.errorAtNode(n, "anchors, aliases and tags are not supported here%s", hint))
	default:
		made.Kind = Empty
		t.addError(t.errorAtNode(n, "%q is not a value, list or mapping", Shown(t.colons.restore(n.String()))))
	}
}

// quoteHint ends an error about a value that YAML reads as a tag, such as a negated condition.
const quoteHint = "; quote values that start with !"

// tagValue matches a line in which a value begins with !, before any quote.
var tagValue = regexp.MustCompile(`^[^"'#]*: +!`)

// slipOf returns the result of textfile.SlipOf for a name or value without quotes.
func slipOf(n *ast.StringNode) string {
	if kind := n.GetToken().Type; kind == token.DoubleQuoteType || kind == token.SingleQuoteType {
		return ""
	}
	return textfile.SlipOf(n.Value)
}

// syntaxError converts err, which the parser returned for text. If there is a typical mistake in the same line or the
// next one, it reports that mistake instead of the parser's message.
func (t *tree) syntaxError(err error, text []byte) error {
	if wrong, ok := errors.AsType[yaml.Error](err); ok {
		hint := ""
		if at := wrong.GetToken(); at != nil && at.Position != nil {
			lines := strings.SplitN(string(text), "\n", at.Position.Line+2)
			for i := max(0, at.Position.Line-1); i < min(len(lines), at.Position.Line+1); i++ {
				if what, column := textfile.LineSlip(lines, i); what != "" {
					return errorAt(t.above+i+1, column, "%s", what)
				}
			}
			if i := at.Position.Line - 1; i >= 0 && i < len(lines) && tagValue.MatchString(lines[i]) {
				hint = quoteHint
			}
		}
		return t.errorAtToken(wrong.GetToken(), errors.New(t.shiftMessage(t.colons.restore(wrong.GetMessage()))+hint))
	}
	first, _, _ := strings.Cut(err.Error(), "\n")
	return &Error{Err: errors.New(t.colons.restore(first))}
}

// shiftMessage returns a message of the parser with its line number converted to one of the file, as in "already defined at
// [1:3]".
func (t *tree) shiftMessage(message string) string {
	before, place, ok := strings.Cut(message, " at [")
	line, column, both := strings.Cut(place, ":")
	number, err := strconv.Atoi(line)
	if !ok || !both || err != nil {
		return message
	}
	return fmt.Sprintf("%s at [%d:%s", before, t.above+number, column)
}

// errorAtNode returns an error at the position of n.
func (t *tree) errorAtNode(n ast.Node, format string, args ...any) error {
	return t.errorAtToken(n.GetToken(), fmt.Errorf(format, args...))
}

// errorAtToken returns err at the position of the given token, if the token has one.
func (t *tree) errorAtToken(at *token.Token, err error) error {
	if at == nil || at.Position == nil {
		return &Error{Err: err}
	}
	return &Error{Line: t.above + at.Position.Line, Column: at.Position.Column, Err: err}
}

// Package strict parses handwritten YAML and reports errors with positions.
//
// It accepts one document of mappings, lists and scalars, without anchors, aliases, merges, tags or
// duplicate names. Scalars stay verbatim text for parsers such as Whole and Duration, so nothing
// becomes a number or date by accident.
package strict

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/noriahq/noria/internal/textfile"
)

// Limits that bound parsing time and memory, which are quadratic in the depth.
const (
	MaxText = 16 << 20 // bytes per file: about 90,000 limits and routes

	maxLine      = 4096 // bytes
	maxDepth     = 100  // nested brackets
	maxNodeDepth = 64   // nested mappings and lists
)

// Parse parses YAML. An empty file yields an Empty node. The error joins up to 20 *Error values,
// but parsing stops at the first syntax error.
//
// Values must be UTF-8, or UTF-16 with a byte order mark.
func Parse(b []byte) (*Node, error) { return parse(b, &converter{}) }

func parse(b []byte, t *converter) (*Node, error) {
	b = textfile.UTF8(b)
	if err := checkSize(b); err != nil {
		return nil, err
	}
	if before, _, found := bytes.Cut(b, []byte{0}); found { // YAML forbids NUL, but the library does not
		return nil, errorAt(1+bytes.Count(before, []byte("\n")), 1, "invalid encoding: save the file as UTF-8")
	}
	if t.chunkThreshold == 0 {
		t.chunkThreshold, t.chunkSize = maxUnchunked, defaultChunkSize
	}
	t.invalidUTF8 = !utf8.Valid(b)
	b, t.colons = hideColons(b)
	root, err := t.parseRoot(b)
	if err != nil {
		return nil, err
	}
	return root, errors.Join(t.errs...)
}

// checkSize bounds the file size, line length and bracket depth. Quoted brackets count too, because
// no valid string needs that many.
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
			return errorAt(line, column, "line is longer than %d bytes; break it into several lines", maxLine)
		}
		if depth > maxDepth {
			return errorAt(line, column, "brackets are nested more than %d deep", maxDepth)
		}
	}
	return nil
}

const maxErrors = 20

// A converter turns the parser's AST into Nodes.
type converter struct {
	colons      colonMark
	invalidUTF8 bool
	errs        []error               // at most maxErrors
	anchors     map[string]*Node      // nil if anchors are not allowed
	sizes       map[*Node]subtreeSize // only with anchors
	maxValues   int                   // only with anchors

	chunkThreshold, chunkSize int           // maxUnchunked and defaultChunkSize, or less in tests
	lineOffset                int           // lines before the current chunk
	blocks                    map[int]block // blocks cut out of the chunk, by their name's line
}

func (t *converter) addError(err error) {
	if len(t.errs) < maxErrors {
		t.errs = append(t.errs, err)
	}
}

// convert records errors in t.errs and substitutes Empty nodes.
func (t *converter) convert(n ast.Node, depth int) *Node {
	node := &Node{}
	if n == nil {
		return node
	}
	if at := n.GetToken(); at != nil && at.Position != nil {
		node.Line, node.Column = t.lineOffset+at.Position.Line, at.Position.Column
	}
	if depth > maxNodeDepth {
		t.addError(t.errorAtNode(n, "mappings and lists are nested more than %d deep", maxNodeDepth))
		return node
	}
	switch n := n.(type) {
	case *ast.NullNode, *ast.CommentGroupNode:
	case *ast.MappingNode:
		node.Kind = Mapping
		t.convertFields(node, n.Values, depth)
	case *ast.MappingValueNode:
		node.Kind = Mapping
		t.convertFields(node, []*ast.MappingValueNode{n}, depth)
	case *ast.SequenceNode:
		node.Kind = List
		for _, item := range n.Values {
			node.Items = append(node.Items, t.convert(item, depth+1))
		}
	case *ast.AnchorNode, *ast.AliasNode, *ast.TagNode:
		if t.anchors != nil {
			return t.resolveAlias(n, depth)
		}
		t.convertScalar(node, n)
	default:
		t.convertScalar(node, n)
	}
	return t.checkExpansion(node, n)
}

// convertFields also rejects valueless duplicates, as in {a, a}, which the parser accepts.
func (t *converter) convertFields(node *Node, entries []*ast.MappingValueNode, depth int) {
	lines, merged := make(map[string]int, len(entries)), map[string]bool{}
	for i, e := range entries {
		if _, ok := e.Key.(*ast.MergeKeyNode); ok && t.anchors != nil {
			at := e.Key.GetToken().Position
			if i == 0 {
				node.Line, node.Column = t.lineOffset+at.Line, at.Column
			}
			t.mergeFields(node, e, merged, depth)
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
			t.addError(duplicateError(f, line))
			continue
		}
		lines[f.Name] = f.Line
		if i == 0 { // the parser's position of a mapping is its first colon
			node.Line, node.Column = f.Line, f.Column
		}
		if b, ok := t.blocks[f.Line]; ok {
			delete(t.blocks, f.Line)
			f.Value = t.checkExpansion(t.parseEntries(b, depth+1), e.Key)
		} else {
			f.Value = t.convert(e.Value, depth+1)
		}
		if merged[f.Name] {
			node.dropField(f.Name)
		}
		node.Fields = append(node.Fields, f)
	}
}

// endsNumber reports whether e is the rest of a number split at a comma, as in {limit: quota 2,500 per day}.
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
func (t *converter) fieldOf(e *ast.MappingValueNode) (Field, error) {
	if e.Key == nil || e.Key.GetToken() == nil || e.Key.GetToken().Position == nil {
		return Field{}, &Error{Err: errors.New("a name is missing before a colon")}
	}
	k, ok := e.Key.(*ast.StringNode)
	if !ok {
		return Field{}, t.errorAtNode(e.Key, "%q is not a valid name", Shown(t.colons.restore(e.Key.GetToken().Value)))
	}
	at := k.GetToken().Position
	if what := typoIn(k); what != "" {
		return Field{}, t.errorAtNode(k, "%s", what)
	}
	return Field{Name: t.colons.restore(k.Value), Line: t.lineOffset + at.Line, Column: at.Column}, nil
}

// convertScalar keeps the text verbatim. Callers interpret forms such as 0x10 and 1_000.
func (t *converter) convertScalar(node *Node, n ast.Node) {
	node.Kind = Scalar
	switch n := n.(type) {
	case *ast.StringNode:
		node.Text = t.colons.restore(n.Value)
		if what := typoIn(n); what != "" {
			t.addError(t.errorAtNode(n, "%s", what))
		}
		if t.invalidUTF8 && strings.ContainsRune(node.Text, utf8.RuneError) { // the parser's replacement for invalid bytes
			t.addError(t.errorAtNode(n, "invalid encoding: save the file as UTF-8"))
		}
	case *ast.LiteralNode:
		node.Text = t.colons.restore(strings.TrimSpace(n.Value.Value))
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode:
		node.Text = n.GetToken().Value
	case *ast.AnchorNode, *ast.AliasNode, *ast.TagNode, *ast.MergeKeyNode:
		node.Kind = Empty
		hint := ""
		if _, isTag := n.(*ast.TagNode); isTag {
			hint = quoteHint
		}
		t.addError(t.errorAtNode(n, "anchors, aliases and tags are not supported here%s", hint))
	default:
		node.Kind = Empty
		t.addError(t.errorAtNode(n, "%q is not a value, list or mapping", Shown(t.colons.restore(n.String()))))
	}
}

// quoteHint is for values that YAML reads as a tag, such as a negated condition.
const quoteHint = "; quote values that start with !"

// tagValue matches a line in which a value begins with !, before any quote.
var tagValue = regexp.MustCompile(`^[^"'#]*: +!`)

// typoIn describes a typo in an unquoted name or value, or returns "".
func typoIn(n *ast.StringNode) string {
	if kind := n.GetToken().Type; kind == token.DoubleQuoteType || kind == token.SingleQuoteType {
		return ""
	}
	return textfile.SlipOf(n.Value)
}

// syntaxError converts a parser error. A common typo on that line or the next replaces the parser's message.
func (t *converter) syntaxError(err error, text []byte) error {
	if yamlErr, ok := errors.AsType[yaml.Error](err); ok {
		hint := ""
		if at := yamlErr.GetToken(); at != nil && at.Position != nil {
			lines := strings.SplitN(string(text), "\n", at.Position.Line+2)
			for i := max(0, at.Position.Line-1); i < min(len(lines), at.Position.Line+1); i++ {
				if what, column := textfile.LineSlip(lines, i); what != "" {
					return errorAt(t.lineOffset+i+1, column, "%s", what)
				}
			}
			if i := at.Position.Line - 1; i >= 0 && i < len(lines) && tagValue.MatchString(lines[i]) {
				hint = quoteHint
			}
		}
		return t.errorAtToken(yamlErr.GetToken(), errors.New(t.shiftMessage(t.colons.restore(yamlErr.GetMessage()))+hint))
	}
	first, _, _ := strings.Cut(err.Error(), "\n")
	return &Error{Err: errors.New(t.colons.restore(first))}
}

// shiftMessage makes the line in a message such as "already defined at [1:3]" relative to the file.
func (t *converter) shiftMessage(message string) string {
	before, place, ok := strings.Cut(message, " at [")
	line, column, both := strings.Cut(place, ":")
	number, err := strconv.Atoi(line)
	if !ok || !both || err != nil {
		return message
	}
	return fmt.Sprintf("%s at [%d:%s", before, t.lineOffset+number, column)
}

func (t *converter) errorAtNode(n ast.Node, format string, args ...any) error {
	return t.errorAtToken(n.GetToken(), fmt.Errorf(format, args...))
}

func (t *converter) errorAtToken(at *token.Token, err error) error {
	if at == nil || at.Position == nil {
		return &Error{Err: err}
	}
	return &Error{Line: t.lineOffset + at.Position.Line, Column: at.Position.Column, Err: err}
}

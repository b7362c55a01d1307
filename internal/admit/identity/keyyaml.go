package identity

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"

	"github.com/noriahq/noria/bucket/nearest"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/textfile"
)

func (f *keyFileParser) parseYAML(text []byte, lineOffset int) {
	f.lineOffset = lineOffset
	defer f.explainPasteArtifact(text, len(f.errs))
	if err := f.checkSize(text); err != nil {
		f.stopWith(err)
		return
	}
	file, err := parser.ParseBytes(text, 0)
	if err != nil {
		f.stopWith(f.syntaxError(err))
		return
	}
	for _, doc := range file.Docs {
		f.readDocument(doc)
	}
}

// explainPasteArtifact replaces f.errs[first:] with their likely cause if text has a character
// inserted by an editor or web page.
func (f *keyFileParser) explainPasteArtifact(text []byte, first int) {
	if len(f.errs) == first {
		return
	}
	number := f.lineOffset
	for line := range bytes.Lines(text) {
		number++
		if what, column := textfile.Slip(string(line)); what != "" {
			f.errs = append(f.errs[:first], fmt.Errorf("%s:%d:%d: %s", f.path, number, column, what))
			return
		}
	}
}

// stopWith records a fatal error.
func (f *keyFileParser) stopWith(err error) { f.errs, f.stopped = append(f.errs, err), true }

// checkSize protects the YAML library, whose memory is linear in the input and whose time is
// quadratic in line length and nesting depth.
func (f *keyFileParser) checkSize(b []byte) error {
	if len(b) > maxYAMLInput {
		return fmt.Errorf("%s exceeds %d bytes, so it must be a list under keys: with each entry's dash on a new line",
			f.path, maxYAMLInput)
	}
	line, depth := f.lineOffset, 0
	for text := range bytes.Lines(b) {
		line++
		depth = max(0, depth+bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{"))-bytes.Count(text,
			[]byte("]"))-bytes.Count(text, []byte("}")))
		if len(text) > maxKeyLine {
			return fmt.Errorf("%s:%d: line exceeds %d bytes", f.path, line, maxKeyLine)
		}
		if depth > maxKeyDepth {
			return fmt.Errorf("%s:%d: brackets are nested more than %d deep", f.path, line, maxKeyDepth)
		}
	}
	return nil
}

// syntaxError keeps the position but not the parser's message, which may quote a key.
func (f *keyFileParser) syntaxError(err error) error {
	what := "invalid YAML"
	var yamlErr yaml.Error
	if !errors.As(err, &yamlErr) {
		return fmt.Errorf("%s: %s", f.path, what)
	}
	if strings.Contains(yamlErr.GetMessage(), "already defined") {
		what = "duplicate field"
	}
	return f.errorAt(yamlErr.GetToken(), errors.New(what))
}

func (f *keyFileParser) addError(n ast.Node, format string, args ...any) {
	f.errs = append(f.errs, f.errorAt(n.GetToken(), fmt.Errorf(format, args...)))
}

func (f *keyFileParser) errorAt(t *token.Token, err error) error {
	if t == nil || t.Position == nil {
		return fmt.Errorf("%s: %w", f.path, err)
	}
	return fmt.Errorf("%s:%d:%d: %w", f.path, f.lineOffset+t.Position.Line, t.Position.Column, err)
}

func (f *keyFileParser) readDocument(doc *ast.DocumentNode) {
	if isEmpty(doc.Body) {
		return
	}
	if _, ok := doc.Body.(*ast.SequenceNode); ok {
		f.readList(doc.Body)
		return
	}
	for _, e := range f.fieldsOf(doc.Body, "the file") {
		switch name := nameOf(e); name {
		case "keys":
			f.readList(e.Value)
		default:
			f.addError(e.Key, "unknown field%s, expected keys", showField(name))
		}
	}
}

func (f *keyFileParser) readList(n ast.Node) {
	if isEmpty(n) {
		return
	}
	f.hasList = true
	all, ok := n.(*ast.SequenceNode)
	if !ok {
		f.addError(n, "keys is not a list, expected entries such as - {sha256: HEX, id: ID}")
		return
	}
	for _, one := range all.Values {
		f.readEntry(one)
	}
}

func (f *keyFileParser) readEntry(n ast.Node) {
	c, before := new(policy.Caller), len(f.errs)
	var (
		digest  []byte
		expires expiry
	)
	for _, e := range f.fieldsOf(n, "an entry of keys") {
		switch name := nameOf(e); name {
		case "sha256":
			digest = f.readDigest(e)
		case "id":
			c.ID = f.readName(e)
		case "tier":
			c.Tier = f.readName(e)
		case "org":
			c.Org = f.readName(e)
		case "attributes":
			c.Attributes = f.readAttributes(e.Value)
		case "expires":
			expires = f.readExpiry(e)
		default:
			f.addUnknownField(e, name)
		}
	}
	switch {
	case len(f.errs) > before:
	case digest == nil:
		f.addError(n, "sha256 is missing, expected the output of noria config hash-key")
	case c.ID == "":
		f.addError(n, "id is missing, expected the name of the key's owner")
	default:
		f.addKey(n, [sha256.Size]byte(digest), keyOwner{caller: c, expires: expires})
	}
}

func (f *keyFileParser) addKey(n ast.Node, digest [sha256.Size]byte, owner keyOwner) {
	if existing, ok := f.ring[digest]; ok {
		f.addError(n, "duplicate of the key on line %d", existing.line)
		return
	}
	owner.line = int32(f.lineOffset + n.GetToken().Position.Line)
	f.ring[digest] = owner
}

func (f *keyFileParser) addUnknownField(e *ast.MappingValueNode, name string) {
	if name == "key" || name == "secret" || name == "token" {
		f.addError(e.Key, "unknown field %s: plaintext keys are not stored; use sha256: with the output of noria config hash-key", name)
		return
	}
	if artifact := textfile.SlipOf(name); artifact != "" {
		f.addError(e.Key, "%s", artifact)
		return
	}
	if name == "" {
		f.addError(e.Key, "a field name must be a literal string")
		return
	}
	hint := ""
	if near := nearest.To(name, []string{"sha256", "id", "tier", "org", "attributes", "expires"}, 3); near != "" {
		hint = ", did you mean " + near + "?"
	}
	f.addError(e.Key, "unknown field%s%s", showField(name), hint)
}

// showField formats name for an error, unless it could be a misplaced API key.
func showField(name string) string {
	const most = 20
	if len(name) > most || strings.ContainsFunc(name, func(r rune) bool { return r != '_' && (r < 'a' || r > 'z') }) {
		return ""
	}
	return " " + name
}

// fieldsOf returns the fields of n. what describes n in errors.
func (f *keyFileParser) fieldsOf(n ast.Node, what string) []*ast.MappingValueNode {
	switch n := n.(type) {
	case *ast.MappingNode:
		return n.Values
	case *ast.MappingValueNode:
		return []*ast.MappingValueNode{n}
	case nil:
		f.errs = append(f.errs, fmt.Errorf("%s: %s is empty", f.path, what))
	default:
		f.addError(n, "%s must be a literal mapping", what)
	}
	return nil
}

func (f *keyFileParser) readDigest(e *ast.MappingValueNode) []byte {
	s, _ := scalarOf(e.Value)
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != sha256.Size {
		f.addError(e.Key, "sha256 is not %d hexadecimal digits; noria config hash-key prints them", 2*sha256.Size)
		return nil
	}
	return b
}

func (f *keyFileParser) readExpiry(e *ast.MappingValueNode) expiry {
	s, _ := scalarOf(e.Value)
	expires, ok := parseExpiry(s)
	if !ok {
		f.addError(e.Key, "expires must be a date or timestamp, such as 2030-01-31 or 2030-01-31T18:00:00Z")
	}
	return expires
}

func (f *keyFileParser) readName(e *ast.MappingValueNode) string {
	s, ok := scalarOf(e.Value)
	if !ok || s == "" || !isName(s) {
		f.addError(e.Key, "%s must be a string of 1 to %d bytes", clipText(nameOf(e)), maxName)
	} else if e.Value.GetToken().Type == token.StringType { // unquoted
		if artifact := textfile.SlipOf(s); artifact != "" {
			f.addError(e.Value, "%s", artifact)
		} else if strings.Contains(s, ": ") { // the library would accept it as one string
			f.addError(e.Value, "a comma is missing before the next field name; add it, or quote the whole value")
		}
	}
	return s
}

func (f *keyFileParser) readAttributes(n ast.Node) map[string]string {
	if isEmpty(n) {
		return nil
	}
	all := map[string]string{}
	for _, e := range f.fieldsOf(n, "attributes") {
		name := nameOf(e)
		if len(name) > maxName || len(all) == maxAttributes {
			f.addError(e.Key, "more than %d attributes, or a name of more than %d bytes", maxAttributes, maxName)
			break
		}
		all[name] = f.readName(e)
	}
	return all
}

// nameOf returns "" for a non-scalar name.
func nameOf(e *ast.MappingValueNode) string {
	if e.Key == nil {
		return ""
	}
	s, _ := scalarOf(e.Key)
	return s
}

func isEmpty(n ast.Node) bool {
	return n == nil || n.Type() == ast.NullType || n.Type() == ast.CommentGroupType
}

// scalarOf returns a scalar's literal text. It rejects anchors, aliases and tags.
func scalarOf(n ast.Node) (string, bool) {
	switch n := n.(type) {
	case *ast.StringNode:
		return n.Value, true
	case *ast.LiteralNode:
		return strings.TrimSpace(n.Value.Value), true
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode:
		return n.GetToken().Value, true
	}
	return "", false
}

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
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/textfile"
)

// parseTree parses text with the YAML library. The argument before is the number of lines that precede text in the file.
func (f *keyFile) parseTree(text []byte, before int) {
	f.skipped = before
	defer f.explainBySlip(text, len(f.errs))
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

// explainBySlip replaces the errors about text, which begin at the index first, if a line of text has a character that
// an editor or a web page has inserted. That character is then their likely cause.
func (f *keyFile) explainBySlip(text []byte, first int) {
	if len(f.errs) == first {
		return
	}
	number := f.skipped
	for line := range bytes.Lines(text) {
		number++
		if what, column := textfile.Slip(string(line)); what != "" {
			f.errs = append(f.errs[:first], fmt.Errorf("%s:%d:%d: %s", f.path, number, column, what))
			return
		}
	}
}

// stopWith records an error after which nothing more can be read.
func (f *keyFile) stopWith(err error) { f.errs, f.stopped = append(f.errs, err), true }

// checkSize returns an error if b is too long, has a line that is too long or has too many nested brackets. The library's memory is
// a multiple of the input's length. Its time grows with the square of a line's length, and with the square of the nesting depth.
func (f *keyFile) checkSize(b []byte) error {
	if len(b) > maxKeyTree {
		return fmt.Errorf("%s exceeds %d bytes, so it must be a list under keys: with each entry's dash on a new line", f.path, maxKeyTree)
	}
	line, depth := f.skipped, 0
	for text := range bytes.Lines(b) {
		line++
		depth = max(0, depth+bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{"))-bytes.Count(text, []byte("]"))-bytes.Count(text, []byte("}")))
		if len(text) > maxKeyLine {
			return fmt.Errorf("%s:%d: line exceeds %d bytes", f.path, line, maxKeyLine)
		}
		if depth > maxKeyDepth {
			return fmt.Errorf("%s:%d: brackets are nested more than %d deep", f.path, line, maxKeyDepth)
		}
	}
	return nil
}

// syntaxError returns an error for err, which the parser returned. It has the position but not the parser's
// message, which may quote a key.
func (f *keyFile) syntaxError(err error) error {
	what := "invalid YAML"
	var wrong yaml.Error
	if !errors.As(err, &wrong) {
		return fmt.Errorf("%s: %s", f.path, what)
	}
	if strings.Contains(wrong.GetMessage(), "already defined") {
		what = "duplicate field"
	}
	return f.errorAt(wrong.GetToken(), errors.New(what))
}

// addError records an error at n.
func (f *keyFile) addError(n ast.Node, format string, args ...any) {
	f.errs = append(f.errs, f.errorAt(n.GetToken(), fmt.Errorf(format, args...)))
}

// errorAt returns err with the position of t in the file, if t has one.
func (f *keyFile) errorAt(t *token.Token, err error) error {
	if t == nil || t.Position == nil {
		return fmt.Errorf("%s: %w", f.path, err)
	}
	return fmt.Errorf("%s:%d:%d: %w", f.path, f.skipped+t.Position.Line, t.Position.Column, err)
}

// readDocument reads a YAML document.
func (f *keyFile) readDocument(doc *ast.DocumentNode) {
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

// readList reads the list of keys.
func (f *keyFile) readList(n ast.Node) {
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

// readEntry reads the entry of one key.
func (f *keyFile) readEntry(n ast.Node) {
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

// addKey records that owner has the key with digest.
func (f *keyFile) addKey(n ast.Node, digest [sha256.Size]byte, owner keyOwner) {
	if twin, ok := f.ring[digest]; ok {
		f.addError(n, "duplicate of the key on line %d", twin.line)
		return
	}
	owner.line = int32(f.skipped + n.GetToken().Position.Line)
	f.ring[digest] = owner
}

// addUnknownField records an error for e, a field whose name is not known.
func (f *keyFile) addUnknownField(e *ast.MappingValueNode, name string) {
	if name == "key" || name == "secret" || name == "token" {
		f.addError(e.Key, "unknown field %s: plaintext keys are not stored; use sha256: with the output of noria config hash-key", name)
		return
	}
	if slip := textfile.SlipOf(name); slip != "" {
		f.addError(e.Key, "%s", slip)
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

// showField returns a space and name, for use in an error. It returns "" if name does not look like a field name, because it
// could be a misplaced API key.
func showField(name string) string {
	const most = 20
	if len(name) > most || strings.ContainsFunc(name, func(r rune) bool { return r != '_' && (r < 'a' || r > 'z') }) {
		return ""
	}
	return " " + name
}

// fieldsOf returns the fields of n. Error messages use the second argument as the name of n.
func (f *keyFile) fieldsOf(n ast.Node, what string) []*ast.MappingValueNode {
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

// readDigest returns the hash in e.
func (f *keyFile) readDigest(e *ast.MappingValueNode) []byte {
	s, _ := scalarOf(e.Value)
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != sha256.Size {
		f.addError(e.Key, "sha256 is not %d hexadecimal digits; noria config hash-key prints them", 2*sha256.Size)
		return nil
	}
	return b
}

// readExpiry returns the end in e.
func (f *keyFile) readExpiry(e *ast.MappingValueNode) expiry {
	s, _ := scalarOf(e.Value)
	expires, ok := parseExpiry(s)
	if !ok {
		f.addError(e.Key, "expires must be a date or timestamp, such as 2030-01-31 or 2030-01-31T18:00:00Z")
	}
	return expires
}

// readName returns the name in e.
func (f *keyFile) readName(e *ast.MappingValueNode) string {
	s, ok := scalarOf(e.Value)
	if !ok || s == "" || !isName(s) {
		f.addError(e.Key, "%s must be a string of 1 to %d bytes", clipText(nameOf(e)), maxName)
	} else if e.Value.GetToken().Type == token.StringType { // a text without quotes
		if slip := textfile.SlipOf(s); slip != "" {
			f.addError(e.Value, "%s", slip)
		} else if strings.Contains(s, ": ") { // the library would accept it as one text
			f.addError(e.Value, "a comma is missing before the next field name; add it, or quote the whole value")
		}
	}
	return s
}

// readAttributes reads the user-defined attributes of a key.
func (f *keyFile) readAttributes(n ast.Node) map[string]string {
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

// nameOf returns the name of the field e, or "" if it is not a scalar.
func nameOf(e *ast.MappingValueNode) string {
	if e.Key == nil {
		return ""
	}
	s, _ := scalarOf(e.Key)
	return s
}

// isEmpty reports whether n has no value.
func isEmpty(n ast.Node) bool {
	return n == nil || n.Type() == ast.NullType || n.Type() == ast.CommentGroupType
}

// scalarOf returns the text of n as it is written if n is a scalar. Anchors, aliases and tags are not accepted.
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

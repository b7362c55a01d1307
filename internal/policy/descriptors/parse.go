package descriptors

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/internal/policy/strict"
)

// A File is a configuration file of at most strict.MaxText bytes.
type File struct {
	Name string // for errors
	Text []byte

	// Root, if not nil, replaces Text for non-YAML sources.
	Root *strict.Node

	// Optional makes Parse skip the file instead of returning ErrForeign.
	Optional bool
}

// An Error is an error in a file.
type Error struct {
	File         string
	Line, Column int // from 1; 0 if the position is unknown
	Err          error
}

// Error implements error.
func (e *Error) Error() string {
	if e.Line > 0 {
		return fmt.Sprintf("%s:%d:%d: %v", e.File, e.Line, e.Column, e.Err)
	}
	return fmt.Sprintf("%s: %v", e.File, e.Err)
}

// Unwrap returns the error without its position.
func (e *Error) Unwrap() error { return e.Err }

const maxErrors = 20

// ErrForeign is wrapped by errors about non-configuration files, such as a README.
var ErrForeign = errors.New("no configuration of rate limits")

// Parse reads YAML or JSON files; none yields empty rules. Documents with the same domain are
// merged, as with Envoy's MERGE_DOMAIN_CONFIG, but must not repeat a descriptor. On failure it
// returns no rules and up to 20 joined *Error values. See Rules.LeftOut for skipped files.
func Parse(files ...File) (*Rules, error) {
	var (
		rules = &Rules{domains: map[string]*Domain{}}
		all   = make([]*decoder, 0, len(files))
		errs  []error
	)
	for _, f := range files { // domain settings come first, since they may be in another file
		var read []*decoder
		for _, one := range splitDocuments(f.Text) {
			d := &decoder{file: f.Name, lineOffset: one.lineOffset, root: f.Root}
			d.read(one.text, rules)
			read = append(read, d)
		}
		if f.Optional && !slices.ContainsFunc(read, func(d *decoder) bool { return !d.isForeign() }) {
			rules.skipped = append(rules.skipped, read[0].errs[0])
			continue
		}
		all = append(all, read...)
	}
	for _, d := range all {
		if list := fieldOf(d.root, "descriptors"); list != nil {
			d.readLevel(list, d.domain.top, nil)
		}
		rules.all = append(rules.all, d.rules...)
		rules.parts = append(rules.parts, Part{File: d.file, Domain: d.domain.Name, Limits: len(d.rules)})
		errs = append(errs, d.errs...)
	}
	if more := len(errs) - maxErrors; more > 0 {
		errs = append(errs[:maxErrors], fmt.Errorf("and %d more", more))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	assignIDs(rules.all)
	return rules, nil
}

// A decoder reads one document of a file. It continues after errors.
type decoder struct {
	file       string
	lineOffset int
	root       *strict.Node
	domain     *Domain // shared by all documents with its name
	rules      []*Rule
	errs       []error
}

func (d *decoder) failf(n *strict.Node, format string, args ...any) {
	d.fail(n.Line, n.Column, fmt.Errorf(format, args...))
}

// fail records err at a position in the document; line 0 means none.
func (d *decoder) fail(line, column int, err error) {
	if line > 0 {
		line += d.lineOffset
	}
	d.errs = append(d.errs, &Error{File: d.file, Line: line, Column: column, Err: err})
}

func (d *decoder) isForeign() bool { return len(d.errs) == 1 && errors.Is(d.errs[0], ErrForeign) }

// read reads the document except for its descriptors, and adds its domain to rules.
func (d *decoder) read(text []byte, rules *Rules) {
	root := d.root
	d.root, d.domain = &strict.Node{}, newDomain("")
	if root = d.parseRoot(text, root); root != nil {
		d.root = root
		d.readDomain(root, rules)
	}
}

// parseRoot returns root, or the parsed text if root is nil. On error it records it and returns nil.
func (d *decoder) parseRoot(text []byte, root *strict.Node) *strict.Node {
	if why := whyNotText(text); why != "" {
		d.failf(d.root, "%w: %s", ErrForeign, why)
		return nil
	}
	var err error
	if root == nil {
		root, err = strict.ParseShared(text)
	}
	switch {
	case err != nil && !bytes.Contains(text, []byte("domain")):
		d.failf(d.root, "%w: %w", ErrForeign, err)
	case err != nil:
		d.addErrors(err)
	case root.Kind == strict.List || root.Kind == strict.Scalar:
		d.failf(root, "%w: the file is %s, expected a mapping", ErrForeign, root.Is())
	case fieldOf(root, "domain") == nil && fieldOf(root, "descriptors") == nil:
		d.failf(root, "%w: domain is missing: set it to the domain that Envoy sends", ErrForeign)
	default:
		return root
	}
	return nil
}

func (d *decoder) readDomain(root *strict.Node, rules *Rules) {
	var (
		name, word string
		nameAt, at = root, root
	)
	d.readFields(root, "the file", map[string]func(*strict.Node){
		"domain": func(n *strict.Node) {
			nameAt = n
			readValue(d, n, "domain", &name, strict.Text)
		},
		"algorithm": func(n *strict.Node) {
			at = n
			readValue(d, n, "algorithm", &word, strict.Choice("token_bucket", "fixed_window"))
		},
		"name":        func(*strict.Node) {}, // name of the resource in the control plane
		"descriptors": func(*strict.Node) {}, // Parse reads them once all fields of the domain are known
	})
	if nameAt == root {
		d.failf(root, "domain is missing: set it to the domain that Envoy sends")
	}
	if name == "" {
		return // the errors of its descriptors are reported too
	}
	if rules.domains[name] == nil {
		rules.domains[name] = newDomain(name)
	}
	d.domain = rules.domains[name]
	if before := d.domain.algorithm; word != "" && before != "" && before != word {
		d.failf(at, "algorithm is %s, but another file for domain %q sets %s", word, strict.Clip(name), before)
	}
	if word != "" {
		d.domain.algorithm = word
	}
	if word == "fixed_window" {
		d.domain.Algorithm = FixedWindow
	}
}

func newDomain(name string) *Domain {
	return &Domain{Name: name, top: &level{}, files: map[*node]string{}}
}

// whyNotText returns the reason why text is not UTF-8 text, or "" if it is.
func whyNotText(text []byte) string {
	switch {
	case bytes.HasPrefix(text, []byte{0xff, 0xfe}), bytes.HasPrefix(text, []byte{0xfe, 0xff}):
		return "the file is UTF-16; save it as UTF-8"
	case !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0:
		return "the file is not text"
	}
	return ""
}

func (d *decoder) addErrors(err error) {
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	for _, err := range all {
		at := &strict.Error{Err: err}
		errors.As(err, &at)
		d.fail(at.Line, at.Column, at.Err)
	}
}

// readFields calls each field's reader. what names n in errors.
func (d *decoder) readFields(n *strict.Node, what string, readers map[string]func(*strict.Node)) {
	if n.Kind != strict.Mapping {
		if n.Kind != strict.Empty {
			d.failf(n, "%s is %s, expected a mapping", what, n.Is())
		}
		return
	}
	for _, f := range n.Fields {
		if read := readers[f.Name]; read != nil {
			read(f.Value)
			continue
		}
		d.failf(&strict.Node{Line: f.Line, Column: f.Column}, "unknown field %s in %s%s",
			strict.Clip(f.Name), what, strict.DidYouMean(f.Name, slices.Sorted(maps.Keys(readers)), "%s"))
	}
}

func fieldOf(n *strict.Node, name string) *strict.Node {
	for _, f := range n.Fields {
		if f.Name == name {
			return f.Value
		}
	}
	return nil
}

// readValue parses the scalar n into *to.
func readValue[T any](d *decoder, n *strict.Node, name string, to *T, parse func(string) (T, error)) {
	if n.Kind != strict.Scalar {
		d.failf(n, "%s is %s, expected a single value", name, n.Is())
		return
	}
	read, err := parse(n.Text)
	if err != nil {
		d.failf(n, "%s is %q: %w", name, strict.Clip(n.Text), err)
		return
	}
	*to = read
}

// readOptional is readValue, but ignores the empty fields that templates generate.
func readOptional[T any](d *decoder, n *strict.Node, name string, to *T, parse func(string) (T, error)) {
	if n.Kind != strict.Empty {
		readValue(d, n, name, to, parse)
	}
}

func (d *decoder) itemsOf(n *strict.Node, name string) []*strict.Node {
	if n.Kind != strict.List && n.Kind != strict.Empty {
		d.failf(n, "%s is %s, expected a list", name, n.Is())
	}
	return n.Items
}

func hasWildcard(value string) bool { return strings.Contains(value, wildcard) }

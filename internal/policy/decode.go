package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/textfile"
)

// Size limits, in addition to those of package strict.
const (
	maxNames  = 1000 // per mapping, except at the top level
	maxItems  = 100  // per list, unless its valueSpec has a bound
	maxValue  = 1000 // bytes, likewise
	maxName   = 64   // bytes
	maxErrors = 20   // reported per parse
)

// A decoder applies a file and environment variables to field tables. It continues after errors.
type decoder struct {
	files   strict.Files
	root    *strict.Node        // the whole file
	environ map[string]string   // the process environment
	inFile  []string            // cache for fileVariables
	env     map[string]string   // non-empty NORIA_ variables
	known   map[string]string   // the field that each used variable sets
	names   map[string]struct{} // collects all possible variable names, unless nil
	lines   []func() string     // canonical lines not in d.canon, rendered after all input is read
	canon   canonicalForm       // the entries of limits and routes
	errs    []*Error
	quiet   bool // suppresses follow-on errors
}

func nodePos(n *strict.Node) position { return position{line: n.Line, column: n.Column} }

func namePos(f strict.Field) position { return position{line: f.Line, column: f.Column} }

// readFields decodes the mapping n. If n is nil, only environment variables apply.
func (d *decoder) readFields(table []field, n *strict.Node, path []string) {
	given := map[string]strict.Field{}
	if n != nil && n.Kind != strict.Empty {
		if n.Kind != strict.Mapping {
			hint := colonHint(n)
			if isSecret(append(slices.Clone(path), "")) {
				hint = " such as {env: NAME} or {file: PATH}"
			}
			d.addErrorf(nodePos(n), "%s is %s, expected a mapping%s", pathName(path), describeNode(n, path), hint)
		}
		for _, f := range n.Fields {
			if !hasField(table, f.Name) {
				d.unknownField(f, table, path)
			}
			given[f.Name] = f
		}
	}
	for _, f := range table {
		g, ok := given[f.name]
		if ok && g.Value.Kind == strict.Empty {
			ok = false
			if f.setScalar != nil || f.setList != nil {
				d.addErrorf(namePos(g), "%s has no value", pathName(append(path, f.name)))
			}
		}
		if !ok {
			g = strict.Field{}
		}
		d.readField(f, g, append(slices.Clip(path), f.name))
	}
}

// readField decodes one field. given.Value is nil if the file omits it.
func (d *decoder) readField(f field, given strict.Field, path []string) {
	if f.onSet != nil {
		used := len(d.known)
		defer func(onSet func()) {
			if given.Value != nil || len(d.known) > used {
				onSet()
			}
		}(f.onSet)
	}
	switch {
	case f.setScalar != nil:
		d.readValue(f, given.Value, path)
	case f.setList != nil:
		d.readList(f, given.Value, path)
	case f.section != nil:
		table, use := f.section()
		isPresent := given.Value != nil || d.hasOverride(path)
		switch {
		case isPresent:
			d.readSection(table, given.Value, path, func() { use(namePos(given)) })
		case f.optional:
			d.addNames(table, path)
			return
		default: // sets the defaults
			d.readFields(table, nil, path)
		}
		if f.hashed == nil { // otherwise only its fields count, so that a roll from d8c31b6a keeps the hash
			d.lines = append(d.lines, func() string { return strings.Join(path, "\x00") })
		}
	case f.entry != nil:
		for _, e := range d.addEntries(d.readEntries(f, given.Value, path), f, path) {
			table, done := f.entry(value{text: e.Name, at: namePos(e)})
			before, at := len(d.lines), append(slices.Clip(path), e.Name)
			d.readSection(table, e.Value, at, func() { done(namePos(e)) })
			if len(path) == 1 {
				d.compactEntry(before, at)
			}
		}
	case f.put != nil:
		set := f.put // capturing f would allocate per field and entry
		for _, e := range d.addEntries(d.readEntries(f, given.Value, path), f, path) {
			put := field{setScalar: func(v value) error { return set(e.Name, v) }}
			d.readValue(put, e.Value, append(slices.Clip(path), e.Name))
		}
		d.addCanonicalLine(f, path)
	case f.putList != nil:
		set := f.putList
		for _, e := range d.readEntries(f, given.Value, path) {
			put := field{setList: func(vs []value) []error { return set(value{e.Name, namePos(e)}, vs) }}
			d.readList(put, e.Value, append(slices.Clip(path), e.Name))
		}
		d.addCanonicalLine(f, path)
	}
}

// compactEntry moves an entry's lines, d.lines[from:], to d.canon to save memory.
func (d *decoder) compactEntry(from int, path []string) {
	if len(d.errs) == 0 {
		d.canon.add(strings.Join(path, "\x00"), renderLines(d.lines[from:]))
	}
	clear(d.lines[from:])
	d.lines = d.lines[:from]
}

// readSection decodes n and then calls validate, suppressing its errors if a field was already invalid.
func (d *decoder) readSection(table []field, n *strict.Node, path []string, validate func()) {
	before := len(d.errs)
	d.readFields(table, n, path)
	outer := d.quiet
	d.quiet = outer || len(d.errs) > before
	validate()
	d.quiet = outer
}

// readValue reads a scalar from the file, then from the environment.
func (d *decoder) readValue(f field, n *strict.Node, path []string) {
	if n != nil {
		switch {
		case f.name == "counts" && hasStatus(n):
			d.addErrorf(nodePos(n), "%s takes no response statuses, did you mean count?", pathName(path))
		case n.Kind != strict.Scalar:
			d.addErrorf(nodePos(n), "%s is %s, expected a single value", pathName(path), n.Is())
		default:
			d.setValue(f, value{n.Text, nodePos(n)}, path)
		}
	}
	if v, ok := d.fromEnvironment(path); ok {
		d.setValue(f, v, path)
	}
	d.addCanonicalLine(f, path)
}

func (d *decoder) setValue(f field, v value, path []string) {
	err := f.schema.checkLength(v.text)
	if err == nil {
		err = f.setScalar(v)
	}
	d.reportValue(f, v, path, err)
}

// readList reads a list from the file, then from the environment.
func (d *decoder) readList(f field, n *strict.Node, path []string) {
	before := len(d.lines)
	if n != nil && n.Kind == strict.Mapping && f.pair != nil {
		d.readPairs(f, n, path)
	} else if n != nil {
		items := []*strict.Node{n}
		if n.Kind == strict.List {
			items = n.Items
		}
		if f.needsItems && len(items) == 0 {
			d.addErrorf(nodePos(n), "%s is empty; list at least one value, or remove the field", pathName(path))
		}
		var vs []value
		for _, item := range items {
			if item.Kind == strict.Mapping && f.item != nil {
				vs = append(vs, d.readItem(f, item, len(vs), path))
				continue
			}
			if item.Kind == strict.Mapping && f.pair != nil {
				d.addErrorf(nodePos(item), "%s is a list of mappings, expected one mapping such as {a: b, c: d}", pathName(path))
				continue
			}
			if item.Kind != strict.Scalar {
				d.addErrorf(nodePos(item), "%s is %s, expected a single value", pathName(path), item.Is())
				continue
			}
			vs = append(vs, value{item.Text, nodePos(item)})
		}
		d.setList(f, vs, path)
	}
	if v, ok := d.fromEnvironment(path); ok {
		d.lines = d.lines[:before] // those of replaced mappings
		d.setList(f, splitList(v), path)
	}
	d.addCanonicalLine(f, path)
}

// readPairs reads a list that is written as a mapping.
func (d *decoder) readPairs(f field, n *strict.Node, path []string) {
	if len(n.Fields) == 0 {
		d.addErrorf(nodePos(n), "%s is empty; list at least one value, or remove the field", pathName(path))
	}
	var names []value
	for _, e := range n.Fields {
		names = append(names, value{e.Name, namePos(e)})
	}
	d.setList(f, names, path)
	for _, e := range n.Fields {
		at := append(slices.Clip(path), strict.Clip(e.Name))
		if e.Value.Kind != strict.Scalar {
			d.addErrorf(namePos(e), "%s is %s, expected a single value", pathName(at), e.Value.Is())
			continue
		}
		d.setValue(field{setScalar: func(v value) error { return f.pair(e.Name, v) }}, value{e.Value.Text, nodePos(e.Value)}, at)
	}
}

// readItem reads the mapping at index i of a list, and returns its placeholder.
func (d *decoder) readItem(f field, n *strict.Node, i int, path []string) value {
	if i < maxItems { // setList rejects longer lists
		table, done := f.item(i)
		d.readSection(table, n, append(slices.Clip(path), strconv.Itoa(i)), func() { done(nodePos(n)) })
	}
	return value{at: nodePos(n)}
}

func (d *decoder) setList(f field, vs []value, path []string) {
	if len(vs) > maxItems {
		d.addErrorf(vs[maxItems].at, "%s has %d values, expected at most %d", pathName(path), len(vs), cmp.Or(f.schema.maxItems, maxItems))
		return
	}
	for i, v := range vs {
		if err := f.schema.checkLength(v.text); err != nil {
			d.reportValue(f, v, path, err)
			vs[i].text = strict.Clip(v.text)
		}
	}
	for i, err := range f.setList(vs) {
		d.reportValue(f, vs[i], path, err)
	}
}

// checkLength keeps oversized text from a field's parser. It leaves a bound below maxValue to that
// parser, which may trim the text first, but names the same bound.
func (s valueSpec) checkLength(text string) error {
	if len(text) <= maxValue {
		return nil
	}
	return checkLength(text, cmp.Or(s.maxBytes, maxValue))
}

func checkLength(text string, most int) error {
	if len(text) > most {
		return fmt.Errorf("%d bytes, expected at most %d", len(text), most)
	}
	return nil
}

// readEntries returns a mapping's user-named entries. It reports and omits invalid names.
func (d *decoder) readEntries(f field, n *strict.Node, path []string) []strict.Field {
	switch {
	case n == nil:
		return nil
	case n.Kind != strict.Mapping:
		d.addErrorf(nodePos(n), "%s is %s, expected a mapping with names such as %s%s",
			pathName(path), describeNode(n, path), f.placeholder, colonHint(n))
		return nil
	case len(n.Fields) > maxNames && len(path) > 1:
		d.addErrorf(namePos(n.Fields[maxNames]), "%s has %d entries, expected at most %d", pathName(path), len(n.Fields), maxNames)
		return nil
	}
	var good []strict.Field
	secret := isSecret(append(slices.Clone(path), ""))
	for _, e := range n.Fields {
		err := f.checkName(e.Name)
		if what := textfile.ColonSlip(e.Name); err != nil && what != "" {
			d.addErrorf(namePos(e), "%s has an invalid name (not shown): %s", pathName(path), what)
			continue
		}
		// the name may be part of a value, for example after a comma
		if secret && (e.Value.Kind == strict.Empty || err != nil && !strict.IsName(e.Name)) {
			d.addErrorf(namePos(e), hiddenField, pathName(path))
			continue
		}
		if err != nil {
			d.addErrorf(namePos(e), "%s has an invalid name %q: %w", pathName(path), strict.Clip(e.Name), err)
			continue
		}
		if e.Value.Kind == strict.Empty {
			d.addErrorf(namePos(e), "%s has no value", pathName(append(path, strict.Clip(e.Name))))
			continue
		}
		good = append(good, e)
	}
	return good
}

func (d *decoder) addCanonicalLine(f field, path []string) {
	if canon, hashed := f.canon, f.hashed; canon != nil {
		d.lines = append(d.lines, func() string {
			set := canon()
			if hashed != nil {
				var is bool
				if set, is = hashed(set); !is {
					return ""
				}
			}
			return strings.Join(path, "\x00") + fmt.Sprintf("\x00=%q", set)
		})
	}
}

func fieldNames(table []field) []string {
	names := make([]string, len(table))
	for i, f := range table {
		names[i] = f.name
	}
	return names
}

func hasField(table []field, name string) bool {
	return slices.ContainsFunc(table, func(f field) bool { return f.name == name })
}

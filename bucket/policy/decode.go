package policy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/bucket/policy/textfile"
)

// Limits on the size of a policy, in addition to those of package strict.
const (
	maxNames = 1000 // entries of a mapping other than limits and routes
	maxItems = 100  // values of a list
	maxValue = 1000 // bytes of a value
	maxName  = 64   // bytes of a name
	maxWrong = 20   // errors that are reported at once
)

// A decoder reads a file and environment variables by tables of fields. It continues after errors.
type decoder struct {
	files   strict.Files
	root    *strict.Node        // the whole file
	environ map[string]string   // all variables of the process
	inFile  []string            // result of fileVariables; nil until its first call
	env     map[string]string   // variables that may belong to the policy, without empty ones
	known   map[string]string   // variables in env that set a field, with the name of the field
	names   map[string]struct{} // collects the names of all possible variables; nil if they are not needed
	lines   []func() string     // render the lines of the canonical form that are not in d.canon; called after all input is read
	canon   canon               // the entries of limits and routes
	wrong   []*Error
	quiet   bool // drop errors, because they may follow from earlier ones
}

// startOf returns the place of n.
func startOf(n *strict.Node) place { return place{line: n.Line, column: n.Column} }

// nameOf returns the place of the name of f.
func nameOf(f strict.Field) place { return place{line: f.Line, column: f.Column} }

// readFields reads the mapping n at path according to the table. n may be nil, so that only variables set the fields.
func (d *decoder) readFields(table []field, n *strict.Node, path []string) {
	given := map[string]strict.Field{}
	if n != nil && n.Kind != strict.Empty {
		if n.Kind != strict.Mapping {
			hint := colonHint(n)
			if isSecret(append(slices.Clone(path), "")) {
				hint = " such as {env: NAME} or {file: PATH}"
			}
			d.addErrorf(startOf(n), "%s is %s, expected a mapping%s", pathName(path), describeNode(n, path), hint)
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
			if f.one != nil || f.many != nil {
				d.addErrorf(nameOf(g), "%s has no value", pathName(append(path, f.name)))
			}
		}
		if !ok {
			g = strict.Field{}
		}
		d.readField(f, g, append(path[:len(path):len(path)], f.name))
	}
}

// readField reads one field. given.Value is nil if the file does not have the field.
func (d *decoder) readField(f field, given strict.Field, path []string) {
	switch {
	case f.one != nil:
		d.readValue(f, given.Value, path)
	case f.many != nil:
		d.readList(f, given.Value, path)
	case f.section != nil:
		table, use := f.section()
		there := given.Value != nil || d.hasOverride(path)
		switch {
		case there:
			d.readSection(table, given.Value, path, func() { use(nameOf(given)) })
		case f.optional:
			d.addNames(table, path)
			return
		default: // sets the defaults
			d.readFields(table, nil, path)
		}
		d.lines = append(d.lines, func() string { return strings.Join(path, "\x00") })
	case f.entry != nil:
		for _, e := range d.addEntries(d.readEntries(f, given.Value, path), f, path) {
			table, done := f.entry(value{text: e.Name, at: nameOf(e)})
			before, at := len(d.lines), append(path[:len(path):len(path)], e.Name)
			d.readSection(table, e.Value, at, func() { done(nameOf(e)) })
			if len(path) == 1 {
				d.sealEntry(before, at)
			}
		}
	case f.put != nil:
		set := f.put // capturing f itself would copy it to the heap for each field of each entry
		for _, e := range d.addEntries(d.readEntries(f, given.Value, path), f, path) {
			put := field{one: func(v value) error { return set(e.Name, v) }}
			d.readValue(put, e.Value, append(path[:len(path):len(path)], e.Name))
		}
		d.addLine(f, path)
	case f.putList != nil:
		set := f.putList
		for _, e := range d.readEntries(f, given.Value, path) {
			put := field{many: func(vs []value) []error { return set(value{e.Name, nameOf(e)}, vs) }}
			d.readList(put, e.Value, append(path[:len(path):len(path)], e.Name))
		}
		d.addLine(f, path)
	}
}

// sealEntry moves d.lines[from:], the lines of the entry at path, to d.canon. That saves memory, because there may be
// many entries.
func (d *decoder) sealEntry(from int, path []string) {
	if len(d.wrong) == 0 {
		d.canon.add(strings.Join(path, "\x00"), renderLines(d.lines[from:]))
	}
	clear(d.lines[from:])
	d.lines = d.lines[:from]
}

// readSection reads n according to the table, and then calls the function look to check the whole section. If a field
// was invalid, it drops the errors of that check, because the invalid field may have caused them.
func (d *decoder) readSection(table []field, n *strict.Node, path []string, look func()) {
	before := len(d.wrong)
	d.readFields(table, n, path)
	outer := d.quiet
	d.quiet = outer || len(d.wrong) > before
	look()
	d.quiet = outer
}

// readValue reads a single value from the file, and then from the environment.
func (d *decoder) readValue(f field, n *strict.Node, path []string) {
	if n != nil {
		switch {
		case f.name == "counts" && hasStatus(n):
			d.addErrorf(startOf(n), "%s takes no response statuses, did you mean count?", pathName(path))
		case n.Kind != strict.Scalar:
			d.addErrorf(startOf(n), "%s is %s, expected a single value", pathName(path), n.Is())
		default:
			d.setValue(f, value{n.Text, startOf(n)}, path)
		}
	}
	if v, ok := d.fromEnvironment(path); ok {
		d.setValue(f, v, path)
	}
	d.addLine(f, path)
}

// setValue sets f to v, and reports an invalid value.
func (d *decoder) setValue(f field, v value, path []string) {
	err := tooLong(v)
	if err == nil {
		err = f.one(v)
	}
	d.reportValue(f, v, path, err)
}

// readList reads a list of values from the file, and then from the environment.
func (d *decoder) readList(f field, n *strict.Node, path []string) {
	if n != nil {
		items := []*strict.Node{n}
		if n.Kind == strict.List {
			items = n.Items
		}
		if f.needsItems && len(items) == 0 {
			d.addErrorf(startOf(n), "%s is empty; list at least one value, or remove the field", pathName(path))
		}
		var vs []value
		for _, item := range items {
			if item.Kind != strict.Scalar {
				d.addErrorf(startOf(item), "%s is %s, expected a single value", pathName(path), item.Is())
				continue
			}
			vs = append(vs, value{item.Text, startOf(item)})
		}
		d.setList(f, vs, path)
	}
	if v, ok := d.fromEnvironment(path); ok {
		d.setList(f, splitList(v), path)
	}
	d.addLine(f, path)
}

// setList sets f to vs, and reports invalid values.
func (d *decoder) setList(f field, vs []value, path []string) {
	if len(vs) > maxItems {
		d.addErrorf(vs[maxItems].at, "%s has %d values, expected at most %d", pathName(path), len(vs), maxItems)
		return
	}
	for i, v := range vs {
		if err := tooLong(v); err != nil {
			d.reportValue(f, v, path, err)
			vs[i].text = strict.Clip(v.text)
		}
	}
	for i, err := range f.many(vs) {
		d.reportValue(f, vs[i], path, err)
	}
}

// tooLong returns an error if v is longer than maxValue.
func tooLong(v value) error {
	if len(v.text) > maxValue {
		return fmt.Errorf("%d bytes, expected at most %d", len(v.text), maxValue)
	}
	return nil
}

// readEntries returns the entries of a mapping whose names the user chooses. It reports invalid names and leaves them
// out.
func (d *decoder) readEntries(f field, n *strict.Node, path []string) []strict.Field {
	switch {
	case n == nil:
		return nil
	case n.Kind != strict.Mapping:
		d.addErrorf(startOf(n), "%s is %s, expected a mapping with names such as %s%s", pathName(path), describeNode(n, path), f.names, colonHint(n))
		return nil
	case len(n.Fields) > maxNames && len(path) > 1:
		d.addErrorf(nameOf(n.Fields[maxNames]), "%s has %d entries, expected at most %d", pathName(path), len(n.Fields), maxNames)
		return nil
	}
	var good []strict.Field
	secret := isSecret(append(slices.Clone(path), ""))
	for _, e := range n.Fields {
		err := f.goodName(e.Name)
		if what := textfile.ColonSlip(e.Name); err != nil && what != "" {
			d.addErrorf(nameOf(e), "%s has an invalid name (not shown): %s", pathName(path), what)
			continue
		}
		if secret && (e.Value.Kind == strict.Empty || err != nil && !strict.IsName(e.Name)) { // the name may be part of a value, for example after a comma
			d.addErrorf(nameOf(e), hiddenField, pathName(path))
			continue
		}
		if err != nil {
			d.addErrorf(nameOf(e), "%s has an invalid name %q: %w", pathName(path), strict.Clip(e.Name), err)
			continue
		}
		if e.Value.Kind == strict.Empty {
			d.addErrorf(nameOf(e), "%s has no value", pathName(append(path, strict.Clip(e.Name))))
			continue
		}
		good = append(good, e)
	}
	return good
}

// addLine adds the value of f to the canonical form.
func (d *decoder) addLine(f field, path []string) {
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

// fieldNames returns the names in the table.
func fieldNames(table []field) []string {
	names := make([]string, len(table))
	for i, f := range table {
		names[i] = f.name
	}
	return names
}

// hasField reports whether the table has a field called name.
func hasField(table []field, name string) bool {
	return slices.ContainsFunc(table, func(f field) bool { return f.name == name })
}

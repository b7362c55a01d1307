package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/bucket/policy/textfile"
)

// addError records an error at its place.
func (d *decoder) addError(at place, err error) {
	if d.quiet {
		return
	}
	file, line := d.files.At(at.line)
	d.wrong = append(d.wrong, &Error{File: file, Line: line, Column: at.column, Variable: at.variable, Err: err})
}

// addErrorf records an error with a formatted text.
func (d *decoder) addErrorf(at place, format string, args ...any) {
	d.addError(at, fmt.Errorf(format, args...))
}

// hiddenField is the error for a mapping with a field that may be part of a secret value.
const hiddenField = "%s has an invalid field (not shown): use NAME: VALUE, and quote values that contain a comma"

// unknownField reports the field f, which is not in the table of the mapping at path. It does not show a name that may
// be part of a secret value, such as b in {url: a,b}. A name is treated that way if it is invalid, or if it has no
// value and resembles no field.
func (d *decoder) unknownField(f strict.Field, table []field, path []string) {
	near := strict.DidYouMean(f.Name, fieldNames(table), "%s")
	switch meant := plainName(f.Name); {
	case meant != f.Name && hasField(table, meant):
		d.addErrorf(nameOf(f), "%s has a field name that contains a space or a typographic dash%s", pathName(path), strict.DidYouMean(meant, fieldNames(table), "%s"))
		return
	case textfile.ColonSlip(f.Name) != "":
		d.addErrorf(nameOf(f), "%s has an invalid field (not shown): %s", pathName(path), textfile.ColonSlip(f.Name))
		return
	case !strict.IsName(f.Name) || f.Value.Kind == strict.Empty && near == "":
		d.addErrorf(nameOf(f), hiddenField, pathName(path))
		return
	case f.Name == "ban" && hasField(table, "count"):
		near = ": a ban is part of the limit, as in limit: 5/m ban 15m"
	case near == "" && !strict.IsWord(f.Name): // the name may be an API key that was put in the wrong place
		d.addErrorf(nameOf(f), "%s has an unknown field (not shown), expected %s", pathName(path), strings.Join(fieldNames(table), ", "))
		return
	}
	d.addErrorf(nameOf(f), "unknown field %s%s", pathName(append(path, f.Name)), near)
}

// plainName returns name with an underscore for each space and for each dash that a word processor inserts.
func plainName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || r > unicode.MaxASCII && unicode.Is(unicode.Pd, r) || r == '\u2212' {
			return '_'
		}
		return r
	}, name)
}

// colonHint returns the end of an error about n, which should be a mapping. It is not empty if n seems to lack a space or
// a colon.
func colonHint(n *strict.Node) string {
	if what := textfile.ColonSlip(n.Text); what != "" {
		return "; " + what
	}
	return ""
}

// reportValue reports err, the error about the value v of f. It does nothing if err is nil.
func (d *decoder) reportValue(f field, v value, path []string, err error) {
	shown := strict.Shown
	switch f.form.kind {
	case "url":
		shown = strict.ShownURL
	case "condition":
		shown = func(s string) string { return strict.Shown(hideLiterals(s)) }
	}
	if err != nil {
		if text := err.Error(); strict.HideKeys(text) != text { // the error quotes the value
			err = errors.New(strict.HideKeys(text))
		}
	}
	if _, next, ok := strings.Cut(v.text, ": "); err != nil && ok && next != "" && f.form.kind != "condition" {
		err = fmt.Errorf("%w; add a comma before the next field name, or quote the whole value", err)
	}
	if err != nil && !isSecret(path) && placeholder.MatchString(v.text) {
		err = fmt.Errorf("%w; environment variables are not expanded in values, but %s sets the field", err, strict.Cut(variableName(path)))
	}
	switch {
	case err == nil:
	case isSecret(path) && v.at.variable != "":
		d.addErrorf(v.at, "has an invalid value (%d bytes, not shown): %w", len(v.text), err)
	case isSecret(path):
		d.addErrorf(v.at, "%s has an invalid value (%d bytes, not shown): %w", pathName(path), len(v.text), err)
	case v.at.variable != "":
		d.addErrorf(v.at, "is %q: %w", shown(v.text), err)
	default:
		d.addErrorf(v.at, "%s is %q: %w", pathName(path), shown(v.text), err)
	}
}

// describeNode describes n in an error. n is at path, where a mapping is expected.
func describeNode(n *strict.Node, path []string) string {
	if n.Kind == strict.Scalar && len(path) > 0 && (path[0] == "identities" || isSecret(append(slices.Clone(path), ""))) {
		return "a string (not shown)"
	}
	return n.Is()
}

// isSecret reports whether the field at path may contain a credential. No error shows the value of such a field.
func isSecret(path []string) bool {
	return len(path) == 4 && path[0] == "routes" && (path[2] == "headers" || path[2] == "upstream_key") ||
		len(path) == 3 && path[0] == "webhook" && path[1] == "secret"
}

// joinErrors returns all errors in the order of the file, followed by those without a place in it.
func (d *decoder) joinErrors() error {
	slices.SortStableFunc(d.wrong, func(a, b *Error) int {
		return cmp.Or(cmp.Compare(min(b.Line, 1), min(a.Line, 1)), cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	if more := len(d.wrong) - maxWrong; more > 0 {
		file, _ := d.files.At(0)
		d.wrong = append(d.wrong[:maxWrong:maxWrong], &Error{File: file, Err: fmt.Errorf("and %d more", more)})
	}
	all := make([]error, len(d.wrong))
	for i, err := range d.wrong {
		all[i] = err
	}
	return errors.Join(all...)
}

// pathName returns the name of the field at path in errors.
func pathName(path []string) string {
	if len(path) == 0 {
		return "the file"
	}
	return strict.Cut(strings.Join(path, "."))
}

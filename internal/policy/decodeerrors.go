package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/textfile"
)

func (d *decoder) addError(at position, err error) {
	if d.quiet {
		return
	}
	file, line := d.files.At(at.line)
	d.errs = append(d.errs, &Error{File: file, Line: line, Column: at.column, Variable: at.variable, Err: err})
}

func (d *decoder) addErrorf(at position, format string, args ...any) {
	d.addError(at, fmt.Errorf(format, args...))
}

// positionOf returns the position of the field at path, or of its deepest parent that the file has.
func (d *decoder) positionOf(path ...string) (at position) {
	n := d.root
	for _, name := range path {
		i := -1
		if n != nil {
			i = slices.IndexFunc(n.Fields, func(f strict.Field) bool { return f.Name == name })
		}
		if i < 0 {
			return at
		}
		at, n = namePos(n.Fields[i]), n.Fields[i].Value
	}
	return at
}

// addErrorIn records an error about the field at a dotted path of names that have no dots themselves.
func (d *decoder) addErrorIn(path, format string, args ...any) {
	var at position
	if len(d.errs) < maxReported {
		at = d.positionOf(strings.Split(path, ".")...)
	}
	d.addErrorf(at, format, args...)
}

// maxReported bounds the errors whose position is looked up, which takes a scan of the file.
const maxReported = 10 * maxErrors

// hiddenField is the message for a field name that may be part of a secret.
const hiddenField = "%s has an invalid field (not shown): use NAME: VALUE, and quote values that contain a comma"

// unknownField reports f. It hides names that may be part of a secret, such as b in {url: a,b}:
// invalid ones, and valueless ones that resemble no field.
func (d *decoder) unknownField(f strict.Field, table []field, path []string) {
	near := strict.DidYouMean(f.Name, fieldNames(table), "%s")
	switch meant := normalizeName(f.Name); {
	case meant != f.Name && hasField(table, meant):
		d.addErrorf(namePos(f), "%s has a field name that contains a space or a typographic dash%s",
			pathName(path), strict.DidYouMean(meant, fieldNames(table), "%s"))
		return
	case textfile.ColonSlip(f.Name) != "":
		d.addErrorf(namePos(f), "%s has an invalid field (not shown): %s", pathName(path), textfile.ColonSlip(f.Name))
		return
	case !strict.IsName(f.Name) || f.Value.Kind == strict.Empty && near == "":
		d.addErrorf(namePos(f), hiddenField, pathName(path))
		return
	case f.Name == "ban" && hasField(table, "count"):
		near = ": a ban is part of the limit, as in limit: 5/m ban 15m"
	case near == "" && !strict.IsWord(f.Name): // may be a misplaced API key
		d.addErrorf(namePos(f), "%s has an unknown field (not shown), expected %s", pathName(path), strings.Join(fieldNames(table), ", "))
		return
	}
	d.addErrorf(namePos(f), "unknown field %s%s", pathName(append(path, f.Name)), near)
}

// normalizeName replaces spaces and typographic dashes with underscores.
func normalizeName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || r > unicode.MaxASCII && unicode.Is(unicode.Pd, r) || r == '\u2212' {
			return '_'
		}
		return r
	}, name)
}

// colonHint returns an error suffix if n seems to lack a space or colon.
func colonHint(n *strict.Node) string {
	if what := textfile.ColonSlip(n.Text); what != "" {
		return "; " + what
	}
	return ""
}

// reportValue records err, if non-nil, for the value v.
func (d *decoder) reportValue(f field, v value, path []string, err error) {
	shown := strict.Shown
	switch f.schema.kind {
	case "url":
		shown = strict.ShownURL
	case "condition":
		shown = func(s string) string { return strict.Shown(redactLiterals(s)) }
	}
	if err != nil {
		if text := err.Error(); strict.HideKeys(text) != text { // the error quotes the value
			err = errors.New(strict.HideKeys(text))
		}
	}
	mayBeSlip := err != nil && len(v.text) <= maxValue && !slices.Contains(path, "rejection") // a page has colons and braces of its own
	if _, next, ok := strings.Cut(v.text, ": "); mayBeSlip && ok && next != "" && f.schema.kind != "condition" {
		err = fmt.Errorf("%w; add a comma before the next field name, or quote the whole value", err)
	}
	if mayBeSlip && !isSecret(path) && placeholder.MatchString(v.text) {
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

// describeNode describes n, found where a mapping was expected.
func describeNode(n *strict.Node, path []string) string {
	if n.Kind == strict.Scalar && len(path) > 0 && (path[0] == "identities" || isSecret(append(slices.Clone(path), ""))) {
		return "a string (not shown)"
	}
	return n.Is()
}

// isSecret reports whether the field may hold a credential, which errors must not show.
func isSecret(path []string) bool {
	return len(path) == 4 && path[0] == "routes" && (path[2] == "headers" || path[2] == "upstream_key") ||
		len(path) == 6 && path[0] == "routes" && path[2] == "upstreams" && (path[4] == "headers" || path[4] == "key") ||
		len(path) == 3 && path[0] == "webhook" && path[1] == "secret"
}

// joinErrors returns all errors in file order, those without a position last.
func (d *decoder) joinErrors() error {
	slices.SortStableFunc(d.errs, func(a, b *Error) int {
		return cmp.Or(cmp.Compare(min(b.Line, 1), min(a.Line, 1)), cmp.Compare(a.File, b.File),
			cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	if more := len(d.errs) - maxErrors; more > 0 {
		file, _ := d.files.At(0)
		d.errs = append(d.errs[:maxErrors:maxErrors], &Error{File: file, Err: fmt.Errorf("and %d more", more)})
	}
	all := make([]error, len(d.errs))
	for i, err := range d.errs {
		all[i] = err
	}
	return errors.Join(all...)
}

func pathName(path []string) string {
	if len(path) == 0 {
		return "the file"
	}
	return strict.Cut(strings.Join(path, "."))
}

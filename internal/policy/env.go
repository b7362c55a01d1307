package policy

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/nearest"
	"github.com/noriahq/noria/internal/policy/strict"
)

const envPrefix = "NORIA_"

// variableName returns the environment variable for the field at path.
func variableName(path []string) string {
	return envPrefix + strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return r - 'a' + 'A'
		case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
			return r
		}
		return '_'
	}, strings.Join(path, "_"))
}

func policyVariables(env map[string]string) map[string]string {
	all := map[string]string{}
	for name, text := range env {
		if text != "" && strings.HasPrefix(name, envPrefix) {
			all[name] = text
		}
	}
	return all
}

func (d *decoder) fromEnvironment(path []string) (v value, ok bool) {
	if len(d.env) == 0 && d.names == nil {
		return value{}, false
	}
	name := variableName(path)
	if d.names != nil {
		d.names[name] = struct{}{}
	}
	text := d.env[name]
	if text == "" {
		return value{}, false
	}
	field := strings.Join(path, ".")
	other, twice := d.known[name]
	d.known[name] = field
	v = value{text: text, at: position{variable: name}}
	if twice {
		d.addErrorf(v.at, "both %s and %s map to this environment variable; rename one", strict.Clip(other), strict.Clip(field))
		return value{}, false
	}
	return v, true
}

// secret returns the named variable's value and marks it as used.
func (d *decoder) secret(name string) string {
	if d.env[name] != "" && d.known[name] == "" {
		d.known[name] = "upstream_key.env"
	}
	return d.environ[name]
}

// addEntries appends to have the entries that only environment variables define, with a nil Value.
// Variables cannot add limits or routes.
func (d *decoder) addEntries(have []strict.Field, f field, path []string) []strict.Field {
	if len(path) == 1 || !d.hasOverride(path) {
		return have
	}
	all, prefix := have, variableName(path)+"_"
	for _, variable := range slices.Sorted(maps.Keys(d.env)) {
		rest, ok := strings.CutPrefix(variable, prefix)
		if !ok || slices.Contains(d.fileVariables(), variable) {
			continue
		}
		name := entryName(f, rest)
		misspelled := func(e strict.Field) bool {
			return nearest.Distance(variableName([]string{e.Name}), variableName([]string{name})) <= 1
		}
		added := func(e strict.Field) bool { return e.Name == name }
		if f.checkName(name) == nil && !slices.ContainsFunc(have, misspelled) && !slices.ContainsFunc(all, added) {
			all = append(all, strict.Field{Name: name})
		}
	}
	return all
}

// entryName derives an entry's name from rest, a variable name without f's prefix. It returns "" if
// that is ambiguous: in a tier or model, _ may stand for many characters.
func entryName(f field, rest string) string {
	first, _, several := strings.Cut(rest, "_")
	switch {
	case f.placeholder == "HEADER":
		return strings.ReplaceAll(rest, "_", "-")
	case several != (f.entry != nil): // a field name follows the entry name
		return ""
	}
	return strings.ToLower(first)
}

// hasOverride reports whether the environment may set a field of the section at path.
func (d *decoder) hasOverride(path []string) bool {
	if len(d.env) == 0 {
		return false
	}
	section := variableName(path) + "_"
	for name := range d.env {
		if strings.HasPrefix(name, section) {
			return true
		}
	}
	return false
}

// addNames adds an absent section's variables to d.names, unless that is nil.
func (d *decoder) addNames(table []field, path []string) {
	if d.names == nil {
		return
	}
	for _, f := range table {
		at := append(slices.Clip(path), f.name)
		switch {
		case f.section != nil:
			inner, _ := f.section()
			d.addNames(inner, at)
		case f.setScalar != nil, f.setList != nil:
			d.names[variableName(at)] = struct{}{}
		}
	}
}

// reportUnknown reports apparent policy variables that set no field, except those in others.
func (d *decoder) reportUnknown(others []string) {
	var known []string // without the common prefix, which would make all names similar
	for _, name := range slices.Sorted(maps.Keys(d.env)) {
		if d.known[name] != "" || slices.Contains(others, name) || isServiceLink(name) {
			continue
		}
		if known == nil {
			known = trimPrefixes(d.fileVariables())
		}
		near := nearest.To(strings.TrimPrefix(name, envPrefix), known, 3)
		hint := ""
		if inMapping.MatchString(name) {
			hint = " (define a new name in the file first if it resembles another, or if it is a multi-word tier or model)"
		}
		switch ours := looksLikePolicyVariable(name); {
		case near != "" && (ours || nearest.Distance(strings.TrimPrefix(name, envPrefix), near) <= 2):
			d.addErrorf(position{variable: name}, "matches no field, did you mean %s%s?%s", envPrefix, near, hint)
		case ours:
			d.addErrorf(position{variable: name}, "matches no field in this policy%s", hint)
		}
	}
}

// inMapping matches the variables of mappings to which addEntries adds.
var inMapping = regexp.MustCompile(`_(HEADERS|TIERS|WEIGHTS)_`)

// fileVariables returns the sorted variables that can set a field without adding an entry.
func (d *decoder) fileVariables() []string {
	if d.inFile == nil {
		names := &decoder{files: strict.Files{{}}, names: map[string]struct{}{}}
		names.readFields((&builder{decoder: names, policy: &Policy{}}).topFields(), d.root, nil)
		d.inFile = slices.Sorted(maps.Keys(names.names))
	}
	return d.inFile
}

func trimPrefixes(names []string) []string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = strings.TrimPrefix(name, envPrefix)
	}
	return all
}

func looksLikePolicyVariable(name string) bool {
	first, _, ok := strings.Cut(strings.TrimPrefix(name, envPrefix), "_")
	for _, section := range []string{"LIMITS", "ROUTES", "IDENTITIES"} {
		if ok && nearest.Distance(first, section) <= 1 {
			return true
		}
	}
	return slices.ContainsFunc(Sections(), func(s string) bool {
		own := variableName([]string{s})
		return name == own || strings.HasPrefix(name, own+"_")
	})
}

// isServiceLink reports whether name is a Kubernetes service link variable.
func isServiceLink(name string) bool {
	return regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT|PORT_[0-9]+_(TCP|UDP)(_(PROTO|PORT|ADDR))?)$`).MatchString(name)
}

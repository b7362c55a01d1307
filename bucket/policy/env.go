package policy

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/nearest"
	"github.com/noriahq/noria/bucket/policy/strict"
)

// envPrefix is the beginning of the names of noria's variables.
const envPrefix = "NORIA_"

// variableName returns the name of the environment variable for the field at path. It is in capitals, with _ for every
// character that is neither a letter nor a digit.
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

// policyVariables returns the variables in env that may belong to a policy, without empty ones.
func policyVariables(env map[string]string) map[string]string {
	all := map[string]string{}
	for name, text := range env {
		if text != "" && strings.HasPrefix(name, envPrefix) {
			all[name] = text
		}
	}
	return all
}

// fromEnvironment returns the value of the field at path in the environment, and reports whether there is one.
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
	v = value{text: text, at: place{variable: name}}
	if twice {
		d.addErrorf(v.at, "both %s and %s map to this environment variable; rename one", strict.Clip(other), strict.Clip(field))
		return value{}, false
	}
	return v, true
}

// secret returns the value of the variable called name, which the policy names as the source of a key.
func (d *decoder) secret(name string) string {
	if d.env[name] != "" && d.known[name] == "" {
		d.known[name] = "upstream_key.env"
	}
	return d.environ[name]
}

// addEntries appends to have, the entries of the mapping f at path in the file, those that only variables set. These
// have no Value. Variables add no limits and no routes.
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
		if f.goodName(name) == nil && !slices.ContainsFunc(have, misspelled) && !slices.ContainsFunc(all, added) {
			all = append(all, strict.Field{Name: name})
		}
	}
	return all
}

// entryName returns the name of the entry of f that a variable stands for. rest is the variable's name after that of f.
// It returns "" if the spelling is uncertain: in a tier or a model, _ may stand for many characters.
func entryName(f field, rest string) string {
	first, _, several := strings.Cut(rest, "_")
	switch {
	case f.names == "HEADER":
		return strings.ReplaceAll(rest, "_", "-")
	case several != (f.entry != nil): // the name of a field follows that of an entry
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

// addNames adds to d.names the variables of a section that is not in the file. It does nothing if d.names is nil.
func (d *decoder) addNames(table []field, path []string) {
	if d.names == nil {
		return
	}
	for _, f := range table {
		at := append(path[:len(path):len(path)], f.name)
		switch {
		case f.section != nil:
			inner, _ := f.section()
			d.addNames(inner, at)
		case f.one != nil, f.many != nil:
			d.names[variableName(at)] = struct{}{}
		}
	}
}

// reportUnknown reports variables that seem to belong to the policy but set no field. It ignores the variables that the
// argument lists.
func (d *decoder) reportUnknown(others []string) {
	var known []string // all possible names, without the common prefix, which would make every two names similar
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
		switch ours := isOurs(name); {
		case near != "" && (ours || nearest.Distance(strings.TrimPrefix(name, envPrefix), near) <= 2):
			d.addErrorf(place{variable: name}, "matches no field, did you mean %s%s?%s", envPrefix, near, hint)
		case ours:
			d.addErrorf(place{variable: name}, "matches no field in this policy%s", hint)
		}
	}
}

// inMapping matches the variables of mappings to which addEntries adds.
var inMapping = regexp.MustCompile(`_(HEADERS|TIERS|WEIGHTS)_`)

// fileVariables returns the names of all variables that can set a field without adding an entry to the file, sorted.
func (d *decoder) fileVariables() []string {
	if d.inFile == nil {
		names := &decoder{files: strict.Files{{}}, names: map[string]struct{}{}}
		names.readFields((&draft{decoder: names, policy: &Policy{}}).topFields(), d.root, nil)
		d.inFile = slices.Sorted(maps.Keys(names.names))
	}
	return d.inFile
}

// trimPrefixes returns names without the prefix.
func trimPrefixes(names []string) []string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = strings.TrimPrefix(name, envPrefix)
	}
	return all
}

// isOurs reports whether name begins like a variable of a policy, or nearly so.
func isOurs(name string) bool {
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

// isServiceLink reports whether Kubernetes sets a variable of that name for a service whose name begins with noria.
func isServiceLink(name string) bool {
	return regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT|PORT_[0-9]+_(TCP|UDP)(_(PROTO|PORT|ADDR))?)$`).MatchString(name)
}

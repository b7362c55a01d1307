package policy

import "strings"

// A Field describes a field of the policy file.
type Field struct {
	// Path is the path of the field, such as limits.NAME.tiers.TIER. Names in capitals are placeholders.
	Path string

	// Variable is the environment variable for the field, with the same placeholders.
	Variable string

	Kind    string // kind of the values: limit, duration, word and so on
	List    bool   // whether the field has a list of values
	Default string // "" if there is none
	Usage   string // one sentence for users, without a full stop
}

// Fields returns all fields with values, in the order of the tables that Parse uses.
func Fields() []Field {
	a := &draft{decoder: &decoder{}, policy: &Policy{}}
	return flattenFields(a.topFields(), nil)
}

// flattenFields returns the fields of the table at path, including nested ones.
func flattenFields(table []field, path []string) []Field {
	var all []Field
	for _, f := range table {
		at := append(path[:len(path):len(path)], f.name)
		switch {
		case f.section != nil:
			inner, _ := f.section()
			all = append(all, flattenFields(inner, at)...)
			continue
		case f.entry != nil:
			inner, _ := f.entry(value{text: f.names})
			all = append(all, flattenFields(inner, append(at, f.names))...)
			continue
		case f.put != nil, f.putList != nil:
			at = append(at, f.names)
		}
		all = append(all, Field{
			Path: strings.Join(at, "."), Variable: variableName(at), Kind: f.form.kind, List: f.many != nil || f.putList != nil, Default: f.byDef, Usage: usageOf(f),
		})
	}
	return all
}

// usageOf returns the description of f, with all possible values.
func usageOf(f field) string {
	if len(f.form.words) == 0 {
		return f.usage
	}
	return f.usage + ": " + strings.Join(f.form.words, ", ")
}

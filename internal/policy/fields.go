package policy

import "slices"

import "strings"

// A Field describes a field of the policy file.
type Field struct {
	// Path is the dotted path, such as limits.NAME.tiers.TIER. Uppercase names are placeholders.
	Path string

	// Variable is the environment variable, with the same placeholders.
	Variable string

	Kind    string // limit, duration, word and so on
	List    bool
	Default string // "" if there is none
	Usage   string // one sentence, without a period
}

// Fields returns all leaf fields in parsing order.
func Fields() []Field {
	a := &builder{decoder: &decoder{}, policy: &Policy{}}
	return flattenFields(a.topFields(), nil)
}

func flattenFields(table []field, path []string) []Field {
	var all []Field
	for _, f := range table {
		at := append(slices.Clip(path), f.name)
		switch {
		case f.section != nil:
			inner, _ := f.section()
			all = append(all, flattenFields(inner, at)...)
			continue
		case f.entry != nil:
			inner, _ := f.entry(value{text: f.placeholder})
			all = append(all, flattenFields(inner, append(at, f.placeholder))...)
			continue
		case f.put != nil, f.putList != nil:
			at = append(at, f.placeholder)
		}
		all = append(all, Field{
			Path: strings.Join(at, "."), Variable: variableName(at), Kind: f.schema.kind,
			List: f.setList != nil || f.putList != nil, Default: f.defaultText, Usage: usageOf(f),
		})
		if f.item != nil {
			inner, _ := f.item(0)
			all = append(all, flattenFields(inner, append(at, "INDEX"))...)
		}
	}
	return all
}

func usageOf(f field) string {
	if len(f.schema.enum) == 0 {
		return f.usage
	}
	return f.usage + ": " + strings.Join(f.schema.enum, ", ")
}

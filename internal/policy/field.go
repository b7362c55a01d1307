package policy

import (
	"fmt"
	"strings"
)

type position struct {
	line, column int
	variable     string // "" for the file
}

type value struct {
	text string
	at   position
}

// A field describes one policy setting. Field tables are the only definition of the format: Parse,
// Schema and Fields all use them.
type field struct {
	name        string
	usage       string // one sentence, without a period
	defaultText string
	schema      valueSpec

	setScalar func(value) error
	setList   func([]value) []error // returns an error or nil per value

	// item, if set, reads a list's mapping at index i. setList then gets an empty value there.
	item func(i int) (fields []field, done func(position))

	// pair, if set, lets a list be written as a mapping. It gets each entry after setList has got their names.
	pair func(name string, v value) error

	needsItems bool   // an empty list is an error
	onSet      func() // if not nil, it is called if the file or a variable has the field

	section     func() (fields []field, use func(at position))         // a nested mapping; use runs after it is read, if present
	optional    bool                                                   // an absent section differs from one with all defaults
	entry       func(name value) (fields []field, done func(position)) // maps names to mappings
	put         func(name string, v value) error                       // maps names to scalars
	putList     func(name value, vs []value) []error                   // maps names to lists; errors as for setList
	placeholder string                                                 // for names in entry and put, such as TIER
	checkName   func(string) error                                     // for entry and put
	canon       func() string                                          // the value's canonical text
	hashed      func(canon string) (text string, is bool)              // optionally replaces or omits that text in the hash
}

// omitFromHashIf excludes f from the hash while its canonical text equals unset, so the hash
// stays the same in a roll from d8c31b6a.
func omitFromHashIf(f field, unset string) field {
	f.hashed = func(canon string) (string, bool) { return canon, canon != unset }
	return f
}

// hashedAs hashes f's canonical text canon under its older spelling, so the hash matches earlier
// versions.
func hashedAs(f field, canon, before string) field {
	f.hashed = func(set string) (string, bool) {
		if set == canon {
			set = before
		}
		return set, true
	}
	return f
}

// whenSet returns f, which also sets *isSet if the file or a variable has it.
func whenSet(f field, isSet *bool) field {
	f.onSet = func() { *isSet = true }
	return f
}

// A valueSpec describes a field's values, for the decoder and the JSON schema.
type valueSpec struct {
	kind    string   // word, duration, limit and so on
	enum    []string // nil for any text
	integer bool     // accepts an unquoted number
	boolean bool
	minimum int64
	maximum int64
	pattern string

	maxBytes int // per value; 0 means maxValue
	maxItems int // per list; 0 means maxItems. The field's section enforces it, after overrides
}

// scalarField returns a field that parses one value into *to. It stores the default immediately.
func scalarField[T any](name, usage string, f valueSpec, to *T, defaultText string, parse func(string) (T, error)) field {
	if defaultText != "" {
		if parsed, err := parse(defaultText); err == nil { // a test checks every default
			*to = parsed
		}
	}
	return field{
		name: name, usage: usage, defaultText: defaultText, schema: f,
		setScalar: func(v value) error {
			parsed, err := parse(v.text)
			if err == nil {
				*to = parsed
			}
			return err
		},
		canon: func() string { return fmt.Sprint(*to) },
	}
}

// listField is scalarField for lists.
func listField[T any](name, usage string, f valueSpec, to *[]T, defaultText string, parse func(string) (T, error)) field {
	read := func(vs []value) (all []T, errs []error) {
		for _, v := range vs {
			parsed, err := parse(v.text)
			if err == nil {
				all = append(all, parsed)
			}
			errs = append(errs, err)
		}
		return all, errs
	}
	if defaultText != "" {
		*to, _ = read(splitList(value{text: defaultText}))
	}
	return field{
		name: name, usage: usage, defaultText: defaultText, schema: f,
		setList: func(vs []value) (errs []error) {
			*to, errs = read(vs)
			return errs
		},
		canon: func() string {
			texts := make([]string, len(*to))
			for i, v := range *to {
				texts[i] = fmt.Sprint(v)
			}
			return fmt.Sprintf("%q", texts)
		},
	}
}

func splitList(v value) []value {
	var all []value
	for part := range strings.SplitSeq(v.text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			all = append(all, value{text: part, at: v.at})
		}
	}
	return all
}

func valueTexts(vs []value) []string {
	all := make([]string, len(vs))
	for i, v := range vs {
		all[i] = v.text
	}
	return all
}

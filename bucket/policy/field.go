package policy

import (
	"fmt"
	"strings"
)

// A place is the position of a value.
type place struct {
	line, column int
	variable     string // "" for the file
}

// A value is a text with its position.
type value struct {
	text string
	at   place
}

// A field describes a field of the policy file and the variable that it sets. The tables of fields are the only
// definition of the format: Parse uses them for files and environment variables, and Schema and Fields are generated
// from them.
type field struct {
	name  string
	usage string // one sentence for users, without a full stop
	byDef string // the default in its written form, or ""
	form  form

	one  func(value) error     // sets a single value
	many func([]value) []error // sets a list of values; returns an error or nil for each

	needsItems bool // whether an empty list is an error

	section  func() (fields []field, use func(at place))         // a mapping with its own table; use is called after the mapping was read, if the file has it
	optional bool                                                // whether a missing section differs from one with all defaults
	entry    func(name value) (fields []field, done func(place)) // a mapping from names to mappings
	put      func(name string, v value) error                    // a mapping from names to single values
	putList  func(name value, vs []value) []error                // a mapping from names to lists; returns an error or nil for each value
	names    string                                              // placeholder for the names in entry and put, such as TIER
	goodName func(string) error                                  // returns an error for an invalid name in entry and put
	canon    func() string                                       // canonical text of the value in one, many or put
	hashed   func(canon string) (text string, is bool)           // text in the hash, and whether the hash has the field; nil to use canon's text
}

// newerField returns f, changed so that the hash omits the field if its canonical text equals the argument unset. The
// hash then equals that of older versions without the field, which matters during a rolling upgrade.
func newerField(f field, unset string) field {
	f.hashed = func(canon string) (string, bool) { return canon, canon != unset }
	return f
}

// hashedAs returns f, changed so that the hash uses the text that earlier versions used for one value. The argument
// canon is the value's canonical text, and the last argument is the older text.
func hashedAs(f field, canon, before string) field {
	f.hashed = func(set string) (string, bool) {
		if set == canon {
			set = before
		}
		return set, true
	}
	return f
}

// A form describes the values of a field for the schema.
type form struct {
	kind    string   // word, duration, limit and so on
	words   []string // all possible values; nil for any text
	whole   bool     // the value may be a number without quotes
	boolean bool
	least   int64 // of an integer
	most    int64 // of an integer
	pattern string
}

// scalarField returns a field with one value. The field converts the value with the function parse and stores it in
// *to. scalarField itself stores the default, byDef, in *to.
func scalarField[T any](name, usage string, f form, to *T, byDef string, parse func(string) (T, error)) field {
	if byDef != "" {
		if parsed, err := parse(byDef); err == nil { // a test checks every default
			*to = parsed
		}
	}
	return field{
		name: name, usage: usage, byDef: byDef, form: f,
		one: func(v value) error {
			parsed, err := parse(v.text)
			if err == nil {
				*to = parsed
			}
			return err
		},
		canon: func() string { return fmt.Sprint(*to) },
	}
}

// listField returns a field with a list of values. The field converts the values with the function parse and stores
// them in *to. listField itself stores the default, byDef, in *to.
func listField[T any](name, usage string, f form, to *[]T, byDef string, parse func(string) (T, error)) field {
	read := func(vs []value) (all []T, wrong []error) {
		for _, v := range vs {
			parsed, err := parse(v.text)
			if err == nil {
				all = append(all, parsed)
			}
			wrong = append(wrong, err)
		}
		return all, wrong
	}
	if byDef != "" {
		*to, _ = read(splitList(value{text: byDef}))
	}
	return field{
		name: name, usage: usage, byDef: byDef, form: f,
		many: func(vs []value) (wrong []error) {
			*to, wrong = read(vs)
			return wrong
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

// splitList returns the parts of v, which are separated by commas.
func splitList(v value) []value {
	var all []value
	for part := range strings.SplitSeq(v.text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			all = append(all, value{text: part, at: v.at})
		}
	}
	return all
}

// wordsOf returns the texts of vs.
func wordsOf(vs []value) []string {
	all := make([]string, len(vs))
	for i, v := range vs {
		all[i] = v.text
	}
	return all
}

package bodyfield

import (
	"bytes"
	"encoding/json/jsontext"
	"strings"
)

// A member is a member of a JSON object.
type member struct {
	name  string // decoded
	value string // as written
}

// splitObject returns all members of a JSON object, including those with repeated names. ok is false
// if text is anything else. A body is parsed before any limit applies, so this takes one pass and
// allocates nothing per member.
//
// The caller checks that text is UTF-8. A lone surrogate is U+FFFD, as in encoding/json.
func splitObject(text string) (all []member, ok bool) {
	d := jsontext.NewDecoder(bytes.NewBufferString(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if first, err := d.ReadToken(); err != nil || first.Kind() != '{' {
		return nil, false
	}
	next := func() string { // "" if the value is invalid
		value, _ := d.ReadValue()
		end := int(d.InputOffset())
		return text[end-len(value) : end]
	}
	all = make([]member, 0, min(strings.Count(text, ":"), len(text)/len(`"":0,`)))
	var names unquoter
	for d.PeekKind() != '}' {
		name := next()
		if name == "" {
			return nil, false
		}
		value := next()
		if value == "" {
			return nil, false
		}
		all = append(all, member{names.unquote(name), value})
	}
	if _, err := d.ReadToken(); err != nil || strings.TrimLeft(text[d.InputOffset():], " \t\r\n") != "" {
		return nil, false
	}
	return all, true
}

// An unquoter decodes valid JSON strings into one shared buffer.
type unquoter struct {
	scratch []byte
	decoded strings.Builder
}

func (u *unquoter) unquote(quoted string) string {
	if !strings.Contains(quoted, `\`) {
		return quoted[1 : len(quoted)-1]
	}
	u.scratch, _ = jsontext.AppendUnquote(u.scratch[:0], quoted) // the error reports a lone surrogate
	begin := u.decoded.Len()
	u.decoded.Write(u.scratch)
	return u.decoded.String()[begin:]
}

// findMember returns the value of the only member that an application might read under name. Go and
// .NET ignore the case of names.
func findMember(all []member, name string) (string, error) {
	first, nested, isNested := strings.Cut(name, ".")
	var found *member
	for i := range all {
		if !strings.EqualFold(all[i].name, name) && (!isNested || !strings.EqualFold(all[i].name, first)) {
			continue
		}
		if found != nil {
			return "", ErrRepeated
		}
		found = &all[i]
	}
	switch {
	case found == nil:
		return "", ErrMissing
	case found.name == name && found.value[0] != '"':
		return "", ErrNotString
	case found.name == name:
		return new(unquoter).unquote(found.value), nil
	case found.name == first:
		inner, _ := splitObject(found.value) // other values have no members
		return findMember(inner, nested)
	}
	return "", ErrSpelling
}

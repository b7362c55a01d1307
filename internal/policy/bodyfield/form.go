package bodyfield

import (
	"net/url"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A field is a decoded field of a form or query.
type field struct {
	name, value string
	isAmbiguous bool // servers differ on the value, or on whether the field exists
	needsASCII  bool // its part declares a charset other than UTF-8
}

// splitForm returns the fields of a URL-encoded form. Some servers also split at a semicolon, and
// some drop a field that has one.
func splitForm(text string) (all []field) {
	for pair := range strings.SplitSeq(text, "&") {
		hasSemicolon := strings.Contains(pair, ";")
		for piece := range strings.FieldsFuncSeq(pair, func(r rune) bool { return r == ';' }) {
			name, value, _ := strings.Cut(piece, "=")
			value, err := url.QueryUnescape(value)
			isAmbiguous := err != nil || hasSemicolon || strings.Contains(name, "%u")
			all = append(all, field{name: unescapeName(name), value: value, isAmbiguous: isAmbiguous})
		}
	}
	return all
}

// unescapeName decodes the valid escapes in name, also in the form %u0061 that ASP.NET reads, and keeps the others.
func unescapeName(name string) string {
	plain := make([]byte, 0, len(name))
	for name = strings.ReplaceAll(name, "+", " "); ; {
		before, after, found := strings.Cut(name, "%")
		plain = append(plain, before...)
		if !found {
			return string(plain)
		}
		digits := strings.TrimPrefix(after, "u00")
		if len(digits) >= 2 && isHex(digits[0]) && isHex(digits[1]) {
			plain, name = append(plain, byte(parseHex(digits[:2]))), digits[2:]
		} else {
			plain, name = append(plain, '%'), after
		}
	}
}

func isHex(c byte) bool { return '0' <= c && c <= '9' || 'a' <= c|0x20 && c|0x20 <= 'f' }

// parseHex returns the value of up to four valid hexadecimal digits.
func parseHex(digits string) rune {
	n, _ := strconv.ParseUint(digits, 16, 16)
	return rune(n)
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}

// findField returns the value of the only field that an application might read under name.
func findField(all []field, name string) (string, error) {
	var found *field
	for i, folded := 0, foldName(name); i < len(all); i++ {
		if !mayMean(all[i].name, folded) {
			continue
		}
		if found != nil {
			return "", ErrRepeated
		}
		found = &all[i]
	}
	bracketed := name
	if first, nested, isNested := strings.Cut(name, "."); isNested {
		bracketed = first + "[" + strings.ReplaceAll(nested, ".", "][") + "]"
	}
	switch {
	case found == nil:
		return "", ErrMissing
	case found.isAmbiguous:
		return "", ErrMalformed
	case found.needsASCII && !isASCII(found.value):
		return "", ErrEncoding
	case found.name == name, found.name == bracketed:
		return found.value, nil
	case strings.HasPrefix(found.name, name+"["), strings.HasPrefix(found.name, bracketed+"["):
		return "", ErrNotString
	}
	return "", ErrSpelling
}

// mayMean reports whether an application might read the field called name, or the array of which it
// is an element, as the field whose name folds to the given text.
func mayMean(name, folded string) bool {
	name, _, _ = strings.Cut(name, "\x00")
	name = strings.TrimLeft(name, " []")
	for end, tries := 0, strings.Count(folded, "_")+1; tries > 0; tries-- {
		next := strings.IndexByte(name[end:], '[')
		if next < 0 {
			break
		}
		if foldsTo(name[:end+next], folded) {
			return true
		}
		end += next + 1
	}
	return foldsTo(name, folded)
}

// foldsTo reports whether name folds to the given text, in any case. It first compares lengths,
// because a JSON body that is misread as a form is one long name.
func foldsTo(name, folded string) bool {
	return len(name)-strings.Count(name, "]") <= utf8.UTFMax*len(folded) && strings.EqualFold(foldName(name), folded)
}

// foldName gives user.email, user[email] and user_email one spelling, because PHP confuses them.
func foldName(name string) string {
	return strings.Map(func(r rune) rune {
		switch r {
		case '.', ' ', '[':
			return '_'
		case ']':
			return -1
		}
		return r
	}, name)
}

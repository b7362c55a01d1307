package keyparts

import "strings"

// Show formats key for display. It needs no policy, so the parts of a policy's key have no names.
// It returns any other key as it is, including characters that cannot be printed.
//
//	6:tokens3:ann6:gpt-4o      tokens: ann / gpt-4o
//	rls4:shop4:user3:ann       shop: user=ann
//	user:42                    user:42
//
// A value that could be misread is quoted. A hash is cut to # and its beginning, so two keys may look the same.
func Show(key string) string {
	rest, isEnvoy := strings.CutPrefix(key, "rls")
	mark, name, rest, ok := Cut(rest)
	if !ok || mark != ':' && !IsMoney(key) || name == "" {
		return key
	}
	show, between := showValues, " / "
	if isEnvoy {
		show, between = showEntries, " "
	}
	words, ok := show(rest)
	switch {
	case !ok, len(words) == 0 && strings.Trim(name, "0123456789") == "": // 2:42 is rather two numbers than a limit called 42
		return key
	case len(words) == 0:
		return quoteIfNeeded(name) + ": (all callers)"
	}
	return quoteIfNeeded(name) + ": " + strings.Join(words, between)
}

const (
	hashPrefixLen  = 8
	namesakeSuffix = " (namesake)" // a caller whose ID collides with an API key's
)

// showValues formats the parts of a policy key.
func showValues(parts string) (words []string, ok bool) {
	suffix := ""
	for parts != "" {
		mark, text, rest, ok := Cut(parts)
		var word string
		parts = rest
		if mark == MarkNamesake || mark == MarkNamesakeHash {
			suffix = namesakeSuffix
		}
		switch {
		case !ok:
			return nil, false
		case mark == '!' && text == "" && rest != "":
			suffix = namesakeSuffix
			continue
		case mark == ':':
			word = quoteIfNeeded(text)
		case mark == '#' && len(text) > hashPrefixLen:
			word = quoteIfNeeded("#" + text[:hashPrefixLen])
		case mark == MarkID, mark == MarkNamesake:
			word = "(caller " + quoteIfNeeded(text) + ")"
		case (mark == MarkIDHash || mark == MarkNamesakeHash) && len(text) > hashPrefixLen:
			word = "(caller " + quoteIfNeeded("#"+text[:hashPrefixLen]) + ")"
		case mark == '@':
			word = "(address " + quoteIfNeeded(text) + ")"
		case mark == '-' && text == "":
			word = "(missing)"
		default:
			return nil, false
		}
		words, suffix = append(words, word+suffix), ""
	}
	return words, true
}

// showEntries formats the entries of an Envoy descriptor.
func showEntries(parts string) (words []string, ok bool) {
	var unit []string
	if mark, text, rest, ok := Cut(parts); ok && mark == '/' { // the request brought its own limit
		unit, parts = []string{"(per " + quoteIfNeeded(text) + ")"}, rest
	}
	for parts != "" {
		nameMark, name, rest, hasName := Cut(parts)
		mark, value, rest, hasValue := Cut(rest)
		if !hasName || !hasValue || nameMark != ':' || mark != ':' && mark != '*' {
			return nil, false
		}
		word := Join([]Part{{Name: name, Value: value}})
		if mark == '*' {
			word += " (shared)"
		}
		words, parts = append(words, word), rest
	}
	return append(words, unit...), true
}

package bodyfield

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file reads the text-only forms of RFC 7578. It accepts a form unless some parser could find
// another value in it: most parsers are lenient, and each in its own way.

// maxPartHeader bounds the header of a part, in bytes. PHP splits longer lines.
const maxPartHeader = 4096

const (
	alphanumeric  = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	tokenChars    = alphanumeric + "!#$%&'*+-.^_`|~"
	boundaryChars = alphanumeric + "'()+_,-./:=? *" // those of RFC 2046, and the asterisk of many Android apps
	blanks        = " \t"
)

// splitMultipart returns the fields of a multipart form, and its text without the syntax between
// names and values.
func splitMultipart(contentType, content string) (all []field, text string, ok bool) {
	parts, preamble, epilogue, ok := splitParts(contentType, content)
	if !ok {
		return nil, "", false
	}
	texts, needsASCII := []string{preamble}, false
	for _, part := range parts {
		f, ok := parsePart(part)
		if ok && f.name == "_charset_" { // the default charset of all parts (RFC 7578, 4.6)
			var isLegacy bool
			isLegacy, ok = classifyCharset(f.value)
			needsASCII = needsASCII || isLegacy
		}
		if !ok {
			return nil, "", false
		}
		all, texts = append(all, f), append(texts, f.name, f.value)
		if other := lenientName(f.name); other != f.name {
			all = append(all, field{name: other, isAmbiguous: true})
		}
	}
	for i := range all {
		all[i].needsASCII = all[i].needsASCII || needsASCII
	}
	return all, strings.Join(append(texts, epilogue), "\r\n--"), true
}

// splitParts splits content at its delimiters. Each part begins and ends with CRLF.
func splitParts(contentType, content string) (parts []string, preamble, epilogue string, ok bool) {
	boundary, ok := parseBoundary(contentType)
	if !ok {
		return nil, "", "", false
	}
	pieces := strings.Split(content, "--"+boundary) // also within a line, as Django does
	last := len(pieces) - 1
	epilogue, isClosed := strings.CutPrefix(pieces[last], "--")
	if last == 0 || !isClosed {
		return nil, "", "", false
	}
	preamble, pieces[last] = pieces[0], epilogue
	// Django reads parts outside of the delimiters too, and a JSON decoder reads the preamble. Both need a colon.
	ok = !strings.Contains(preamble, ":") && !strings.Contains(epilogue, ":") &&
		(preamble == "" || strings.HasSuffix(preamble, "\r\n")) && (epilogue == "" || strings.HasPrefix(epilogue, "\r\n"))
	return pieces[1:last], preamble, epilogue, ok && !hasOtherDelimiter(pieces, boundary, strings.Contains(contentType, `"`))
}

// parseBoundary returns the boundary of a Content-Type, whose charset Body.readHeader has checked.
func parseBoundary(contentType string) (boundary string, ok bool) {
	_, values, ok := cutParameters(contentType, "boundary", "charset")
	boundary = strings.Trim(values[0], `"`)
	return boundary, ok && consistsOf(boundary, boundaryChars) && !strings.HasSuffix(boundary, " ") &&
		!hidesParameter(boundary, "boundary") && !hidesParameter(boundary, "charset")
}

// hasOtherDelimiter reports whether a piece has a delimiter for a parser that misreads the boundary:
// one that ends it at a comma, space or apostrophe, or keeps its quotes.
func hasOtherDelimiter(pieces []string, boundary string, isQuoted bool) bool {
	if end := strings.IndexAny(boundary, ", '"); end >= 0 {
		boundary = boundary[:end]
	}
	bare, quoted := "--"+boundary, `--"`+boundary
	return slices.ContainsFunc(pieces, func(piece string) bool {
		return strings.Contains(piece, bare) || isQuoted && strings.Contains(piece, quoted)
	})
}

// parsePart parses the text between two delimiters.
func parsePart(part string) (f field, ok bool) {
	part, hasStart := strings.CutPrefix(part, "\r\n")
	part, hasEnd := strings.CutSuffix(part, "\r\n")
	header, value, hasValue := strings.Cut(part, "\r\n\r\n")
	if !hasStart || !hasEnd || !hasValue || len(header) > maxPartHeader {
		return field{}, false
	}
	f.value = value
	seen := make([]string, 0, 4)
	for line := range strings.SplitSeq(header, "\r\n") {
		name, text, _ := strings.Cut(line, ":")
		name = lowerASCII(name)
		if slices.Contains(seen, name) || !f.applyHeader(name, strings.Trim(text, blanks)) {
			return field{}, false
		}
		seen = append(seen, name)
	}
	return f, f.name != ""
}

// applyHeader sets f from a header of its part, and reports whether all parsers then agree on f.
func (f *field) applyHeader(name, text string) (ok bool) {
	switch name {
	case "content-disposition":
		kind, values, ok := cutParameters(text, "name")
		f.name = strings.Trim(values[0], `"`)
		isQuoted := f.name != values[0] // PHP also takes apostrophes for quotes
		return ok && kind == "form-data" && (isQuoted || !strings.Contains(f.name, "'")) && !hidesParameter(f.name, "name")
	case "content-type":
		kind, values, ok := cutParameters(text, "charset")
		subtype, isText := strings.CutPrefix(kind, "text/")
		isLegacy, isKnown := classifyCharset(strings.Trim(values[0], `"`))
		f.needsASCII = f.needsASCII || isLegacy
		return ok && isText && consistsOf(subtype, tokenChars) && isKnown
	case "content-transfer-encoding": // only some parsers decode base64 and quoted-printable
		text = lowerASCII(text)
		f.needsASCII = f.needsASCII || text == "7bit"
		return text == "7bit" || text == "8bit" || text == "binary"
	case "content-length": // some parsers use it instead of the delimiter
		return text == strconv.Itoa(len(f.value))
	}
	return false // RFC 7578, 4.8 forbids other headers
}

// cutParameters splits a header value into its lowercase type and the values of the named
// parameters, with their quotes. ok is false if a parameter is unknown, repeated or malformed.
func cutParameters(text string, names ...string) (kind string, values [2]string, ok bool) {
	kind, rest, _ := strings.Cut(text, ";")
	for rest = strings.TrimLeft(rest, blanks); rest != ""; rest = strings.TrimLeft(rest, blanks) {
		name, after, _ := strings.Cut(rest, "=")
		i := slices.Index(names, lowerASCII(name))
		if i < 0 || values[i] != "" {
			return "", values, false
		}
		if values[i], rest, ok = cutValue(after); !ok {
			return "", values, false
		}
	}
	return lowerASCII(strings.TrimRight(kind, blanks)), values, true
}

// cutValue cuts a token or a quoted string, and the semicolon after it, from text. It rejects
// backslashes, because only some parsers take them for escapes.
func cutValue(text string) (value, rest string, ok bool) {
	if quoted, isQuoted := strings.CutPrefix(text, `"`); isQuoted {
		inner, _, isClosed := strings.Cut(quoted, `"`)
		if !isClosed || strings.ContainsFunc(inner, func(r rune) bool { return r < ' ' || r == '\\' }) {
			return "", "", false
		}
		value = text[:len(inner)+2]
	} else {
		value = strings.TrimSuffix(text, strings.TrimLeft(text, tokenChars))
	}
	between, rest, _ := strings.Cut(text[len(value):], ";")
	return value, rest, value != "" && strings.Trim(between, blanks) == ""
}

// hidesParameter reports whether a quoted value has an encoded word (RFC 2047), which some parsers
// decode, or text that a parser that ignores quotes takes for the named parameter.
func hidesParameter(value, name string) bool {
	last := strings.LastIndexByte(value, '=')
	return last >= 0 && (strings.Contains(value, "=?") || strings.Contains(strings.ToLower(value[:last]), name))
}

// lenientName returns a field's name for a parser that ends it at a semicolon, decodes percent
// escapes, or trims it, as Django does.
func lenientName(name string) string {
	name, _, _ = strings.Cut(name, ";")
	if strings.Contains(name, "%") {
		name = unescapeName(name)
	}
	return strings.TrimSpace(name)
}

// legacyCharset matches the charsets that agree with UTF-8 only on ASCII.
var legacyCharset = regexp.MustCompile(
	`^(us-ascii|iso-8859-\d{1,2}(-i)?|windows-(125\d|874)|koi8-[ru]|ibm866|macintosh|shift_jis|euc-(jp|kr)|gb(k|2312|18030)|big5)$`)

// classifyCharset reports whether ASCII text means the same in a charset as in UTF-8 (ok), and
// whether other text does not (isLegacy).
func classifyCharset(name string) (isLegacy, ok bool) {
	if name = lowerASCII(name); name == "" || name == "utf-8" || name == "utf8" {
		return false, true
	}
	return true, legacyCharset.MatchString(name)
}

// lowerASCII returns text in lowercase, unless it has other characters than ASCII, so that none of
// them becomes a letter of a keyword.
func lowerASCII(text string) string {
	if !isASCII(text) {
		return text
	}
	return strings.ToLower(text)
}

// consistsOf reports whether text is not empty and has only the given characters.
func consistsOf(text, chars string) bool { return text != "" && strings.TrimLeft(text, chars) == "" }

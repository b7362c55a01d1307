package bodyfield

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// This file searches a form that may be malformed or incomplete. It rejects nothing, and would
// rather find a value that no application reads than miss one.

// MayBeForm reports whether an application may read a body with these headers as a form. Rack does
// so without a Content-Type.
func MayBeForm(header map[string][]string) bool {
	return len(header["Content-Type"]) == 0 || hasType(header, typeForm) || hasType(header, "multipart/") ||
		slices.Contains(header["Content-Type"], "")
}

func hasType(header map[string][]string, text string) bool {
	return slices.ContainsFunc(header["Content-Type"], func(line string) bool { return strings.Contains(strings.ToLower(line), text) })
}

// plainMultipart matches a Content-Type whose boundary all parsers find.
var plainMultipart = regexp.MustCompile(`^multipart/form-data; ?(charset=[\w-]+; ?)?boundary="?[\w'()+./:=?-]+"?(; ?charset=[\w-]+)?$`)

// FormValues returns every value that an application might read under name in the beginning of a
// form. isEncoded is set if there may be any other, in an encoding such as UTF-16 or base64.
func FormValues(header map[string][]string, prefix, name string) (values []string, isEncoded bool) {
	contentType := strings.Join(header["Content-Type"], "\n")
	if hasType(header, "multipart/") {
		values, isEncoded = partValues(prefix, name)
	}
	// Rack reads a multipart form without a boundary as a URL-encoded one.
	if hasType(header, typeForm) || !plainMultipart.MatchString(contentType) {
		values = append(values, QueryValues(strings.TrimPrefix(prefix, byteOrderMark), name)...)
	}
	return values, isEncoded || declaresEncoding(contentType)
}

var declaration = regexp.MustCompile(`(?i)(?:charset[*\d]*\s*=|content-transfer-encoding\s*:)[\s"']*([^\s;",]*)`)

// declaresEncoding reports whether header lines name an encoding that may change ASCII text.
func declaresEncoding(lines string) bool {
	return slices.ContainsFunc(declaration.FindAllStringSubmatch(lines, -1), func(match []string) bool {
		name := lowerASCII(strings.TrimRight(match[1], "'"))
		_, keepsASCII := classifyCharset(name)
		return !keepsASCII && !slices.Contains([]string{"7bit", "8bit", "binary"}, name)
	})
}

// QueryValues returns every value in a raw query that an application might read under name.
func QueryValues(query, name string) (values []string) {
	for pair := range strings.SplitSeq(query, "&") {
		if len(pair) < len(name) {
			continue
		}
		for piece := range strings.SplitSeq(pair, ";") {
			if found, value, _ := strings.Cut(piece, "="); mayMeanEscaped(found, name) {
				value, _ = url.QueryUnescape(value) // an invalid one is empty
				values = append(values, value)
			}
		}
	}
	return values
}

// mayMeanEscaped is mayMean for a name as it was sent. Most names cost no allocation.
func mayMeanEscaped(found, name string) bool {
	if len(found) < len(name) {
		return false
	}
	if strings.ContainsAny(found, "%+") {
		found = unescapeName(found)
	}
	return mayMean(found, foldName(name))
}

// partValues returns the first line of each part of a multipart form that may have the given name.
// It ignores delimiters, about which parsers disagree.
func partValues(text, name string) (values []string, isEncoded bool) {
	for unread := text; ; {
		before, after, ok := strings.Cut(unread, "=")
		if !ok {
			return values, isEncoded
		}
		unread = after
		if !endsWithNameParameter(before) || !mayMeanEscaped(parameterValue(after), name) {
			continue
		}
		unread = afterHeader(after)
		headerStart := max(0, strings.LastIndex(text[:len(text)-len(after)], "\r\n\r\n"))
		isEncoded = isEncoded || declaresEncoding(text[headerStart:len(text)-len(unread)])
		text = strings.TrimLeft(unread, " \t\r\n"+byteOrderMark)
		if end := strings.IndexAny(text, "\r\n"); end >= 0 {
			values = append(values, text[:end])
		} else {
			values = append(values, text)
		}
		text = unread
	}
}

// endsWithNameParameter reports whether an equal sign after text begins the value of name or name*.
func endsWithNameParameter(text string) bool {
	const parameter, space = "name", " \t\r\n"
	text = strings.TrimRight(text, space+"*")
	begin := len(text) - len(parameter)
	if begin < 0 || !strings.EqualFold(text[begin:], parameter) {
		return false
	}
	text = strings.TrimRight(text[:begin], space)
	return strings.HasSuffix(text, ";") || strings.HasSuffix(text, ":")
}

// parameterValue returns the value at the start of text, without quotes, backslashes and the charset of RFC 8187.
func parameterValue(text string) string {
	if end := strings.IndexAny(text, ";:\r\n"); end >= 0 {
		text = text[:end]
	}
	text = strings.Trim(strings.ReplaceAll(text, `\`, ""), blanks+`"'`)
	text, _, _ = strings.Cut(text, `"`)
	return text[strings.LastIndexByte(text, '\'')+1:]
}

// afterHeader returns what follows the first empty line of text.
func afterHeader(text string) string {
	for text != "" {
		_, text, _ = strings.Cut(text, "\n")
		if strings.HasPrefix(text, "\r\n") || strings.HasPrefix(text, "\n") {
			break
		}
	}
	return text
}

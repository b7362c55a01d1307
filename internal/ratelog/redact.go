package ratelog

import (
	"regexp"
	"strings"
)

var (
	quotedURL   = regexp.MustCompile(`"(https?://[^"?\\]*)\?(?:[^"\\]|\\.)*"`)
	unquotedURL = regexp.MustCompile(`(https?://[^"?\s]*)\?[^"\s]+`)
	quotedText  = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
)

// badResponse precedes a quoted invalid response in net/http errors.
const badResponse = "transport connection broken: "

// Redact strips URL queries, which may contain keys, and quoted invalid HTTP responses from text.
func Redact(text string) string {
	text = quotedURL.ReplaceAllString(text, `"$1?..."`)
	text = unquotedURL.ReplaceAllString(text, "$1?...")
	if before, response, ok := strings.Cut(text, badResponse); ok {
		text = before + badResponse + quotedText.ReplaceAllString(response, "...")
	}
	return text
}

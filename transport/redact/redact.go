// Package redact removes possible secrets from the errors of libraries, so that logs and spans can contain them.
//
// This package is part of Noria's engine. Applications do not need it.
package redact

import (
	"regexp"
	"strings"
)

var (
	quotedURL   = regexp.MustCompile(`"(https?://[^"?\\]*)\?(?:[^"\\]|\\.)*"`)
	unquotedURL = regexp.MustCompile(`(https?://[^"?\s]*)\?[^"\s]+`)
	quotedText  = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
)

// badAnswer is the text before the quotation of an invalid HTTP answer in an error of net/http.
const badAnswer = "transport connection broken: "

// Error returns the text of an error without the queries of URLs, which may contain keys, and without quotations of
// answers that are not HTTP.
func Error(text string) string {
	text = quotedURL.ReplaceAllString(text, `"$1?..."`)
	text = unquotedURL.ReplaceAllString(text, "$1?...")
	if before, answer, ok := strings.Cut(text, badAnswer); ok {
		text = before + badAnswer + quotedText.ReplaceAllString(answer, "...")
	}
	return text
}

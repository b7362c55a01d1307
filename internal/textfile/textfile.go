// Package textfile reads text files as editors and shells save them.
package textfile

import (
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// UTF8 removes the byte order mark of b, and converts b to UTF-8 if the mark is that of UTF-16.
// Malformed UTF-16 becomes U+FFFD. All other bytes are unchanged, so that the caller's parser can
// reject them.
func UTF8(b []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), b) // neither decoder fails
	return text
}

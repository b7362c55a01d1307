package strict

import (
	"fmt"
	"strings"
	"unicode"
)

// An Error is an error at a position in a file.
type Error struct {
	Line, Column int // from 1; 0 if the error has no position
	Err          error
}

// Error returns the text without the position, because only the caller knows the name of the file.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the error without its position.
func (e *Error) Unwrap() error { return e.Err }

// errorAt returns an error at a position.
func errorAt(line, column int, format string, args ...any) error {
	return &Error{Line: line, Column: column, Err: fmt.Errorf(format, args...)}
}

// Shown returns s for use in an error: shortened, and without parts that may be secret. In a URL, with or without a
// scheme, the secret parts are the user, the password, and everything after the path.
func Shown(s string) string {
	scheme, rest, isURL := strings.Cut(s, "://")
	if isURL {
		scheme += "://"
	} else {
		scheme, rest = "", s
	}
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		rest = "..." + rest[at:]
	} else if host, port, ok := strings.Cut(rest, ":"); isURL && ok && !strings.ContainsAny(host, "[/") && !isPort(port) {
		rest = host + ":..." // the rest may be a password, if the URL was cut at a comma, as in lists
	}
	end := strings.IndexAny(rest, "?#")
	if isURL {
		end = strings.IndexAny(rest, "?#%")
	}
	if end >= 0 && (isURL || end+1 < len(rest) && rest[end+1] != ' ') { // in a condition a blank follows the question mark
		rest = rest[:end+1] + "..."
	}
	return Clip(scheme + rest)
}

// ShownURL is Shown for a value that should be a URL. If the text does not begin with a host, it may be a secret, so
// ShownURL returns only dots.
func ShownURL(s string) string {
	shown := Shown(s)
	host := shown[strings.LastIndexByte(shown, '@')+1:]
	if end := strings.IndexAny(host, "/?#"); end >= 0 {
		host = host[:end]
	}
	if strings.Contains(s, "://") || isHost(host) {
		return shown
	}
	return "..."
}

// isHost reports whether s looks like a host: it has a port, or ends with a domain such as com.
func isHost(s string) bool {
	if host, port, ok := strings.Cut(s, ":"); ok {
		return host != "" && port != "" && isPort(port)
	}
	domain := s[strings.LastIndexByte(s, '.')+1:]
	return s == "localhost" || len(domain) < len(s) && len(domain) > 1 && strings.Trim(domain, "abcdefghijklmnopqrstuvwxyz") == ""
}

// isPort reports whether s begins with a port. s follows a host and a colon.
func isPort(s string) bool {
	port, _, _ := strings.Cut(s, "/")
	return len(port) <= len("65535") && strings.Trim(port, "0123456789") == ""
}

// IsName reports whether s has only letters, digits, _ and -, like the name of a field.
func IsName(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool {
		return r != '_' && r != '-' && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}

// IsWord reports whether s is short and has only letters and _, like the names of fields. Errors may always show such a
// text, because API keys are longer or have digits.
func IsWord(s string) bool {
	return len(s) <= 20 && !strings.ContainsFunc(s, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) })
}

// Clip returns s for use in an error: shortened, and with ... in place of each word that looks like a key.
func Clip(s string) string {
	if len(s) > clipMost {
		s = strings.ToValidUTF8(s[:clipMost], "")
	}
	return Cut(HideKeys(s))
}

// clipMost is the number of bytes of a text that Clip examines. It is more than Clip returns.
const clipMost = 1000

// HideKeys returns s with ... in place of each word that looks like a key.
func HideKeys(s string) string {
	separates := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-+=~", r)
	}
	for _, word := range strings.FieldsFunc(s, separates) {
		if looksLikeKey(word) {
			s = strings.ReplaceAll(s, word, "...")
		}
	}
	return s
}

// looksLikeKey reports whether word begins like a key of a well-known service, or is long and alternates often between
// letters and digits.
func looksLikeKey(word string) bool {
	if len(word) < 12 {
		return false
	}
	for _, begin := range []string{"sk-", "sk_", "pk_", "rk_", "ghp_", "xox", "eyJ", "AKIA", "AIza"} {
		if strings.HasPrefix(word, begin) {
			return true
		}
	}
	isDigit := func(c byte) bool { return c >= '0' && c <= '9' }
	isLetter := func(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }
	changes := 0
	for i := 1; i < len(word); i++ {
		if a, b := word[i-1], word[i]; isDigit(a) && isLetter(b) || isLetter(a) && isDigit(b) {
			changes++
		}
	}
	return len(word) >= 16 && changes >= 4
}

// Cut shortens s for use in an error. s must not be secret.
func Cut(s string) string {
	const most = 80
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}

// quoteShown returns Shown(s) in quotes.
func quoteShown(s string) string { return fmt.Sprintf("%q", Shown(s)) }

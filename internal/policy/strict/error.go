package strict

import (
	"fmt"
	"strings"
	"unicode"
)

// An Error is an error at a position in a file.
type Error struct {
	Line, Column int // 1-based; 0 if unknown
	Err          error
}

// Error omits the position, because only the caller knows the file name.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the error without its position.
func (e *Error) Unwrap() error { return e.Err }

func errorAt(line, column int, format string, args ...any) error {
	return &Error{Line: line, Column: column, Err: fmt.Errorf(format, args...)}
}

// Shown truncates and redacts s for an error message. URLs, with or without a scheme, lose their
// userinfo and everything after the path.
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
		rest = host + ":..." // may be a password in a URL that was split at a comma
	}
	end := strings.IndexAny(rest, "?#")
	if isURL {
		end = strings.IndexAny(rest, "?#%")
	}
	if end >= 0 && (isURL || end+1 < len(rest) && rest[end+1] != ' ') { // in a condition, a space follows the question mark
		rest = rest[:end+1] + "..."
	}
	return Clip(scheme + rest)
}

// ShownURL is Shown for an expected URL. Text without a host may be a secret, and becomes "...".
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

// isHost reports whether s has a port or a top-level domain.
func isHost(s string) bool {
	if host, port, ok := strings.Cut(s, ":"); ok {
		return host != "" && port != "" && isPort(port)
	}
	domain := s[strings.LastIndexByte(s, '.')+1:]
	return s == "localhost" || len(domain) < len(s) && len(domain) > 1 && strings.Trim(domain, "abcdefghijklmnopqrstuvwxyz") == ""
}

// isPort reports whether s starts with a port.
func isPort(s string) bool {
	port, _, _ := strings.Cut(s, "/")
	return len(port) <= len("65535") && strings.Trim(port, "0123456789") == ""
}

// IsName reports whether s has only letters, digits, _ and -.
func IsName(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool {
		return r != '_' && r != '-' && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}

// IsWord reports whether s is short and has only letters and _. It is then safe to show, because
// API keys are longer or have digits.
func IsWord(s string) bool {
	return len(s) <= 20 && !strings.ContainsFunc(s, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) })
}

// Clip truncates s for an error message and redacts likely API keys.
func Clip(s string) string {
	if len(s) > maxClipInput {
		s = strings.ToValidUTF8(s[:maxClipInput], "")
	}
	return Cut(HideKeys(s))
}

// maxClipInput is how many bytes Clip scans, which is more than it returns.
const maxClipInput = 1000

// HideKeys replaces likely API keys in s with "...".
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

// looksLikeKey detects well-known key prefixes and long mixes of letters and digits.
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

func quoteShown(s string) string { return fmt.Sprintf("%q", Shown(s)) }

package middleware

import (
	"log/slog"
	"net/http"
	"regexp"
)

// ByHeader is ByHeaderOr(name, ByIP()).
//
// Deprecated: It stores the header's value in state files, and shows it in the console. Use ByHashedHeader, which starts new buckets.
func ByHeader(name string) KeyFunc { return ByHeaderOr(name, ByIP()) }

// ByHeaderOr returns a KeyFunc whose key is the first value of a header. Requests without one get the key of fallback after a
// newline, which no header can contain. It panics as ByHashedHeader does, and warns in slog.Default() if the header looks secret.
//
// Deprecated: It stores the header's value in state files, and shows it in the console. Use ByHashedHeader, which starts new buckets.
func ByHeaderOr(name string, fallback KeyFunc) KeyFunc {
	valueOf := headerReader(name, fallback)
	if regexp.MustCompile(`(?i)auth|cookie|credential|jwt|key|pass|secret|session|token`).MatchString(name) {
		slog.Default().Warn("a header that looks secret is stored in state files and shown in the console: use middleware.ByHashedHeader", "header", name)
	}
	return func(r *http.Request) (string, error) {
		if value := valueOf(r); value != "" {
			return value, nil
		}
		key, err := fallback(r)
		return "\n" + key, err
	}
}

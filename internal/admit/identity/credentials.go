package identity

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// These errors are shown to the client.
var (
	errUnknownKey    = fmt.Errorf("%w: unknown API key", ErrCredentials)
	errExpiredKey    = fmt.Errorf("%w: the API key has expired", ErrCredentials)
	errRotatedKey    = fmt.Errorf("%w: the API key has expired and was replaced by a new key", ErrCredentials)
	errRevokedKey    = fmt.Errorf("%w: the API key was revoked", ErrCredentials)
	errDuplicate     = fmt.Errorf("%w: credentials were sent more than once", ErrCredentials)
	errEmpty         = fmt.Errorf("%w: the credentials are empty", ErrCredentials)
	errTooLong       = fmt.Errorf("%w: the credentials exceed %d bytes", ErrCredentials, maxSecret)
	errScheme        = fmt.Errorf("%w: the Authorization header must be Bearer followed by an API key or token", ErrCredentials)
	errProxyIdentity = fmt.Errorf("%w: the proxy sent an invalid identity", ErrCredentials)
)

// Challenge returns the WWW-Authenticate value for an error from Caller or Require. It offers Basic
// only to git, which sends no password otherwise. A browser would prompt for one.
func Challenge(err error) string {
	if errors.As(err, new(gitError)) {
		return `Basic realm="noria", ` + bearerChallenge(err) // one line, because nginx's auth_request copies only one
	}
	return bearerChallenge(err)
}

// A gitError marks the error of a request from git.
type gitError struct{ error }

// Unwrap returns the marked error.
func (e gitError) Unwrap() error { return e.error }

func isGit(r *http.Request) bool {
	agent := r.Header["User-Agent"]
	return len(agent) > 0 && strings.HasPrefix(agent[0], "git/")
}

func bearerChallenge(err error) string {
	const realm = `Bearer realm="noria"`
	reason := strings.TrimPrefix(err.Error(), ErrCredentials.Error()+": ")
	unfit := func(r rune) bool { return r == '"' || r == '\\' || r < ' ' || r > '~' }
	var none *missingError
	if !errors.Is(err, ErrCredentials) || errors.As(err, &none) || strings.ContainsFunc(reason, unfit) {
		return realm // RFC 6750, section 3.1: no error without credentials
	}
	return realm + `, error="invalid_token", error_description="` + reason + `"`
}

// A missingError reports absent credentials.
type missingError struct{ want string }

// Error implements error.
func (e *missingError) Error() string { return "no credentials were sent; expected " + e.want }

// Unwrap returns ErrCredentials.
func (*missingError) Unwrap() error { return ErrCredentials }

// newMissingError lists the accepted ways to authenticate.
func newMissingError(sources []source, header *policy.TrustedHeader) error {
	var keys, tokens []string
	for _, s := range sources {
		before := s.header + ": "
		if s.parameter != "" {
			before = "?" + s.parameter + "="
		} else if s.bearer {
			before += "Bearer "
		}
		if s.keys {
			keys = append(keys, before+"KEY")
		}
		if s.tokens {
			tokens = append(tokens, before+"TOKEN")
		}
	}
	var ways []string
	if len(keys) > 0 {
		ways = append(ways, "an API key as "+joinOr(keys))
	}
	if len(tokens) > 0 {
		ways = append(ways, "a JSON web token as "+joinOr(tokens))
	}
	if len(ways) == 0 && header != nil {
		return &missingError{"the proxy to identify the caller in " + header.ID}
	}
	return &missingError{strings.Join(ways, ", or ")}
}

// joinOr formats a nonempty list as "A, B or C".
func joinOr(all []string) string {
	last := len(all) - 1
	if last == 0 {
		return all[0]
	}
	return strings.Join(all[:last], ", ") + " or " + all[last]
}

// Package bearer authenticates callers by bearer tokens.
//
// This package is for building servers. Applications use transport/noria.
package bearer

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/transport/watch"
)

// ErrConfig is wrapped by errors about a file of tokens.
var ErrConfig = errors.New("invalid token file")

// Tokens are the tokens of a file, in its last valid version. New returns them. They are safe for concurrent use.
type Tokens struct {
	logger  *slog.Logger
	files   *watch.Files
	current atomic.Pointer[list]
}

// A list is one version of the file.
type list struct {
	tokens   []Token
	replaced chan struct{} // closed when a newer list is in use
}

// New reads the tokens of the file at path; see Parse. Errors wrap ErrConfig and contain no token. If logger is nil,
// nothing is logged.
func New(path string, logger *slog.Logger) (*Tokens, error) {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	t := &Tokens{logger: logger}
	t.files = watch.New(MaxFile, func(contents [][]byte) error {
		all, err := Parse(contents[0])
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if old := t.current.Swap(&list{all, make(chan struct{})}); old != nil {
			close(old.replaced)
		}
		return nil
	}, path)
	if err := t.files.Read(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return t, nil
}

// Run reads the file again when it changes, until ctx ends. If the changed file is not valid, it logs that, and the
// tokens stay as they were. It returns nil.
func (t *Tokens) Run(ctx context.Context) error {
	return t.files.Run(ctx, func(err error) {
		if err != nil {
			t.logger.Error("token reload failed; keeping the previous tokens", "err", err)
			return
		}
		t.logger.Info("tokens reloaded")
	})
}

// Name returns the name of a token that a caller has sent, and reports whether t contains that token. It takes the same time
// for every unknown token. A nil t has no tokens. A token for reading only counts as unknown.
func (t *Tokens) Name(shown string) (name string, ok bool) {
	if found := t.find(shown); found != nil && !found.ReadOnly {
		return found.Name, true
	}
	return "", false
}

// find returns the line of a token that a caller has sent, or nil.
func (t *Tokens) find(shown string) (found *Token) {
	if t == nil || len(shown) < MinToken || len(shown) > MaxToken {
		return nil
	}
	sum, all := sha256.Sum256([]byte(shown)), t.current.Load().tokens
	for i := range all {
		if subtle.ConstantTimeCompare(all[i].Sum[:], sum[:]) == 1 {
			found = &all[i]
		}
	}
	return found
}

// replaced returns a channel that is closed when t loads a new version of the file. It returns nil if t is nil.
func (t *Tokens) replaced() <-chan struct{} {
	if t == nil {
		return nil
	}
	return t.current.Load().replaced
}

// Header is an alternative to Authorization for tokens. It is for requests whose Authorization belongs to somebody
// else, such as sub-requests on behalf of a client. In gRPC it is the metadata x-noria-token. If it is set,
// Authorization is ignored.
const Header = "X-Noria-Token"

// fromAuthorization returns the token in the value of an Authorization header with the scheme Bearer, in upper or
// lower case.
func fromAuthorization(value string) string {
	scheme, token, ok := strings.Cut(value, " ")
	if !ok || !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

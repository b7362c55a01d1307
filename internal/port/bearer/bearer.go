// Package bearer authenticates callers by bearer tokens.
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

	"github.com/noriahq/noria/internal/watch"
)

// ErrConfig is wrapped by token file errors.
var ErrConfig = errors.New("invalid token file")

// Tokens is the last valid version of a token file. Create it with New. It is safe for concurrent use.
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

// New reads the token file at path; see Parse. Errors wrap ErrConfig and contain no token. logger may be nil.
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

// Run reloads the file when it changes, until ctx ends, and returns nil. Invalid versions are
// logged and ignored.
func (t *Tokens) Run(ctx context.Context) error {
	return t.files.Run(ctx, func(err error) {
		if err != nil {
			t.logger.Error("token reload failed; keeping the previous tokens", "err", err)
			return
		}
		t.logger.Info("tokens reloaded")
	})
}

// Name looks up the name of a token, in constant time for unknown tokens. Read-only tokens count as
// unknown. A nil t has no tokens.
func (t *Tokens) Name(presented string) (name string, ok bool) {
	if found := t.find(presented); found != nil && !found.ReadOnly {
		return found.Name, true
	}
	return "", false
}

func (t *Tokens) find(presented string) (found *Token) {
	if t == nil || len(presented) < MinToken || len(presented) > MaxToken {
		return nil
	}
	sum, all := sha256.Sum256([]byte(presented)), t.current.Load().tokens
	for i := range all {
		if subtle.ConstantTimeCompare(all[i].Sum[:], sum[:]) == 1 {
			found = &all[i]
		}
	}
	return found
}

// replaced returns a channel that is closed on the next reload, or nil if t is nil.
func (t *Tokens) replaced() <-chan struct{} {
	if t == nil {
		return nil
	}
	return t.current.Load().replaced
}

// Header carries a token when Authorization belongs to someone else, as in sub-requests, and takes
// precedence. In gRPC it is the metadata x-noria-token.
const Header = "X-Noria-Token"

func fromAuthorization(value string) string {
	scheme, token, ok := strings.Cut(value, " ")
	if !ok || !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/transport/watch"
)

// maxUpstreamKey is the maximum size of a file with a key for upstreams, in bytes. The key may be a long token.
const maxUpstreamKey = 64 << 10

// An upstreamKey is the current key for the upstreams of one or more routes.
type upstreamKey struct {
	text atomic.Pointer[string]
	file *watch.Files // nil if the key comes from a variable
}

// openKey returns the key that from describes, or nil if from is nil. Routes with the same file share one key. No error
// shows the key.
func (r *rules) openKey(from *policy.UpstreamKey) (*upstreamKey, error) {
	if from == nil {
		return nil, nil //nolint:nilnil // no key is not an error
	}
	if k := r.keyFiles[from.File]; k != nil {
		return k, nil
	}
	k := &upstreamKey{}
	if from.File == "" {
		if from.Value() == "" {
			return nil, fmt.Errorf("environment variable %s is unset or empty; set it to the key", strict.Clip(from.Env))
		}
		return k, k.use("environment variable "+strict.Clip(from.Env), from.Value())
	}
	k.file = watch.New(maxUpstreamKey, func(contents [][]byte) error { return k.use(from.File, string(contents[0])) }, from.File)
	r.keyFiles[from.File] = k
	return k, k.file.Read()
}

// notBareKey matches a line of a .env file, a key in quotes, and a variable that nobody has replaced.
var notBareKey = regexp.MustCompile(`^(export )?[A-Z]+_[A-Z0-9_]+=[^=]|^["']|\$[{(]`)

// use replaces the key by text, without the white space around it. Errors name the source.
func (k *upstreamKey) use(source, text string) error {
	switch text = strings.TrimSpace(text); {
	case text == "":
		return fmt.Errorf("%s is empty; it must contain the key", source)
	case strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }):
		return fmt.Errorf("%s has multiple lines, or a character that is not printable ASCII; it must contain only the key", source)
	case notBareKey.MatchString(text):
		return fmt.Errorf("%s has quotes or a variable name; it must contain only the key", source)
	}
	k.text.Store(&text)
	return nil
}

// run reads the file, which is at path, again whenever it changes, until ctx ends.
func (k *upstreamKey) run(ctx context.Context, path string, logger *slog.Logger) {
	logger = logger.With("file", "upstream key", "path", path)
	_ = k.file.Run(ctx, func(err error) { // it returns nil
		if err != nil {
			logger.Error("file reload failed; keeping the previous version", "err", err)
			return
		}
		logger.Info("file reloaded")
	})
}

// setIn sets the header called name to the key. Authorization gets the scheme Bearer unless the key has a scheme.
func (k *upstreamKey) setIn(h http.Header, name string) {
	text := *k.text.Load()
	if name == "Authorization" && !strings.Contains(text, " ") {
		text = "Bearer " + text
	}
	h[name] = []string{text}
}

package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/watch"
)

// maxUpstreamKey limits a key file in bytes, allowing for long tokens.
const maxUpstreamKey = 64 << 10

// An upstreamKey is a reloadable upstream credential.
type upstreamKey struct {
	text atomic.Pointer[string]
	file *watch.Files // nil for an environment variable
}

func (r *rules) openKeys(s *backend) (err error) {
	if s.key, err = r.openKey(s.route.UpstreamKey); err != nil {
		return fmt.Errorf("upstream_key: %w", err)
	}
	for _, u := range s.upstreams.Pool().Servers() {
		if s.ownKeys[u.Name], err = r.openKey(u.Key); err != nil {
			return fmt.Errorf("key of upstream %s: %w", u.Name, err)
		}
	}
	return nil
}

// setRouteHeaders adds the route's headers and key to those of an upstream request.
func (s *backend) setRouteHeaders(h http.Header) {
	for name, value := range s.route.Headers {
		h[name] = []string{value}
	}
	if s.key != nil {
		s.key.setIn(h, s.route.UpstreamKey.Header)
	}
}

// setOwnHeaders sets the upstream's own key and headers in r. It copies r's headers, so that a retry
// cannot carry them to another upstream.
func (s *backend) setOwnHeaders(r *http.Request, to *upstream.Server) {
	if to.Key == nil && len(to.Headers) == 0 {
		return
	}
	x := exchangeOf(r) // nil for a health check
	if x != nil && x.isPreflight {
		return // nobody was authenticated, and r has no credentials
	}
	r.Header = r.Header.Clone()
	if to.Key != nil {
		s.setOwnKey(r, to)
	} else if slices.ContainsFunc(policy.KeyHeaders(), func(name string) bool { return to.Headers[name] != "" }) {
		s.dropClientKeys(r.Header)
	}
	for name, value := range to.Headers {
		r.Header[name] = []string{value}
	}
	if x != nil && x.shared.Forwarding.Uncompressed {
		r.Header.Set("Accept-Encoding", "identity") // the gateway must read the response
	}
}

// dropClientKeys hides the caller's credential from an LLM provider, and keeps the route's.
func (s *backend) dropClientKeys(h http.Header) {
	if s.route.Kind != policy.OpenAI && s.route.Kind != policy.Anthropic {
		return
	}
	for _, name := range policy.KeyHeaders() {
		h.Del(name)
	}
	s.setRouteHeaders(h)
}

// setOwnKey replaces the route's credential in r with the upstream's own.
func (s *backend) setOwnKey(r *http.Request, to *upstream.Server) {
	for _, name := range policy.KeyHeaders() {
		if s.route.Kind == policy.OpenAI || s.route.Kind == policy.Anthropic || s.route.Headers[name] != "" {
			r.Header.Del(name)
		}
	}
	if s.route.UpstreamKey != nil {
		r.Header.Del(s.route.UpstreamKey.Header)
	}
	s.ownKeys[to.Name].setIn(r.Header, to.Key.Header)
}

// openKey returns nil if from is nil. Routes with the same file share a key. Errors never contain the key.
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

// notBareKey matches .env lines, quoted keys and unexpanded variables.
var notBareKey = regexp.MustCompile(`^(export )?[A-Z]+_[A-Z0-9_]+=[^=]|^["']|\$[{(]`)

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

// run reloads the file on change until ctx ends.
func (k *upstreamKey) run(ctx context.Context, path string, logger *slog.Logger) {
	logger = logger.With("file", "upstream key", "path", path)
	_ = k.file.Run(ctx, func(err error) { // always nil
		if err != nil {
			logger.Error("file reload failed; keeping the previous version", "err", err)
			return
		}
		logger.Info("file reloaded")
	})
}

func (k *upstreamKey) setIn(h http.Header, name string) {
	text := *k.text.Load()
	if name == "Authorization" && !strings.Contains(text, " ") {
		text = "Bearer " + text
	}
	h[name] = []string{text}
}

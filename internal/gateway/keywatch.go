package gateway

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

const (
	keyRecheckInterval = 2 * time.Second

	// lastMessageWait is how long a gRPC call with an invalid key may take to finish its current
	// response message. A client ignores the status after a truncated one.
	lastMessageWait = time.Second
)

// A keyWatch ends an upgraded connection or a gRPC call when its API key becomes invalid.
type keyWatch struct {
	gateway *Gateway
	route   string
	digest  [sha256.Size]byte
}

// newKeyWatch returns nil unless r is an upgrade or a gRPC call, with a valid API key.
func newKeyWatch(g *Gateway, callers *identity.Finder, route string, r *http.Request) *keyWatch {
	if len(r.Header["Upgrade"]) == 0 && !problem.IsNativeGRPC(r) {
		return nil
	}
	if digest, ok := callers.KeyDigest(r); ok {
		return &keyWatch{gateway: g, route: route, digest: digest}
	}
	return nil
}

// recheck checks the key against the current policy until ctx ends or it calls onInvalid. It does
// not block, and returns the timer of the first check.
func (k *keyWatch) recheck(ctx context.Context, onInvalid func(error)) *time.Timer {
	return time.AfterFunc(keyRecheckInterval, func() {
		switch err := k.gateway.rules.Load().Callers.RecheckKey(k.digest); {
		case ctx.Err() != nil:
		case err == nil:
			k.recheck(ctx, onInvalid)
		default:
			onInvalid(err)
		}
	})
}

// watch closes an upgraded connection if the key becomes invalid before ctx ends. It does not block.
func (k *keyWatch) watch(ctx context.Context, upstream io.Closer) {
	k.recheck(ctx, func(err error) {
		k.gateway.config.Logger.Info("upgraded connection closed because its API key is invalid", "route", k.route, "err", err)
		_ = upstream.Close() // the proxy then closes the client's connection
	})
}

// roundTripWatched sends r through x's plugin.Call. If r is a gRPC call whose key becomes invalid, the
// response ends with UNAUTHENTICATED or, if there is none yet, the error is a *keyError.
func (x *exchange) roundTripWatched(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	k := x.keyWatch
	if k == nil || x.backend.route.Kind != policy.HTTP || !problem.IsNativeGRPC(r) { // other kinds meter whole responses
		return x.call.RoundTrip(next, r)
	}
	ctx, cancel := context.WithCancel(r.Context()) // ends with the client's request at the latest
	s := new(watchedStream)
	s.firstCheck = k.recheck(ctx, func(err error) {
		k.gateway.config.Logger.Info("gRPC call ended because its API key is invalid", "route", k.route, "err", err)
		s.invalid.Store(&keyError{err})
		time.AfterFunc(lastMessageWait, cancel)
	})
	res, err := x.call.RoundTrip(next, r.WithContext(ctx))
	switch invalid := s.invalid.Load(); {
	case err != nil && invalid != nil:
		return nil, invalid
	case err != nil, res.StatusCode == http.StatusSwitchingProtocols: // onUpgrade watches the connection
		s.firstCheck.Stop()
	default:
		s.ReadCloser, s.response, res.Body = res.Body, res, s
		// HTTP/2 does not notice the end of ctx while it waits for the client's next message.
		s.stopClosing = context.AfterFunc(ctx, func() { _ = s.ReadCloser.Close() })
	}
	return res, err
}

// A keyError is why the key of an open gRPC call has become invalid.
type keyError struct{ error }

func (e *keyError) problem() *problem.Problem { return problem.Unauthorized(e.Error()) }

// A watchedStream is the response body of a gRPC call. It ends between two messages once its key is invalid.
type watchedStream struct {
	io.ReadCloser
	response    *http.Response
	messages    body.GRPCMessages
	invalid     atomic.Pointer[keyError]
	firstCheck  *time.Timer
	stopClosing func() bool
}

// Read implements io.Reader.
func (s *watchedStream) Read(p []byte) (int, error) {
	n, err := s.ReadCloser.Read(p)
	boundary, invalid := s.messages.Advance(p[:n]), s.invalid.Load()
	if invalid == nil || errors.Is(err, io.EOF) || err == nil && boundary < 0 {
		return n, err
	}
	s.response.Trailer = http.Header{}
	problem.SetGRPCStatus(s.response.Trailer, invalid.problem())
	return max(boundary, 0), io.EOF
}

// Close implements io.Closer.
func (s *watchedStream) Close() error {
	s.firstCheck.Stop() // most calls end long before it
	s.stopClosing()
	return s.ReadCloser.Close()
}

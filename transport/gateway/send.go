package gateway

import (
	"io"
	"math"
	"net/http"

	"github.com/noriahq/noria/transport/gateway/internal/upstream"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// RoundTrip implements http.RoundTripper. It sends r to the pool of s.
func (s *site) RoundTrip(r *http.Request) (*http.Response, error) {
	x := exchangeOf(r)
	_, speaks := s.speaksLLM()
	return s.pool.Send(r, &x.upstream, &upstream.Options{
		IsModelCall: speaks && x.call.Endpoint != llm.Other, Creates: x.call.Endpoint == llm.Unknown || x.call.Background,
		HasLeft: x.link.hasLeft, Buffer: x.bufferBody, Amendments: []upstream.Amendment{x.withOtherMaximum, x.withoutOptions},
	})
}

// bufferBody implements upstream.Options.Buffer.
func (x *exchange) bufferBody(r *http.Request) (func() (io.ReadCloser, error), error) {
	x.payload.free() // left over from an earlier attempt, if the transport of Config.Wrap retries
	whole := x.newPayload()
	if x.payload = whole; !whole.resize(r.ContentLength + 1) { // one more byte to read the end
		return nil, nil
	}
	_, err := whole.fill(r.Body, r.ContentLength, math.MaxInt64)
	return func() (io.ReadCloser, error) { return whole.openReader(false) }, err
}

// withoutOptions returns r without the stream_options that the gateway added. Some upstreams refuse them.
func (x *exchange) withoutOptions(r *http.Request, _ *http.Response) (_ *http.Request, onAccepted func()) {
	if !x.addedOptions {
		return nil, nil
	}
	r = r.Clone(r.Context())
	x.payload.edit = llm.Edit{Skip: x.payload.edit.Skip}
	x.payload.setBody(r, x.bound.maximum == 0)
	x.addedOptions, x.call.IncludeUsage = false, true // the client did not ask for usage, but no event is removed from this answer
	return r, func() { x.site.refusesOptions.Store(true) }
}

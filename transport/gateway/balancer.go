package gateway

import (
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/transport/gateway/llm"
)

// A balancer sends each request to an upstream of its site. If that upstream cannot be reached or refuses the request,
// it tries another one, provided that repeating the request does no harm.
type balancer struct{ site *site }

// RoundTrip implements http.RoundTripper.
func (b *balancer) RoundTrip(r *http.Request) (*http.Response, error) {
	x, p := exchangeOf(r), b.site.pool
	again, err := b.site.newRepeater(x, r)
	if err != nil {
		return nil, err
	}
	var (
		tried = x.avoid      // bit i is set if upstream i was tried
		kept  upstreamAnswer // the last answer, kept in case no other upstream gives a better one
	)
	body := &keptBody{ReadCloser: r.Body}
	defer body.endAttempts()
	for left := b.site.route.Retries; ; left-- {
		at := p.pickUpstream(tried)
		tried |= 1 << at
		x.sendTo(p.all[at])
		res, err := b.attempt(r, x.upstream, &again, body)
		if err == nil && x.bound.maximum > 0 && isRejection(res) {
			if other := x.withOtherMaximum(r, res); other != nil {
				_ = res.Body.Close()
				r, again.body = other, other.GetBody
				if res, err = b.attempt(r, x.upstream, &again, body); err == nil && res.StatusCode < 300 {
					b.site.wantsNewerMaximum.Store(x.bound.isNewer)
				}
			}
		}
		if err == nil && x.addedOptions && isRejection(res) {
			_ = res.Body.Close()
			r = x.withoutOptions(r)
			again.body = r.GetBody
			if res, err = b.attempt(r, x.upstream, &again, body); err == nil && res.StatusCode < 300 {
				b.site.refusesOptions.Store(true)
			}
		}
		more := left > 0 && r.Context().Err() == nil && !x.link.hasLeft()
		switch {
		case err == nil:
			kept.discard()
			if !more || !again.afterStatus(res.StatusCode) || !p.hasOthers(tried, time.Now()) {
				return res, nil
			}
			kept = upstreamAnswer{res: res, from: x.upstream}
		case more && again.afterError(err) && (kept.res == nil || p.hasOthers(tried, time.Now())):
		case kept.res != nil && r.Context().Err() == nil:
			kept.from.running.Add(1)
			x.sendTo(kept.from)
			return kept.res, nil
		default:
			kept.discard()
			return nil, err
		}
	}
}

// isRejection reports whether the upstream has found the body of the request invalid.
func isRejection(res *http.Response) bool {
	return res.StatusCode == http.StatusBadRequest || res.StatusCode == http.StatusUnprocessableEntity
}

// attempt sends r to a single upstream.
func (b *balancer) attempt(r *http.Request, to *upstream, again *repeater, body *keptBody) (*http.Response, error) {
	out := b.site.requestFor(r, to.url)
	if again.body != nil {
		whole, err := again.body()
		if err != nil {
			return nil, err
		}
		out.Body, out.GetBody = whole, again.body
	} else if r.Body != nil && r.Body != http.NoBody {
		out.Body = body
	}
	res, err := b.site.pool.transport.RoundTrip(out)
	if err == nil {
		to.pauseIfAsked(res, again.model)
	}
	return res, err
}

// sendTo records the new upstream of x, and decrements the previous upstream's count of running requests. The caller has
// already incremented that of the new one.
func (x *exchange) sendTo(to *upstream) {
	if x.upstream != nil {
		x.upstream.running.Add(-1)
	}
	x.upstream = to
}

// An upstreamAnswer is an upstream's answer that is not forwarded yet.
type upstreamAnswer struct {
	res  *http.Response // nil if there is none
	from *upstream
}

// discard discards a.
func (a *upstreamAnswer) discard() {
	if a.res != nil {
		_ = a.res.Body.Close() // the answer is not used, so an error does not matter
	}
	a.res = nil
}

// A keptBody is the body of a request that may be sent again. It delays Close until the last attempt. The gateway sends the
// body again only if the previous attempt could not connect, and therefore read none of it.
type keptBody struct {
	io.ReadCloser
	closed, over atomic.Bool
}

// Close implements io.Closer.
func (k *keptBody) Close() error {
	k.closed.Store(true)
	if k.over.Load() {
		return k.ReadCloser.Close()
	}
	return nil
}

// endAttempts closes the body if Close was called. The caller makes no further attempt.
func (k *keptBody) endAttempts() {
	k.over.Store(true)
	if k.closed.Load() && k.ReadCloser != nil {
		_ = k.ReadCloser.Close() // the body comes from the client or from memory, so an error does not matter
	}
}

// withoutOptions returns r without the stream_options that the gateway added. Some upstreams refuse them.
func (x *exchange) withoutOptions(r *http.Request) *http.Request {
	r = r.Clone(r.Context())
	x.payload.edit = llm.Edit{Skip: x.payload.edit.Skip}
	x.payload.setBody(r, x.bound.maximum == 0)
	x.addedOptions, x.call.IncludeUsage = false, true // the client did not ask for usage, but no event is removed from this answer
	return r
}

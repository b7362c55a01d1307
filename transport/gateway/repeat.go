package gateway

import (
	"crypto/tls"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/noriahq/noria/transport/gateway/llm"
)

// statusOverloaded is the status of Anthropic's and some other servers while they are overloaded.
const statusOverloaded = 529

// A repeater decides whether a request may be sent again.
type repeater struct {
	body     func() (io.ReadCloser, error) // returns the whole body each time; nil if there is no body, or if it can be read only once
	once     bool                          // there is a body, and it can be read only once
	harmless bool                          // repeating the request has no further effect
	model    bool                          // the request is a call to a language model
}

// maxRepeated is the maximum size, in bytes, of a body that is read in advance so that it can be sent to another
// upstream.
const maxRepeated = 64 << 10

// newRepeater returns the repeater for r. It may read the body, and returns an error if that fails.
func (s *site) newRepeater(x *exchange, r *http.Request) (repeater, error) {
	_, speaks := s.speaksLLM()
	p := repeater{model: speaks && x.call.Endpoint != llm.Other}
	creates := x.call.Endpoint == llm.Unknown || x.call.Background // batches, videos, threads and the like would be created twice
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		p.harmless = r.Header.Get("Upgrade") == ""
	default:
		p.harmless = p.model && !creates || r.Header.Get("Idempotency-Key") != "" || r.Header.Get("X-Idempotency-Key") != ""
	}
	switch {
	case r.Body == nil || r.Body == http.NoBody:
	case r.GetBody != nil:
		p.body = r.GetBody
	case r.ContentLength > 0 && r.ContentLength <= maxRepeated && s.route.Retries > 0 && len(s.pool.all) > 1:
		x.payload.free() // left over from an earlier attempt, if the transport of Config.Wrap retries
		x.payload = x.newPayload()
		if !x.payload.resize(r.ContentLength + 1) { // one more byte to read the end
			p.once = true
			break
		}
		if _, err := x.payload.fill(r.Body, r.ContentLength, math.MaxInt64); err != nil {
			return p, err
		}
		whole := x.payload
		p.body = func() (io.ReadCloser, error) { return whole.openReader(false) }
	default:
		p.once = true
	}
	return p, nil
}

// afterError reports whether the request may be sent again after the upstream failed with err.
func (p repeater) afterError(err error) bool {
	var (
		op          *net.OpError
		certificate *tls.CertificateVerificationError
		wait        net.Error
	)
	switch {
	case errors.As(err, &op) && op.Op == "dial", errors.As(err, &certificate):
		return true // the request did not arrive, and the body was not read
	case errors.As(err, &wait) && wait.Timeout() && p.model:
		return false // the upstream may still be working on it
	}
	return p.harmless && !p.once
}

// afterStatus reports whether the request may be sent to another upstream after an answer with status. A server that answers
// with 429, 503 or 529 has not executed the request. A server that answers with 500 or 502 may have executed it.
func (p repeater) afterStatus(status int) bool {
	switch status {
	case http.StatusTooManyRequests, http.StatusServiceUnavailable, statusOverloaded:
		return !p.once
	case http.StatusInternalServerError, http.StatusBadGateway:
		return !p.once && p.harmless
	}
	return false
}

// pauseIfAsked makes the pool prefer other upstreams to u for the time in the Retry-After of res. A 429 counts only for
// calls to language models, whose providers limit the key that all callers share. Other services limit each caller.
func (u *upstream) pauseIfAsked(res *http.Response, model bool) {
	status := res.StatusCode
	if status != http.StatusServiceUnavailable && status != statusOverloaded && (status != http.StatusTooManyRequests || !model) {
		return
	}
	now := time.Now()
	if wait := min(waitOf(res.Header.Get("Retry-After"), now), maxRest); wait > 0 {
		u.pausedUntil.Store(now.Add(wait).UnixNano())
	}
}

// waitOf returns the wait in text, the value of a Retry-After, or 0 if it is not valid.
func waitOf(text string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return at.Sub(now)
	}
	return 0
}

// hasOthers reports whether p has an untried upstream that is healthy and has not asked for a pause.
func (p *pool) hasOthers(tried uint64, now time.Time) bool {
	for i, u := range p.all {
		if tried&(1<<i) == 0 && !u.unhealthy.Load() && u.pausedUntil.Load() <= now.UnixNano() {
			return true
		}
	}
	return false
}

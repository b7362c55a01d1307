// Package webhook sends signed Standard Webhooks messages to one receiver.
//
// The queue is in memory, so a crash loses undelivered messages. Messages may arrive twice or out of order.
package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/ratelog"
)

const (
	maxPending       = 10_000 // further messages are dropped
	maxConcurrent    = 8
	maxResponseBytes = 64 << 10 // for header and body each
	attemptTimeout   = 15 * time.Second
	warnInterval     = time.Minute

	// Backoff is exponential. A message is dropped after retryPeriod.
	initialBackoff = 5 * time.Second
	maxBackoff     = time.Hour
	retryPeriod    = 24 * time.Hour
)

// errPermanent marks failures that are not retried.
var errPermanent = errors.New("the message is not wanted")

// A message is a request body with its deduplication ID.
type message struct {
	id   string
	body []byte
}

// A Sender delivers messages while Run runs. Its methods are safe for concurrent use.
type Sender struct {
	to        atomic.Pointer[policy.Webhook] // nil for none
	transport *http.Transport                // it follows no redirects
	logger    *slog.Logger

	queue    chan message
	attempts chan struct{} // semaphore
	flushing chan struct{} // closed by Flush
	flush    sync.Once

	pending, warned            atomic.Int64 // warned is in Unix nanoseconds
	delivered, failed, dropped atomic.Uint64
}

// New returns a sender without a receiver.
func New(dial func(ctx context.Context, network, addr string) (net.Conn, error), logger *slog.Logger) *Sender {
	return &Sender{
		logger: logger, queue: make(chan message, maxPending), attempts: make(chan struct{}, maxConcurrent), flushing: make(chan struct{}),
		transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: dial, DisableCompression: true, MaxResponseHeaderBytes: maxResponseBytes,
			MaxIdleConnsPerHost: maxConcurrent, IdleConnTimeout: time.Minute, TLSHandshakeTimeout: attemptTimeout,
		},
	}
}

// Use sets the receiver, or nil, for later requests, including retries.
func (s *Sender) Use(to *policy.Webhook) { s.to.Store(to) }

// Send queues a JSON body without blocking. It drops it if the queue is full or there is no
// receiver. id must not contain a period.
func (s *Sender) Send(id string, body []byte) {
	m := message{id, body}
	switch {
	case s.to.Load() == nil:
	case s.pending.Add(1) > maxPending:
		s.finish(m, errors.New("the queue is full"))
	default:
		s.queue <- m
	}
}

// Run delivers messages until ctx ends. Then it drops the rest.
func (s *Sender) Run(ctx context.Context) {
	defer s.transport.CloseIdleConnections()
	var children sync.WaitGroup
	defer children.Wait()
	for ctx.Err() == nil || len(s.queue) > 0 {
		select {
		case m := <-s.queue:
			children.Go(func() { s.finish(m, s.deliver(ctx, m)) })
		case <-ctx.Done():
		}
	}
}

// Flush gives each message an immediate last attempt, blocking until done or ctx ends.
func (s *Sender) Flush(ctx context.Context) {
	s.flush.Do(func() { close(s.flushing) })
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for s.pending.Load() > 0 && ctx.Err() == nil {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// Stats returns the counters.
func (s *Sender) Stats() figures.Webhook {
	return figures.Webhook{Pending: s.pending.Load(), Delivered: s.delivered.Load(), Failed: s.failed.Load(), Dropped: s.dropped.Load()}
}

func (s *Sender) finish(m message, err error) {
	defer s.pending.Add(-1)
	if err == nil {
		s.delivered.Add(1)
		return
	}
	s.dropped.Add(1)
	s.logger.Error("webhook dropped", "id", m.id, "err", err)
}

// deliver retries until m is accepted or it gives up.
func (s *Sender) deliver(ctx context.Context, m message) error {
	deadline, isLast := time.Now().Add(retryPeriod), false
	for backoff := initialBackoff; ; backoff = min(2*backoff, maxBackoff) {
		retryAfter, err := s.attempt(ctx, m)
		if err == nil {
			return nil
		}
		s.failed.Add(1)
		if isLast || errors.Is(err, errPermanent) || time.Now().After(deadline) {
			return err
		}
		s.warn(m, err)
		select {
		case <-time.After(max(backoff-rand.N(backoff/4), retryAfter)):
		case <-s.flushing:
			isLast = true
		case <-ctx.Done():
			return fmt.Errorf("the gateway has stopped: %w", err)
		}
	}
}

func (s *Sender) warn(m message, err error) {
	if now, last := time.Now().UnixNano(), s.warned.Load(); now-last >= int64(warnInterval) && s.warned.CompareAndSwap(last, now) {
		s.logger.Warn("webhook delivery failed; retrying", "id", m.id, "err", err)
	}
}

// attempt sends m once. Errors never contain the URL.
func (s *Sender) attempt(ctx context.Context, m message) (retryAfter time.Duration, _ error) {
	select {
	case s.attempts <- struct{}{}:
		defer func() { <-s.attempts }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if err := ctx.Err(); err != nil { // both cases may have been ready
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	req, err := s.newRequest(ctx, m)
	if err != nil {
		return 0, err
	}
	res, err := s.transport.RoundTrip(req)
	if err != nil {
		return 0, errors.New(ratelog.Redact(err.Error()))
	}
	defer res.Body.Close()
	_, _ = io.CopyN(io.Discard, res.Body, maxResponseBytes) // allows connection reuse
	switch status := res.StatusCode; {
	case status/100 == 2:
		return 0, nil
	case status == http.StatusGone:
		return 0, fmt.Errorf("%w: the receiver returned %d", errPermanent, status)
	case status/100 == 3:
		return 0, fmt.Errorf("the receiver returned %d, and redirects are not followed; set webhook.url to the final URL", status)
	}
	return parseRetryAfter(res.Header.Get("Retry-After")), fmt.Errorf("the receiver returned %d", res.StatusCode)
}

func (s *Sender) newRequest(ctx context.Context, m message) (*http.Request, error) {
	to := s.to.Load()
	if to == nil {
		return nil, fmt.Errorf("%w: the policy has no webhook", errPermanent)
	}
	secrets, err := readSecrets(to)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.URL.String(), bytes.NewReader(m.body))
	if bad, ok := errors.AsType[*url.Error](err); ok {
		err = bad.Err
	}
	if err != nil {
		return nil, err
	}
	timestamp := strconv.FormatInt(time.Now().Unix(), 10)
	req.Header = http.Header{
		"Content-Type": {"application/json"}, "User-Agent": {"noria"},
		"Webhook-Id": {m.id}, "Webhook-Timestamp": {timestamp}, "Webhook-Signature": {sign(secrets, m, timestamp)},
	}
	return req, nil
}

// parseRetryAfter returns at most maxBackoff, and 0 if text is invalid.
func parseRetryAfter(text string) time.Duration {
	if at, err := http.ParseTime(text); err == nil {
		return min(time.Until(at), maxBackoff)
	}
	seconds, _ := strconv.ParseUint(text, 10, 32)
	return min(time.Duration(seconds)*time.Second, maxBackoff)
}

// Package nodeapi sends checks to one node over gRPC or HTTP. Unlike transport/client, it never
// retries, leases or caches, so each response is the node's.
package nodeapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// A Client sends checks to one node. It is safe for concurrent use.
type Client interface {
	// Check checks one key.
	Check(ctx context.Context, c Check) (Answer, error)

	// CheckAll checks several keys together: all are charged or none.
	CheckAll(ctx context.Context, checks []Check) (Answer, error)

	// Close closes the connections.
	Close()
}

// A Check is one check in the format of the HTTP API.
type Check struct {
	Key        string `json:"key"`
	Limit      string `json:"limit"`
	Cost       *int64 `json:"cost,omitempty"` // nil for 1
	ID         string `json:"id,omitempty"`
	Name       string `json:"name,omitempty"`
	Durability string `json:"durability,omitempty"`
	OnLost     string `json:"on_lost,omitempty"`
	ColdStart  string `json:"cold_start,omitempty"`
	TTLMS      int64  `json:"ttl_ms,omitempty"` // if not 0, the check is a reservation
}

// An Answer is the response to one or several checks, in the format of the HTTP API. Over gRPC, Limit and DeniedBy are
// empty for a single check.
type Answer struct {
	Allowed      bool     `json:"allowed"`
	Limit        string   `json:"limit"`
	Remaining    int64    `json:"remaining"`
	RetryAfterMS int64    `json:"retry_after_ms"`
	ResetAfterMS int64    `json:"reset_after_ms"`
	DelayMS      int64    `json:"delay_ms"`
	Node         string   `json:"node"`
	Source       string   `json:"source"`
	DeniedBy     string   `json:"denied_by"`
	Checks       []Answer `json:"checks"` // set by CheckAll

	Delay  time.Duration `json:"-"` // over gRPC it is more exact than DelayMS
	Status int           `json:"-"` // set by HTTP
	Header http.Header   `json:"-"` // set by HTTP
}

// Degraded reports whether the node responded without the holder.
func (a *Answer) Degraded() bool { return a.Source == "degraded" }

// ErrUnreachable is wrapped by errors of HTTP connections.
var ErrUnreachable = errors.New("node cannot be reached")

// A StatusError is an HTTP response without a decision.
type StatusError struct {
	Code   int
	Status string // with the code, as in "404 Not Found"
	Body   []byte
	Err    error // what is wrong with the body, if Code is that of a decision
}

// Error implements error.
func (e *StatusError) Error() string {
	if e.Err != nil {
		return fmt.Sprintf("HTTP status %d without a decision: %v", e.Code, e.Err)
	}
	return fmt.Sprintf("HTTP status %d", e.Code)
}

// HTTP is a Client of the HTTP API.
type HTTP struct {
	Client *http.Client
	URL    string // of /v1/check
}

// Check implements Client.
func (h HTTP) Check(ctx context.Context, c Check) (Answer, error) { return h.post(ctx, c) }

// CheckAll implements Client.
func (h HTTP) CheckAll(ctx context.Context, checks []Check) (Answer, error) {
	return h.post(ctx, map[string][]Check{"checks": checks})
}

// Close implements Client. Requests in flight continue.
func (h HTTP) Close() { h.Client.CloseIdleConnections() }

func (h HTTP) post(ctx context.Context, request any) (Answer, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return Answer{}, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, h.URL, bytes.NewReader(body))
	if err != nil {
		return Answer{}, err
	}
	r.Header.Set("Content-Type", "application/json")
	res, err := h.Client.Do(r)
	if err == nil {
		defer res.Body.Close()
		body, err = io.ReadAll(io.LimitReader(res.Body, 4<<20)) // to the end, so that the connection can be reused
	}
	if err != nil {
		return Answer{}, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	a := Answer{Status: res.StatusCode, Header: res.Header}
	isUndecided := res.StatusCode == http.StatusServiceUnavailable && res.Header.Get("Content-Type") == "application/json"
	if res.StatusCode == http.StatusOK || res.StatusCode == http.StatusTooManyRequests || isUndecided {
		if err = json.Unmarshal(body, &a); err == nil {
			a.Delay = time.Duration(a.DelayMS) * time.Millisecond
			return a, nil
		}
	}
	return a, &StatusError{Code: res.StatusCode, Status: res.Status, Body: body, Err: err}
}

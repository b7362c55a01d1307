// Package problem describes decisions and rejections to callers: as rate limit headers, RFC 9457
// problem details, and gRPC errors.
package problem

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
)

// ClientGone is nginx's status for a request whose client has disconnected. Only logs show it.
const ClientGone = 499

const prefix = "urn:noria:problem:"

// A Problem is the response to a rejected request.
type Problem struct {
	Type     string `json:"type,omitempty"`
	Title    string `json:"title"`
	Status   int    `json:"status"`
	Detail   string `json:"detail"`
	Instance string `json:"instance,omitempty"`

	Limit        string `json:"limit,omitempty"`          // of a denial: the amount that decided
	DeniedBy     string `json:"denied_by,omitempty"`      // of a denial: the name of the limit, never the key
	RetryAfterMS *int64 `json:"retry_after_ms,omitempty"` // of a denial: -1 if waiting does not help
	Needed       *int64 `json:"needed,omitempty"`         // of a denial: the cost of the request
	Left         *int64 `json:"left,omitempty"`           // of a denial by a bucket: the tokens in it
	Banned       bool   `json:"banned,omitempty"`         // of a denial: the key is banned or blocked
	Help         string `json:"message,omitempty"`        // of a denial: the message of the limit in the policy

	IsRecorded bool          `json:"-"` // it is among the caller's recent rejections
	After      time.Duration `json:"-"` // wait before a retry; 0 if unknown, bucket.Never if a retry does not help
	Challenge  string        `json:"-"` // value of WWW-Authenticate, or ""
}

// New returns a problem of the given kind, such as "no-route". Its title is a short phrase, and its
// detail is a Sentence.
func New(kind string, status int, title, detail string) *Problem {
	return &Problem{Type: prefix + kind, Title: title, Status: status, Detail: Sentence(detail)}
}

// BadRequest reports an invalid request.
func BadRequest(detail string) *Problem {
	return New("bad-request", http.StatusBadRequest, "Bad request", detail)
}

// NoRoute reports that no route matches.
func NoRoute(detail string) *Problem {
	return New("no-route", http.StatusNotFound, "Not found", detail)
}

// Unauthorized reports wrong or missing credentials.
func Unauthorized(detail string) *Problem {
	return New("unauthorized", http.StatusUnauthorized, "Bad credentials", detail)
}

// Undecided reports that no node can check a request, which may be within its limits.
func Undecided(detail string) *Problem {
	return New("undecided", http.StatusServiceUnavailable, "Rate limit check unavailable", detail).RetryAfter(time.Second)
}

// Canceled reports that the client has disconnected.
func Canceled() *Problem { return New("canceled", ClientGone, "Client closed the request", "") }

// RetryAfter sets p.After, and returns p.
func (p *Problem) RetryAfter(d time.Duration) *Problem {
	p.After = d
	return p
}

// Reword makes p a problem of another kind, and keeps its details.
func (p *Problem) Reword(kind string, status int, title string) {
	p.Type, p.Status, p.Title = prefix+kind, status, title
}

// Kind returns the last part of p's type.
func (p *Problem) Kind() string { return strings.TrimPrefix(p.Type, prefix) }

// Seconds returns p.After in whole seconds, rounded up.
func (p *Problem) Seconds() string {
	return strconv.FormatInt(int64((p.After+time.Second-1)/time.Second), 10)
}

// SetHeaders sets the format-independent headers. It keeps an existing Retry-After.
func (p *Problem) SetHeaders(h http.Header) {
	if p.Challenge != "" {
		h.Set("WWW-Authenticate", p.Challenge)
	}
	if p.After > 0 && p.After != bucket.Never && h.Get("Retry-After") == "" {
		h.Set("Retry-After", p.Seconds())
	}
}

// Write sends p with a Content-Length, so that the response is complete before the handler returns.
func (p *Problem) Write(w http.ResponseWriter, r *http.Request) { p.write(w, r, true) }

// WriteUnsized omits Content-Length, for third-party writers that may compress the body.
func (p *Problem) WriteUnsized(w http.ResponseWriter, r *http.Request) { p.write(w, r, false) }

func (p *Problem) write(w http.ResponseWriter, r *http.Request, sized bool) {
	var body bytes.Buffer
	_ = json.NewEncoder(&body).Encode(p) // strings and numbers always encode
	h := w.Header()
	p.SetHeaders(h)
	h.Set("Content-Type", "application/problem+json")
	h.Set("Cache-Control", "no-store")
	if sized {
		h.Set("Content-Length", strconv.Itoa(body.Len()))
	}
	w.WriteHeader(p.Status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body.Bytes()) // an error means that the client is gone
	}
}

// Of returns the problem that err stands for. Its Detail may have names and addresses of nodes.
func Of(err error) *Problem {
	f := failure.Of(err)
	return &Problem{Type: f.Type, Title: f.Title, Status: f.Status, Detail: Sentence(f.Detail), After: f.RetryAfter}
}

// Unenforceable returns the problem for err if that is about full bans, and nil otherwise. It names
// no node.
func Unenforceable(err error) *Problem {
	if !errors.Is(err, bucket.ErrBansFull) {
		return nil
	}
	return New("bans-full", http.StatusServiceUnavailable, "Limit is at its ban capacity",
		"The rate limiter has reached its maximum number of bans (see --max-keys), and rejects this key until some expire").RetryAfter(time.Second)
}

// NoRoomForBan returns a problem if err means that a ban cannot be stored, and otherwise nil.
// Requests under a ban limit must not fail open, because clients can fill a node with invented
// keys.
func NoRoomForBan(err error, hasBan bool) *Problem {
	switch {
	case errors.Is(err, bucket.ErrBansFull):
		return Unenforceable(err)
	case hasBan && errors.Is(err, bucket.ErrFull):
		p := Of(bucket.ErrFull)
		p.Detail = "The rate limiter has reached its maximum number of keys (see --max-keys) or reservations, and rejects this key until it has room"
		return p
	}
	return nil
}

// Unchecked returns the problem for a limiter's error, without internal details. If its status is
// 500, the caller should log err.
func Unchecked(err error) *Problem {
	if p := Unenforceable(err); p != nil {
		return p
	}
	p := Of(err)
	p.Detail = "The request could not be checked against its rate limits"
	return p
}

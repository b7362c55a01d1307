package gateway

import (
	"io"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/gateway/body"
)

// A request that waits at a scheduler must get the upstreams that are current at its turn. Their
// credentials, models and limits all come from the policy, so replacing only the upstreams could send
// one account's key to another. Instead, a reload or an address change interrupts the wait, and the
// request is served again from the start, with its place in the queue and its deadline.

// A readmission carries an interrupted request to its next exchange. In the zero value, none is due.
type readmission struct {
	isDue  bool
	queued time.Duration // the wait so far
	upload *body.Upload  // nil without a body
	buffer *body.Buffer  // the whole body, or nil if it is not buffered
	unread io.ReadCloser // the body, if it is not buffered
}

// takeFrom moves the body out of the interrupted exchange x, which then neither frees it nor charges its bytes.
func (a *readmission) takeFrom(x *exchange) {
	a.queued, a.upload, a.buffer = x.shared.Verdict().Queued, x.upload, x.shared.Body
	if x.replay != nil { // an attempt may have read a part
		a.unread = x.replay.Detach()
	}
	x.upload, x.shared.Body, x.replay = nil, nil, nil
}

// restoreBody returns a copy of r with the body as the client sent it, but decompressed.
func (a *readmission) restoreBody(r *http.Request) *http.Request {
	r = r.WithContext(r.Context())
	r.Body = a.unread
	if a.buffer != nil {
		a.buffer.UndoEdits()
		a.buffer.SetBody(r, true)
	}
	return r
}

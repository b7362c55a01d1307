package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/gateway/lastevent"
	"github.com/noriahq/noria/internal/gateway/plugin"
)

// A download wraps a response body to count its bytes and release reservations before the last ones.
type download struct {
	io.ReadCloser
	progress  progress
	shared    *plugin.Request
	call      plugin.Call
	clientCtx context.Context //nolint:containedctx // context of the request; ends when the client disconnects

	hasReservations bool
	length          int64             // Content-Length, or -1
	finder          *lastevent.Finder // nil if no final message is expected
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.progress.readChunk(d.ReadCloser, p)
	d.call.AfterRead(d.clientCtx)
	d.shared.Received += int64(n)
	if d.hasReservations && (errors.Is(err, io.EOF) || d.isEnd(p[:n])) {
		d.release()
	}
	if err != nil && !errors.Is(err, io.EOF) && d.clientCtx.Err() == nil {
		d.shared.IsBroken = true
	}
	return n, err
}

// Close implements io.Closer.
func (d *download) Close() error { return d.call.CloseBody(d.clientCtx, d.ReadCloser) }

// Slots and unused tokens must be released before the client sees the response end, or its next
// request could be rejected. exchange.finish is early enough unless the response has no body, a
// known length or a final message.

// watchEnd arranges that early release, which is immediate if res has no body.
func (d *download) watchEnd(res *http.Response) {
	switch {
	case len(d.shared.Reservations.All) == 0 && !d.shared.Forwarding.NeedsRelease:
	case res.ContentLength == 0, res.Request.Method == http.MethodHead,
		res.StatusCode == http.StatusNoContent, res.StatusCode == http.StatusNotModified:
		d.release()
	default:
		d.hasReservations, d.length, d.finder = true, res.ContentLength, d.newEndFinder(res)
	}
}

// newEndFinder returns nil if only EOF ends the response.
func (d *download) newEndFinder(res *http.Response) *lastevent.Finder {
	kind, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
	kind = strings.ToLower(strings.TrimSpace(kind))
	encoding := res.Header.Get("Content-Encoding")
	if encoding != "" && !strings.EqualFold(encoding, "identity") || kind != plugin.EventStream && !strings.HasSuffix(kind, "json") {
		return nil
	}
	return d.call.EndFinder(res, kind)
}

// isEnd reports whether chunk completes the response.
func (d *download) isEnd(chunk []byte) bool {
	return d.shared.Received == d.length || d.finder != nil && d.finder.Feed(chunk)
}

// release settles the reservations based on what has been read.
func (d *download) release() {
	d.hasReservations = false
	d.call.Release(d.clientCtx)
}

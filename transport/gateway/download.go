package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/noriahq/noria/transport/gateway/internal/lastevent"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
)

// A download is the body of an answer on its way to the client. It counts the bytes, and releases the reservations of
// its exchange before it returns the last ones.
type download struct {
	io.ReadCloser
	pauses pauses
	shared *plugin.Request
	call   plugin.Call
	asked  context.Context //nolint:containedctx // context of the request; ends when the client disconnects

	holds  bool              // the exchange has reservations that were not released
	length int64             // Content-Length, or -1
	finder *lastevent.Finder // nil if the answer has no last message
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.pauses.readPiece(d.ReadCloser, p)
	d.call.AfterRead(d.asked)
	d.shared.Received += int64(n)
	if d.holds && (errors.Is(err, io.EOF) || d.isEnd(p[:n])) {
		d.release()
	}
	if err != nil && !errors.Is(err, io.EOF) && d.asked.Err() == nil {
		d.shared.IsBroken = true
	}
	return n, err
}

// Close implements io.Closer.
func (d *download) Close() error { return d.call.CloseBody(d.asked, d.ReadCloser) }

// A request releases its slots and its unused tokens before its client can see the end of the answer. Otherwise the client's
// next request could be refused because of the one that has just ended.
//
// The server ends most answers after ServeHTTP has returned, so the method finish releases in time. The client sees the end
// earlier if the answer has no body, if its length is known, or if it has a last message.

// watchEnd makes d, the body of res, release the reservations before it returns the end of the answer. If the header is the
// whole answer, watchEnd releases them at once.
func (d *download) watchEnd(res *http.Response) {
	switch {
	case len(d.shared.Reservations.All) == 0 && !d.shared.Forwarding.NeedsRelease:
	case res.ContentLength == 0, res.Request.Method == http.MethodHead,
		res.StatusCode == http.StatusNoContent, res.StatusCode == http.StatusNotModified:
		d.release()
	default:
		d.holds, d.length, d.finder = true, res.ContentLength, d.newEndFinder(res)
	}
}

// newEndFinder returns the finder for res, or nil if only the end of the body ends that answer.
func (d *download) newEndFinder(res *http.Response) *lastevent.Finder {
	kind, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
	kind = strings.ToLower(strings.TrimSpace(kind))
	encoding := res.Header.Get("Content-Encoding")
	if encoding != "" && !strings.EqualFold(encoding, "identity") || kind != plugin.EventStream && !strings.HasSuffix(kind, "json") {
		return nil
	}
	return d.call.EndFinder(res, kind)
}

// isEnd reports whether the client has the whole answer once it has piece, which was just read.
func (d *download) isEnd(piece []byte) bool {
	return d.shared.Received == d.length || d.finder != nil && d.finder.Feed(piece)
}

// release releases the reservations by the part of the answer that was read so far.
func (d *download) release() {
	d.holds = false
	d.call.Release(d.asked)
}

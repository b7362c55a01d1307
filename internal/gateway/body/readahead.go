package body

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"sync"
	"time"
)

// An HTTP/2 server buffers up to a stream's window of a body that nobody reads. If the connection's
// window were as small, one such upload would block all others. With a large one, the gateway itself
// has to bound those buffers, which net/http does not show. So it reads one chunk ahead: as long as
// that leaves nothing behind, the stream holds no more. Otherwise, unless the upstream is taking the
// body, it is charged a whole window.

const (
	// StreamWindow is the HTTP/2 flow control window in bytes of one upload. It allows 20 MB/s at 50 ms of latency.
	StreamWindow = 1 << 20

	// windowsPerMemory is the bound on all windows, in multiples of the Store's memory.
	windowsPerMemory = 4

	// maxPause is how long a backlog may go unread before its upload counts as waiting.
	maxPause = 2 * time.Second

	// startDelay is how long a body that the gateway has not asked for stays unread. Reading sends 100
	// Continue, and net/http hides whether an HTTP/2 client waits for that, to be spared a rejected upload.
	startDelay = time.Second

	// maxStopWait bounds the wait for the last read, in case closing a body does not interrupt it.
	maxStopWait = time.Second
)

var errNoWindow = errors.New("too many HTTP/2 uploads wait for a queue or a slow upstream, or one client has half of them: " +
	"raise BodyMemory (--max-body-memory)")

// MayFillWindow reports whether r's body can make the server buffer more than ReadAhead would.
func MayFillWindow(r *http.Request) bool {
	return r.ProtoMajor >= 2 && (r.ContentLength < 0 || r.ContentLength > maxChunk)
}

// ReadAhead returns a copy of r whose unread body counts toward the bound on windows. Beyond that, its
// context ends with a cause that wraps ErrNoRoom. The caller must call stop after the response.
func (b *Store) ReadAhead(r *http.Request, client netip.Addr) (_ *http.Request, stop func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	a := &readAhead{source: r.Body, window: StreamWindow, store: b, account: b.openAccount(owner{client: client}), cancel: cancel}
	a.changed.L, a.stopped = &a.mu, make(chan struct{})
	if r.ContentLength > 0 {
		a.window = min(r.ContentLength, StreamWindow)
	}
	a.starter = time.AfterFunc(startDelay, a.run)
	r = r.WithContext(ctx)
	r.Body = a
	return r, func() {
		_ = a.Close()
		a.awaitStop()
		b.closeAccount(a.account)
		cancel(nil)
	}
}

type readAhead struct {
	source  io.ReadCloser
	window  int64 // the most bytes that the server buffers
	store   *Store
	account *ownerAccount
	cancel  context.CancelCauseFunc
	starter *time.Timer   // calls run, unless Read or Close stops it first
	stopped chan struct{} // closed once run has returned, or will never be called

	mu        sync.Mutex
	changed   sync.Cond    // signals a change of unread or err
	unread    bytes.Buffer // guarded by mu
	err       error        // guarded by mu; follows unread
	pause     *time.Timer  // guarded by mu; runs while a backlog is unread, and is nil before the first
	hasWindow bool         // guarded by mu
}

func (a *readAhead) run() {
	defer close(a.stopped)
	for chunk := make([]byte, minChunk); ; {
		n, err := a.source.Read(chunk)
		if !a.add(chunk[:n], err, n == len(chunk)) {
			return
		}
		if n == len(chunk) && n < maxChunk {
			chunk = make([]byte, min(4*n, maxChunk))
		}
	}
}

// awaitStop must precede the end of the handler. A read that returns later queues a window update behind
// the stream's last frame, on which net/http drops the whole connection: see go.dev/issue/56940.
func (a *readAhead) awaitStop() {
	select {
	case <-a.stopped:
	case <-time.After(maxStopWait):
	}
}

// add passes the result of a read on, waits until there is room for another, and reports whether one is due.
func (a *readAhead) add(chunk []byte, err error, mayHaveMore bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err != nil {
		return false
	}
	a.unread.Write(chunk)
	a.err = err
	a.changed.Broadcast()
	if err != nil || !mayHaveMore {
		a.releaseWindow()
	}
	if a.err == nil && a.unread.Len() >= maxChunk {
		if a.pause == nil {
			a.pause = time.AfterFunc(maxPause, a.holdWindow)
		}
		a.pause.Reset(maxPause)
		for a.err == nil && a.unread.Len() >= maxChunk {
			a.changed.Wait()
		}
		a.pause.Stop()
	}
	return a.err == nil
}

// holdWindow charges the window, or else ends the request.
func (a *readAhead) holdWindow() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err != nil || a.hasWindow || a.unread.Len() < maxChunk {
		return
	}
	if a.hasWindow = a.store.windows.take(a.window, &a.account.windows); !a.hasWindow {
		a.end(a.store.rejectBody(errNoWindow))
		a.cancel(a.err)
	}
}

func (a *readAhead) releaseWindow() {
	if a.hasWindow {
		a.hasWindow = false
		a.store.windows.release(a.window, &a.account.windows)
	}
}

// end makes the server discard the body. The caller holds a.mu.
func (a *readAhead) end(err error) {
	a.err, a.unread = err, bytes.Buffer{}
	a.releaseWindow()
	a.changed.Broadcast()
	_ = a.source.Close() // it also interrupts a read, and never fails
}

// Read implements io.Reader.
func (a *readAhead) Read(p []byte) (int, error) {
	if a.starter.Stop() {
		go a.run()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.unread.Len() == 0 && a.err == nil {
		a.changed.Wait()
	}
	n, _ := a.unread.Read(p) // a.err has the error
	a.changed.Broadcast()
	if a.unread.Len() > 0 {
		return n, nil
	}
	return n, a.err
}

// Close implements io.Closer.
func (a *readAhead) Close() error {
	if a.starter.Stop() {
		close(a.stopped)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.end(http.ErrBodyReadAfterClose)
	return nil
}

package body

import (
	"errors"
	"io"
	"net/http"
	"sync"
)

// MaxReplay is the size in bytes of the largest streamed body that can be sent again.
const MaxReplay = 64 << 10

// These are the sizes in bytes of the first and the largest read of a body that has no length.
const minChunk, maxChunk = 1 << 10, 32 << 10

// ErrNotReplayable means that a reader needs a part of the body that its Replay has not kept.
var ErrNotReplayable = errors.New("the request body is too large to be sent again")

// A Replay streams a client's body to one attempt after another. It keeps up to MaxReplay bytes as they
// pass, so it never delays the first attempt. It is safe for concurrent use.
//
// Closing a reader ends only its own reads: the client's body stays open for Upload.Drain.
type Replay struct {
	source io.Reader
	length int64         // declared, or -1
	first  *replayReader // the request's Body

	mu        sync.Mutex
	changed   sync.Cond     // signals the end of a read of source, or a Close
	quota     *Buffer       // guarded by mu; accounts for kept, and is nil once nothing more is kept
	kept      []byte        // guarded by mu; the body from offset start on
	start     int64         // guarded by mu
	isReading bool          // guarded by mu; a read of source is filling the capacity of kept
	isPartial bool          // guarded by mu; a read has begun that is not kept
	err       error         // guarded by mu; of source
	newest    *replayReader // guarded by mu; nil before the first attempt
	isClosed  bool          // guarded by mu
}

// NewReplay replaces r.Body by the first reader of a new Replay. quota is an empty buffer, or nil if nothing is to be kept.
func NewReplay(r *http.Request, quota *Buffer) *Replay {
	b := &Replay{source: r.Body, length: r.ContentLength, quota: quota}
	if b.length > MaxReplay {
		b.quota = nil
	}
	b.changed.L, b.first = &b.mu, &replayReader{replay: b}
	r.Body = b.first
	return b
}

// Next returns the body for an attempt. The first attempt reads current, which must lead to the Body that NewReplay has set.
func (b *Replay) Next(current io.Reader) (io.ReadCloser, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.newest == nil:
		b.newest = b.first
		return firstBody{current, b.first}, nil
	case b.isPartial:
		return nil, ErrNotReplayable
	}
	b.newest = &replayReader{replay: b}
	return b.newest, nil
}

// Detach is Release, and returns the whole body for another use. Reading it fails unless CanReplay was true.
func (b *Replay) Detach() io.ReadCloser {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.releaseQuota()
	b.newest = &replayReader{replay: b}
	return b.newest
}

type firstBody struct {
	io.Reader
	io.Closer
}

// CanReplay reports whether Next would return the whole body.
func (b *Replay) CanReplay() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.isPartial
}

// IsBroken reports whether the client's body has failed.
func (b *Replay) IsBroken() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err != nil && !errors.Is(b.err, io.EOF)
}

// Release stops keeping the body, because no attempt will follow. b may be nil.
func (b *Replay) Release() {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.releaseQuota()
	}
}

// Close is Release, and also closes all readers. b may be nil.
func (b *Replay) Close() {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.releaseQuota()
		b.isClosed = true
		b.changed.Broadcast()
	}
}

func (b *Replay) releaseQuota() {
	b.quota.Free()
	b.quota = nil
}

// growKept makes room for more of the body, and reports whether that can be kept too.
func (b *Replay) growKept() bool {
	if b.quota == nil || len(b.kept) < cap(b.kept) {
		return b.quota != nil
	}
	size := int(b.length) + 1 // one more byte to detect EOF
	if size <= cap(b.kept) {
		size = min(max(4*cap(b.kept), minChunk), MaxReplay+1)
	}
	if size <= cap(b.kept) || !b.quota.takeMemory(int64(size)) {
		b.releaseQuota()
		return false
	}
	b.kept = append(make([]byte, 0, size), b.kept...)
	return true
}

// discardKept makes room for more of the body by dropping what the newest reader has read.
func (b *Replay) discardKept() {
	size := cap(b.kept)
	if b.length > 0 {
		size = int(min(b.length+1, maxChunk))
	} else if len(b.kept) == size {
		size *= 4
	}
	size = min(max(size, minChunk), maxChunk)
	b.start, b.kept, b.isPartial = b.start+int64(len(b.kept)), b.kept[:0], true
	if size != cap(b.kept) {
		b.kept = make([]byte, 0, size)
	}
}

// fill reads source once. A body without a length may be quiet for hours, and a transport waits for
// its reader when a connection fails, so that read gets its own goroutine. The caller holds b.mu.
func (b *Replay) fill() {
	room := b.kept[len(b.kept):cap(b.kept)]
	b.isReading = true
	if b.length < 0 {
		go b.readInto(room)
		return
	}
	b.mu.Unlock()
	defer b.mu.Lock()
	b.readInto(room)
}

func (b *Replay) readInto(room []byte) {
	n, err := b.source.Read(room)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.kept, b.err, b.isReading = b.kept[:len(b.kept)+n], err, false
	b.changed.Broadcast()
}

// A replayReader is the body of one attempt.
type replayReader struct {
	replay   *Replay
	offset   int64 // guarded by replay.mu
	isClosed bool  // guarded by replay.mu
}

// Read implements io.Reader.
func (r *replayReader) Read(p []byte) (int, error) {
	b := r.replay
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		switch at := int(r.offset - b.start); {
		case r.isClosed || b.isClosed:
			return 0, http.ErrBodyReadAfterClose
		case at < 0:
			return 0, ErrNotReplayable
		case at < len(b.kept) || b.err != nil:
			n := copy(p, b.kept[at:])
			r.offset += int64(n)
			if at+n < len(b.kept) {
				return n, nil
			}
			return n, b.err
		case b.isReading:
			b.changed.Wait()
		case b.growKept():
			b.fill()
		case b.newest != nil && r != b.newest: // a later attempt still needs what is kept
			return 0, ErrNotReplayable
		default:
			b.discardKept()
			b.fill()
		}
	}
}

// Close implements io.Closer. It interrupts a Read of a body without a length.
func (r *replayReader) Close() error {
	r.replay.mu.Lock()
	defer r.replay.mu.Unlock()
	r.isClosed = true
	r.replay.changed.Broadcast()
	return nil
}

package peer

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/noriahq/noria/cluster/protocol"
)

// A handler may defer the responses that wait long for an heir: see protocol.DeferringHandler. The
// server then sends the others and a notice, and reads the next batch. The notice frees one of the
// client's slots for batches in flight (maxInFlight).

const (
	// maxDeferredChecks bounds the checks that a server has deferred for all peers, to about 50 MB.
	// Beyond it, a stream waits for its responses before it reads on.
	maxDeferredChecks = 1 << 16

	// maxDeferredBatches bounds a client's deferred batches per stream. Further ones keep their
	// slots. A node's handler causes at most 334, because it waits 15 ms before it defers one for 5 s.
	maxDeferredBatches = 512
)

// A deferredBatch has the requests of one frame that the handler has deferred.
type deferredBatch struct {
	first    uint64 // the frame's sequence number
	requests []protocol.DeferredRequest
	seqs     []uint64 // of requests
	next     func(context.Context) []protocol.DeferredRequest
}

func (b *deferredBatch) seq(a protocol.DeferredRequest) uint64 {
	i, _ := slices.BinarySearchFunc(b.requests, a, func(x, y protocol.DeferredRequest) int { return cmp.Compare(x.Index, y.Index) })
	return b.seqs[i]
}

// A responseWriter sends a stream's frames, for its reader and for one goroutine per deferred batch.
type responseWriter struct {
	*service
	ctx     context.Context //nolint:containedctx // ends with the stream
	cancel  context.CancelFunc
	batches sync.WaitGroup

	mu   sync.Mutex  // held during a send, which blocks only if the peer does not read
	conn frameStream // its Send is guarded by mu
}

func newResponseWriter(s *service, conn frameStream) *responseWriter {
	ctx, cancel := context.WithCancel(context.Background())
	return &responseWriter{service: s, ctx: ctx, cancel: cancel, conn: conn}
}

// close abandons the deferred responses.
func (w *responseWriter) close() {
	w.cancel()
	w.batches.Wait()
}

func (w *responseWriter) send(frame []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.conn.Send(frame)
}

// sendLater sends b's responses in the background if there is room, and otherwise waits for them.
func (w *responseWriter) sendLater(b deferredBatch) error {
	var checks int64
	for _, a := range b.requests {
		checks += int64(len(a.Request.Checks))
	}
	if w.t.deferredChecks.Add(checks) > maxDeferredChecks {
		w.t.deferredChecks.Add(-checks)
		return w.sendDeferred(&b)
	}
	err := w.send(w.t.alarm.starvation.pad(appendDeferred(nil, b.first)))
	w.batches.Go(func() {
		defer w.t.deferredChecks.Add(-checks)
		_ = w.sendDeferred(&b) // the reader receives the reason
	})
	return err
}

// sendDeferred sends b's responses as they complete. A frame has only consecutive ones.
func (w *responseWriter) sendDeferred(b *deferredBatch) error {
	var out []byte
	for done := b.next(w.ctx); len(done) > 0; done = b.next(w.ctx) {
		for len(done) > 0 {
			seq := b.seq(done[0])
			out = appendSeq(out[:0], seq)
			for ; len(done) > 0 && b.seq(done[0]) == seq && len(out) <= batchBytes; seq, done = seq+1, done[1:] {
				out = appendResponse(out, done[0].Request, w.me.self.ID)
			}
			if err := w.send(w.t.alarm.starvation.pad(out)); err != nil {
				return err
			}
		}
	}
	return nil
}

// onDeferred frees the slot of the batch that starts at seq, which the peer has deferred.
func (s *session) onDeferred(seq uint64) {
	l := s.l
	l.flightMu.Lock()
	isFreed := l.inFlight.markDeferred(seq)
	l.lossProbes = 0
	l.flightMu.Unlock()
	l.isStuck.Store(false)
	l.recordContact(l.t.now())
	if isFreed {
		<-s.slots
	}
}

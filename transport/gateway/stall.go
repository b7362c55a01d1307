package gateway

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/transport/gateway/internal/lastevent"
	"github.com/noriahq/noria/transport/gateway/internal/ratelog"
	"github.com/noriahq/noria/transport/gateway/llm"
)

// A download is the body of an answer on its way to the client. It counts the bytes, and releases the reservations of
// its exchange before it returns the last ones.
type download struct {
	io.ReadCloser
	pauses   pauses
	exchange *exchange
	asked    context.Context //nolint:containedctx // context of the request; ends when the client disconnects
	meter    *llm.Meter      // the ReadCloser, if it is one

	watches bool              // the request starts no work, so usage is charged as it passes
	holds   bool              // the exchange has reservations that were not released
	length  int64             // Content-Length, or -1
	finder  *lastevent.Finder // nil if the answer has no last message
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.pauses.readPiece(d.ReadCloser, p)
	d.chargeSightings()
	d.pauses.bytes += int64(n)
	if d.holds && (errors.Is(err, io.EOF) || d.isEnd(p[:n])) {
		d.release()
	}
	if err != nil && !errors.Is(err, io.EOF) && d.asked.Err() == nil {
		d.exchange.outcome.broken = true
	}
	return n, err
}

// Close implements io.Closer. If the client has left, it first reads on for the usage.
func (d *download) Close() error {
	if l := d.exchange.link; l != nil && d.meter != nil {
		l.readOn()
	}
	defer d.chargeSightings()
	return d.ReadCloser.Close()
}

// chargeSightings charges the usage of objects that has passed, if the request starts no work.
func (d *download) chargeSightings() {
	if d.watches {
		d.exchange.chargeSightings(d.asked, &llm.Result{Sightings: d.meter.TakeSightings()})
	}
}

// pauses tracks how long an answer has been waiting for the upstream or the client. The gateway reads each piece from the
// upstream and then writes it to the client, so it waits for only one of them at a time.
type pauses struct {
	waits    atomic.Int64 // number of waits so far; odd while waiting for the upstream, even while waiting for the client
	maxPiece int          // maximum size of a piece in bytes; 0 for no maximum
	bytes    int64        // length of the answer's body so far; used by the goroutine that reads

	// Used by stalls.checkAll only.
	seen  int64     // value of the counter waits at the last check
	since time.Time // when a check first saw the current wait

	route    string
	client   client
	upstream io.Closer
	idle     time.Duration // the longest wait for the upstream; 0 for no maximum
}

// readPiece reads the next piece from r. After it returns, the wait for the client begins.
func (p *pauses) readPiece(r io.Reader, b []byte) (int, error) {
	if p.maxPiece > 0 {
		b = b[:min(len(b), p.maxPiece)]
	}
	p.waits.Add(1)
	n, err := r.Read(b)
	p.waits.Add(1)
	return n, err
}

// stalls ends answers that make no progress. It checks all answers twice a second. Timers for each answer would take 2
// to 4 percent of the time of a proxied request. A wait counts from the check that first sees it, so that forwarding an event
// need not read the clock.
type stalls struct {
	warn *ratelog.Warner
	cut  atomic.Uint64 // number of answers whose clients read nothing

	crowded func() bool // Config.Crowded

	mu   sync.Mutex
	open map[*pauses]struct{} // guarded by mu
}

// stallEvery is the interval between checks.
const stallEvery = 500 * time.Millisecond

// add adds p to the answers that are checked.
func (s *stalls) add(p *pauses) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[p] = struct{}{}
}

// remove removes p. After it returns, stalls does not use the client's ResponseWriter any more.
func (s *stalls) remove(p *pauses) {
	s.mu.Lock()
	delete(s.open, p)
	s.mu.Unlock()
	p.client.releaseWriter()
}

// run checks all answers until ctx ends. It skips a check that is overdue. That means that the node itself was suspended or
// starved of CPU, so data that arrived in the meantime has to be read first.
func (s *stalls) run(ctx context.Context) {
	tick := time.NewTicker(stallEvery)
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-tick.C:
			now := time.Now()
			if now.Sub(last) < 2*stallEvery {
				s.checkAll(now)
			}
			last = now
		case <-ctx.Done():
			return
		}
	}
}

// checkAll ends the answers that have waited for too long. Their next read from the upstream or write to the client fails.
func (s *stalls) checkAll(now time.Time) {
	var silent, writing []*pauses
	s.mu.Lock()
	for p := range s.open {
		switch waits := p.waits.Load(); {
		case waits != p.seen:
			p.seen, p.since = waits, now
		case waits == 0: // the header is being written
		case waits%2 == 0:
			writing = append(writing, p)
		case p.idle > 0 && now.Sub(p.since) > p.idle:
			silent = append(silent, p)
		}
	}
	s.mu.Unlock()
	for _, p := range silent {
		_ = p.upstream.Close() // the reader gets an error
	}
	crowded := s.crowded == nil || s.crowded()
	for _, p := range writing {
		if p.waits.Load() != p.seen {
			continue
		}
		if waited := p.client.cutOff(p.seen, now, crowded); waited > 0 {
			s.cut.Add(1)
			s.warn.Log("client cut off", "it does not read its answer", "route", p.route, "waited", waited.Round(time.Second))
		}
	}
}

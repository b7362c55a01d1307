package gateway

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/transport/internal/ratelog"
)

// pauses tracks how long an answer has been waiting for the upstream or the client. The gateway reads each piece from the
// upstream and then writes it to the client, so it waits for only one of them at a time.
type pauses struct {
	waits    atomic.Int64 // number of waits so far; odd while waiting for the upstream, even while waiting for the client
	maxPiece int          // maximum size of a piece in bytes; 0 for no maximum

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
			s.warn.Log("slow client disconnected", "it stopped reading the response", "route", p.route, "waited", waited.Round(time.Second))
		}
	}
}

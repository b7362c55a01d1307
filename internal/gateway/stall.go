package gateway

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/ratelog"
)

// progress tracks how long a response has been blocked on the upstream or the client. Reads and
// writes alternate.
type progress struct {
	waits    atomic.Int64 // odd while waiting for the upstream, even for the client
	isIdle   atomic.Bool  // the upstream timed out
	maxChunk int          // bytes; 0 for unlimited

	// Used by stallMonitor.checkAll only.
	seen  int64     // waits at the last check
	since time.Time // when a check first saw the current wait

	route    string
	client   client
	upstream io.Closer
	idle     time.Duration // upstream timeout; 0 for none
}

func (p *progress) readChunk(r io.Reader, b []byte) (int, error) {
	if p.maxChunk > 0 {
		b = b[:min(len(b), p.maxChunk)]
	}
	p.waits.Add(1)
	n, err := r.Read(b)
	p.waits.Add(1)
	return n, err
}

// A stallMonitor aborts stalled responses. It polls, because per-response timers would cost 2 to 4
// percent of a proxied request. Waits count from the first check that sees them, so forwarding
// never reads the clock.
type stallMonitor struct {
	warn        *ratelog.Warner
	slowClients atomic.Uint64 // number disconnected

	crowded func() bool // Config.Crowded

	mu   sync.Mutex
	open map[*progress]struct{} // guarded by mu
}

const stallCheckInterval = 500 * time.Millisecond

func (s *stallMonitor) add(p *progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[p] = struct{}{}
}

// remove guarantees that s stops using p's ResponseWriter.
func (s *stallMonitor) remove(p *progress) {
	s.mu.Lock()
	delete(s.open, p)
	s.mu.Unlock()
	p.client.releaseWriter()
}

// run polls until ctx ends. It skips an overdue check: the node itself stalled, and must first read
// pending data.
func (s *stallMonitor) run(ctx context.Context) {
	tick := time.NewTicker(stallCheckInterval)
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-tick.C:
			now := time.Now()
			if now.Sub(last) < 2*stallCheckInterval {
				s.checkAll(now)
			}
			last = now
		case <-ctx.Done():
			return
		}
	}
}

// checkAll makes the next read or write of each timed-out response fail.
func (s *stallMonitor) checkAll(now time.Time) {
	var silent, writing []*progress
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
		p.isIdle.Store(true)
		_ = p.upstream.Close() // the reader gets an error
	}
	crowded := s.crowded == nil || s.crowded()
	for _, p := range writing {
		if p.waits.Load() != p.seen {
			continue
		}
		if waited := p.client.disconnectIfStalled(p.seen, now, crowded); waited > 0 {
			s.slowClients.Add(1)
			s.warn.Log("slow client disconnected", "it stopped reading the response", "route", p.route, "waited", waited.Round(time.Second))
		}
	}
}

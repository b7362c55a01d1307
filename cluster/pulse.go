package cluster

import (
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
)

// pulseTime is the usual interval at which a pulse fires.
const pulseTime = time.Second

// A pulse wakes the goroutines that have a little work about once a second. It fires at a tick of
// the core, when the process is awake anyway. A timer for each of them would wake an idle process
// each time, which costs more than their work.
type pulse struct {
	mu      sync.Mutex
	waiting chan struct{} // closed when the pulse fires next, nil if no goroutine waits; guarded by mu
	last    time.Time     // when it fired last; guarded by mu
}

// next returns a channel that is closed when p fires next. While runCore runs, that is within
// pulseTime and one timing.Tick.
func (p *pulse) next() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == nil {
		p.waiting = make(chan struct{})
	}
	return p.waiting
}

// onTick fires p if the next tick of the core, after the given rest, would be too late for that.
func (p *pulse) onTick(now time.Time, rest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.last) <= pulseTime+timing.Tick-rest {
		return
	}
	p.last = now
	if p.waiting != nil {
		close(p.waiting)
		p.waiting = nil
	}
}

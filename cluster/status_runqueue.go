package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/timing"
)

const (
	// runQueueSamples are taken about a second apart. A stall of any length spoils only one or two.
	runQueueSamples = 11

	// slowRunQueue is the delay at which peers begin to consider this node silent.
	slowRunQueue = timing.PeerWait
)

// A runQueueProbe measures how long this process's goroutines wait for a CPU, as each message to
// the node does several times.
//
// A sample has two parts. A late tick shows that the operating system did not run the process. But a
// goroutine that a timer wakes skips Go's run queue, so the probe also yields, and times its return.
type runQueueProbe struct {
	tickDelay atomic.Int64 // of the last core tick

	mu      sync.Mutex
	samples [runQueueSamples]time.Duration // guarded by mu
	oldest  int                            // guarded by mu
}

func (p *runQueueProbe) onTick(delay time.Duration) { p.tickDelay.Store(int64(max(delay, 0))) }

// run takes a sample at each nextTick. yield is runtime.Gosched.
func (p *runQueueProbe) run(ctx context.Context, nextTick func() <-chan struct{}, yield func()) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-nextTick():
		}
		tickDelay, began := time.Duration(p.tickDelay.Load()), time.Now()
		yield()
		p.add(tickDelay + time.Since(began))
	}
}

func (p *runQueueProbe) add(sample time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.samples[p.oldest] = sample
	p.oldest = (p.oldest + 1) % len(p.samples)
}

// delay returns the median of the samples. Those not taken yet count as 0.
func (p *runQueueProbe) delay() time.Duration {
	p.mu.Lock()
	sorted := p.samples
	p.mu.Unlock()
	slices.Sort(sorted[:])
	return sorted[len(sorted)/2]
}

// addWarning adds a warning to s if the delay slows the node.
func (p *runQueueProbe) addWarning(s *Status) {
	if delay := p.delay(); delay >= slowRunQueue {
		s.Warnings = append(s.Warnings, fmt.Sprintf(
			"this process is short of CPU: its goroutines wait %v to run, which delays checks and heartbeats; %s",
			delay.Round(time.Millisecond), advice.ShortOfCPU.For(s.Embedded)))
	}
}

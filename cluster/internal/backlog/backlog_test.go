package backlog

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A Gate adaptively bounds the checks in flight, and queues or sheds the rest. It detects CPU
// starvation by timing a yield to the Go scheduler.

type load struct {
	gate    *Gate
	running sync.WaitGroup

	mu                    sync.Mutex
	busyUntil             time.Time
	served, shedOnArrival int
	longestWait, inServer time.Duration
}

func simulate(t *testing.T, f func(*testing.T, *load)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &load{gate: New(slog.New(slog.DiscardHandler))}
		f(t, l)
		if l.gate.inFlight != 0 || l.gate.Queued() != 0 {
			t.Errorf("%d checks are left in flight, and %d queued", l.gate.inFlight, l.gate.Queued())
		}
	})
}

// saturated is the latency of a cluster that commits 500 checks per second.
func (l *load) saturated(int) time.Duration {
	l.busyUntil = time.Now().Add(max(time.Until(l.busyUntil), 0) + 2*time.Millisecond)
	return time.Until(l.busyUntil)
}

// send starts count checks, one per gap, and waits for all of them.
func (l *load) send(ctx context.Context, count int, gap time.Duration, latency func(i int) time.Duration) {
	for i := range count {
		l.running.Go(func() {
			began := time.Now()
			slot, ok := l.gate.Enter(ctx, 4*time.Second)
			l.mu.Lock()
			defer l.mu.Unlock()
			if ok {
				took := latency(i)
				l.served, l.longestWait, l.inServer = l.served+1, max(l.longestWait, time.Since(began)), max(l.inServer, took)
				l.running.Go(func() {
					time.Sleep(took)
					l.gate.Leave(slot, true)
				})
			} else if time.Since(began) == 0 {
				l.shedOnArrival++
			}
		})
		time.Sleep(gap)
	}
	l.running.Wait()
}

func TestBurstIsPacedAndServed(t *testing.T) {
	simulate(t, func(t *testing.T, l *load) {
		l.send(t.Context(), 1500, 0, l.saturated)
		if l.served != 1500 || l.inServer > 400*time.Millisecond {
			t.Errorf("served %d of 1500, with up to %v in flight", l.served, l.inServer)
		}
	})
}

// At three times the capacity, the cluster stays busy and fast, and most of the excess is shed on arrival.
func TestOverloadIsShedEarly(t *testing.T) {
	testtier.Slow(t)
	simulate(t, func(t *testing.T, l *load) {
		began := time.Now()
		l.send(t.Context(), 15_000, time.Second/1500, l.saturated)
		shed := int(l.gate.Shed())
		if l.served < 5000 || l.served+shed != 15_000 || l.shedOnArrival < shed*3/4 ||
			l.inServer > 400*time.Millisecond || time.Since(began) > 11*time.Second {
			t.Errorf("served %d and shed %d (%d on arrival) in %v, with up to %v in flight",
				l.served, shed, l.shedOnArrival, time.Since(began), l.inServer)
		}
	})
}

// The holders may be overloaded while this node's CPUs are free. Their latency is uneven then,
// which must not raise the bound.
func TestUnevenOverloadStaysBounded(t *testing.T) {
	testtier.Slow(t)
	for name, latency := range map[string]func(l *load, i int) time.Duration{
		"some checks are fast": func(l *load, i int) time.Duration {
			if i%16 == 0 {
				return 10 * time.Millisecond
			}
			return l.saturated(i)
		},
		"the holder stalls": func(l *load, i int) time.Duration {
			if i%500 == 200 {
				l.busyUntil = l.busyUntil.Add(450 * time.Millisecond)
			}
			return l.saturated(i)
		},
	} {
		simulate(t, func(t *testing.T, l *load) {
			l.send(t.Context(), 6000, time.Second/1500, func(int) time.Duration { return latency(l, l.served) })
			if l.served < 1500 || l.inServer > time.Second {
				t.Errorf("%s: served %d, with up to %v in flight", name, l.served, l.inServer)
			}
		})
	}
}

func TestLatencyIsNoOverload(t *testing.T) {
	testtier.Slow(t)
	for name, c := range map[string]struct {
		latency func(i int, elapsed time.Duration) time.Duration
		maxWait time.Duration
	}{
		"slow disk":        {func(int, time.Duration) time.Duration { return 100 * time.Millisecond }, 100 * time.Millisecond},
		"one holder fails": {func(i int, at time.Duration) time.Duration { return time.Duration(i%2) * (3*time.Second - at) }, 0},
		"one slow heir":    {func(i int, _ time.Duration) time.Duration { return time.Duration(i%3/2) * time.Second }, 0},
		"most checks wait": {
			func(i int, at time.Duration) time.Duration {
				return time.Duration(min(i%10, 1)) * (3*time.Second - at)
			}, 400 * time.Millisecond,
		},
		"slow disk, then all checks wait": {func(i int, at time.Duration) time.Duration {
			if i < 500 { // checks are still queued then, because the bound starts low
				return 200 * time.Millisecond
			}
			return 3*time.Second - at
		}, 400*time.Millisecond + timing.SyncLatency},
		"all checks wait": {func(_ int, at time.Duration) time.Duration { return 3*time.Second - at }, 400 * time.Millisecond},
	} {
		simulate(t, func(t *testing.T, l *load) {
			began := time.Now()
			l.send(t.Context(), 4000, time.Millisecond, func(i int) time.Duration { return c.latency(i, time.Since(began)) })
			if l.served != 4000 || l.longestWait > c.maxWait {
				t.Errorf("%s: served %d of 4000, after up to %v in the queue", name, l.served, l.longestWait)
			}
		})
	}
}

// A node that is short of CPU starts no further checks during a failover. They wait for its end.
func TestFailoverDuringCongestionShedsNothing(t *testing.T) {
	testtier.Slow(t)
	simulate(t, func(t *testing.T, l *load) {
		l.gate.yield = func() { time.Sleep(busyYield) }
		began := time.Now()
		l.send(t.Context(), 6000, time.Second/1200, func(int) time.Duration {
			if at := time.Since(began); at > time.Second {
				return max(3*time.Second-at, 20*time.Millisecond)
			}
			return 160 * time.Millisecond
		})
		if l.served != 6000 {
			t.Errorf("served %d of 6000", l.served)
		}
	})
}

// Checks that wait for a slow node can fill all slots at a low rate. The next one may not need that node.
func TestOnlyOverloadShedsAtEndOfWait(t *testing.T) {
	for name, tt := range map[string]struct {
		othersQueued       int
		isShedding, admits bool
	}{
		"a short queue":    {othersQueued: minInFlight - 1, admits: true},
		"a long queue":     {othersQueued: minInFlight},
		"a known overload": {isShedding: true},
	} {
		simulate(t, func(t *testing.T, l *load) {
			const maxWait = 100 * time.Millisecond
			if tt.isShedding {
				l.gate.shedUntil = time.Now().Add(2 * maxWait)
			}
			var others sync.WaitGroup
			defer others.Wait()
			others.Go(func() {
				l.send(t.Context(), minInFlight+tt.othersQueued, 0, func(int) time.Duration { return time.Second })
			})
			synctest.Wait()
			began := time.Now()
			slot, ok := l.gate.Enter(t.Context(), maxWait)
			if ok != tt.admits || time.Since(began) != maxWait {
				t.Errorf("%s: Enter = %t after %v, want %t after %v", name, ok, time.Since(began), tt.admits, maxWait)
			}
			if ok {
				l.gate.Leave(slot, false)
			}
		})
	}
}

func TestCanceledChecksLeaveTheQueue(t *testing.T) {
	simulate(t, func(t *testing.T, l *load) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		l.send(ctx, 200, 0, l.saturated)
		if l.served != minInFlight || l.gate.Shed() != 0 {
			t.Errorf("served %d and shed %d, expected %d and 0", l.served, l.gate.Shed(), minInFlight)
		}
	})
}

// Checks that stall for lack of CPU are no reason to start more of them.
func TestStarvedNodeDoesNotWiden(t *testing.T) {
	simulate(t, func(t *testing.T, l *load) {
		l.gate.yield = func() { time.Sleep(busyYield) }
		l.send(t.Context(), 200, 0, func(int) time.Duration { return 5 * time.Second })
		if l.served != minInFlight {
			t.Errorf("%d checks were started, expected %d", l.served, minInFlight)
		}
	})
}

// Neither is a stall of a node that has just had to shed checks.
func TestSheddingNodeDoesNotWiden(t *testing.T) {
	simulate(t, func(t *testing.T, l *load) {
		l.gate.shedUntil = time.Now().Add(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		defer cancel()
		l.send(ctx, 100, 0, func(int) time.Duration { return 5 * time.Second })
		if l.served != minInFlight {
			t.Errorf("%d checks were started, expected %d", l.served, minInFlight)
		}
	})
}

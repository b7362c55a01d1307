package shed

import (
	"bytes"
	"context"
	"log/slog"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// startGate runs a gate until the test ends. wait sets its scheduler latency.
func startGate(t *testing.T, c Config) (g *Gate, wait func(time.Duration)) {
	t.Helper()
	waits := make(chan time.Duration, 1)
	now := time.Duration(0)
	c.Waits = func() time.Duration {
		select {
		case now = <-waits:
		default:
		}
		return now
	}
	if c.Memory == nil {
		c.Memory = func() float64 { return 0 }
	}
	g = NewGate(c)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = g.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return g, func(d time.Duration) { waits <- d }
}

// enterConcurrently returns how many of n requests were admitted, and the longest wait.
func enterConcurrently(t *testing.T, g *Gate, n int, p Priority) (in int, took time.Duration) {
	t.Helper()
	results := make(chan bool, n)
	began := time.Now()
	for range n {
		go func() {
			ok := g.Enter(t.Context(), API, p)
			if ok {
				g.Leave()
			}
			results <- ok
		}()
	}
	for range n {
		if <-results {
			in++
		}
	}
	return in, time.Since(began)
}

// useCPUs sets GOMAXPROCS until the test ends.
func useCPUs(t *testing.T, n int) {
	t.Helper()
	before := runtime.GOMAXPROCS(n)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
}

// Overload rejects reads, queues checks, and admits refunds immediately. The rate of checks scales
// with the number of CPUs.
func TestPriorities(t *testing.T) {
	for _, cpus := range []int{1, 4} {
		t.Run(strconv.Itoa(cpus), func(t *testing.T) {
			useCPUs(t, cpus)
			testPriorities(t)
		})
	}
}

func testPriorities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		g, wait := startGate(t, Config{MaxCalls: 1 << 20, Log: slog.New(slog.NewTextHandler(&log, nil))})
		wantAllAdmitted := func(p Priority) {
			t.Helper()
			if in, took := enterConcurrently(t, g, 1000, p); in != 1000 || took != 0 {
				t.Errorf("%d of 1,000 %vs were admitted within %v, want all immediately", in, p, took)
			}
		}
		for p := range priorities {
			wantAllAdmitted(p)
		}
		wait(time.Second)
		time.Sleep(2*time.Second + tick/2) // between ticks, so that every request sees the same number of them
		if !g.Stats().Overloaded {
			t.Error("not overloaded after two seconds of long waits")
		}
		if in, took := enterConcurrently(t, g, 1000, Read); in != 0 || took != 0 {
			t.Errorf("%d of 1,000 reads were admitted within %v, want none immediately", in, took)
		}
		room := int(minBatch) * runtime.GOMAXPROCS(0) * int(defaultDelay/tick) // admitted within one queue timeout
		in, took := enterConcurrently(t, g, 2*room, Check)
		if in < room || in > room*5/4 || took < defaultDelay || took > defaultDelay+2*tick {
			t.Errorf("%d of %d checks were admitted within %v, want about half, and the others rejected after half a second",
				in, 2*room, took)
		}
		if got := count(g, API, Check); got != uint64(2*room-in) {
			t.Errorf("%d checks counted, want %d", got, 2*room-in)
		}
		wantAllAdmitted(Vital)
		wantAllAdmitted(Give)
		if got := g.Stats(); got.Calls != 0 || got.Held != 0 {
			t.Errorf("Stats = %+v after all, want nothing in flight", got)
		}
		wait(0)
		time.Sleep(10 * time.Second)
		for p := range priorities {
			wantAllAdmitted(p)
		}
		for _, line := range []string{"overloaded; shedding", "overload ended"} {
			if n := strings.Count(log.String(), line); n != 1 {
				t.Errorf("the log says %q %d times, want once:\n%s", line, n, &log)
			}
		}
	})
}

func count(g *Gate, e Entry, p Priority) uint64 {
	for _, c := range g.Stats().Counts {
		if c.Entry == e && c.Priority == p {
			return c.Shed
		}
	}
	return 0
}

func TestBriefSpikeIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, wait := startGate(t, Config{})
		wait(time.Second)
		time.Sleep(gracePeriod - tick)
		wait(0)
		time.Sleep(time.Second)
		if g.Stats().Overloaded {
			t.Error("overloaded after a short time of long waits")
		}
	})
}

func TestQueueRespectsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, wait := startGate(t, Config{})
		wait(time.Second)
		time.Sleep(2 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		began := time.Now()
		if g.Wait(ctx, GRPC, Check) {
			t.Error("admitted immediately, want queued")
		}
		if took := time.Since(began); took != 0 {
			t.Errorf("a caller who waits for 20ms was rejected after %v, want immediately", took)
		}
		ctx, cancel = context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, cancel)
		for g.Wait(ctx, GRPC, Check) { // until the deadline is too close
		}
		if took := time.Since(began); took != 100*time.Millisecond {
			t.Errorf("a caller who goes away after 100ms was held for %v", took)
		}
	})
}

func TestMaxCalls(t *testing.T) {
	g := NewGate(Config{MaxCalls: 8})
	enter := func(n int, p Priority) (in int) {
		for range n {
			if g.Enter(t.Context(), API, p) {
				in++
			}
		}
		return in
	}
	for _, c := range []struct {
		p    Priority
		want int
	}{{Check, 8}, {Read, 0}, {Give, 2}, {Vital, 20}} {
		if got := enter(20, c.p); got != c.want {
			t.Errorf("%d of 20 %vs were admitted, want %d", got, c.p, c.want)
		}
	}
	for range 30 {
		g.Leave()
	}
	if got := enter(20, Check); got != 8 {
		t.Errorf("%d of 20 checks were admitted when all had left, want 8", got)
	}
}

func TestMemoryPressureOverloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var parts atomic.Int64
		parts.Store(95)
		g, wait := startGate(t, Config{Delay: Never, Memory: func() float64 { return float64(parts.Load()) / 100 }})
		wait(time.Minute)
		time.Sleep(time.Second)
		if !g.Stats().Overloaded {
			t.Error("not overloaded with 95% of memory in use")
		}
		parts.Store(50)
		time.Sleep(time.Second)
		if g.Stats().Overloaded {
			t.Error("overloaded with memory to spare and Delay set to Never")
		}
	})
}

func TestNilGateAdmitsAll(t *testing.T) {
	var g *Gate
	if !g.Enter(t.Context(), API, Read) || !g.Wait(t.Context(), API, Read) || len(g.Stats().Counts) != 0 {
		t.Error("a nil gate rejects or counts, want neither")
	}
	g.Leave()
}

func TestLatencyMeterDetectsContention(t *testing.T) {
	useCPUs(t, 1)
	w := newLatencyMeter()
	stop := make(chan struct{})
	var busy sync.WaitGroup
	defer busy.Wait()
	for range 64 {
		busy.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					for i := range 1_000_000 {
						_ = i * i
					}
				}
			}
		})
	}
	defer close(stop)
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if w.p90() > 10*time.Millisecond {
			return
		}
	}
	t.Error("64 busy goroutines never raised scheduler latency above 10 ms")
}

func BenchmarkEnter(b *testing.B) {
	g, ctx := NewGate(Config{}), b.Context()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if g.Enter(ctx, API, Check) {
				g.Leave()
			}
		}
	})
}

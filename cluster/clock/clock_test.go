package clock

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// A machine simulates a correct system clock, and a counter for each processor. Each reading of a clock or counter takes some ns.
type machine struct {
	now   int64  // ns
	hertz uint64 // ticks of each counter in a second
	ahead []int64
	on    int // the processor on which the clock runs
	asked int // number of readings of the system's clock

	interrupts bool // every tenth reading of the system's clock takes long
}

func newMachine() *machine { return &machine{now: 1, hertz: 2_096_017_000, ahead: []int64{0}} }

func (m *machine) system() time.Duration {
	m.now += 30
	m.asked++
	now := time.Duration(m.now)
	if m.interrupts && m.asked%10 == 0 {
		m.now += 100_000
	}
	return now
}

func (m *machine) ticks() uint64 {
	m.now += 10
	return uint64(m.now/1000*int64(m.hertz/1000)/1000 + m.now%1000*int64(m.hertz/1000)/1000_000 + m.ahead[m.on])
}

// change sets the rate of the counter from this moment on.
func (m *machine) change(hertz uint64) {
	was := m.ticks()
	m.hertz = hertz
	m.ahead[0] += int64(was) - int64(m.ticks())
}

// A judged value records the largest errors of a clock's readings, in ns.
type judged struct {
	ahead, behind, back int64
	asked               float64 // the share of readings that used the system's clock
}

// judge reads c about every 5 µs for a second.
func (m *machine) judge(c *Clock) (j judged) {
	random := rand.New(rand.NewPCG(1, 2))
	asked, readings, last := m.asked, 0, int64(0)
	for end := m.now + int64(time.Second); m.now < end; readings++ {
		m.now += random.Int64N(10_000)
		m.on = random.IntN(len(m.ahead))
		before := m.now
		got := int64(c.Now())
		j.ahead, j.behind, j.back = max(j.ahead, got-m.now), max(j.behind, before-got), max(j.back, last-got)
		last = got
	}
	j.asked = float64(m.asked-asked) / float64(readings)
	return j
}

// Whatever happens to the machine, a Clock is never ahead, is at most a microsecond behind, and never steps back. It uses the
// counter again at once, or soon if the counter's rate has changed. If the processors' counters differ by much, it mostly reads
// the system's clock, and a later reading may be behind an earlier one.
func TestMachine(t *testing.T) {
	for name, tt := range map[string]struct {
		happens func(m *machine)
		trial   int64
	}{
		"nothing":       {func(*machine) {}, firstTrial},
		"stall":         {func(m *machine) { m.now += int64(time.Minute) }, firstTrial},
		"suspend":       {func(m *machine) { m.ahead[0] += int64(m.hertz) }, firstTrial},
		"reset":         {func(m *machine) { m.ahead[0] = -int64(m.ticks()) }, firstTrial},
		"jump":          {func(m *machine) { m.ahead[0] += 1 << 50 }, firstTrial},
		"slowed":        {func(m *machine) { m.change(m.hertz + m.hertz/2000) }, firstTrial},
		"hurried":       {func(m *machine) { m.change(m.hertz - m.hertz/2000) }, firstTrial},
		"interruptions": {func(m *machine) { m.interrupts = true }, firstTrial},
		"move":          {func(m *machine) { m.hertz *= 2 }, 2 * firstTrial},
		"processors":    {func(m *machine) { m.ahead = append(m.ahead, 1<<40) }, firstTrial},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine()
			c := newClock(m.system, m.ticks, true)
			m.judge(c)
			tt.happens(m)
			j := m.judge(c)
			if j.ahead > 0 || j.behind > 1200 {
				t.Errorf("%d ns ahead and %d ns behind, want 0 and at most 1200", j.ahead, j.behind)
			}
			if len(m.ahead) == 1 && (j.back > 0 || j.asked > 0.05) {
				t.Errorf("%d ns back, %.0f %% by the system's clock, want 0 and at most 5 %%", j.back, 100*j.asked)
			}
			if got := c.from.Load().trial; got != tt.trial {
				t.Errorf("the pace is measured over %v, want %v", time.Duration(got), time.Duration(tt.trial))
			}
		})
	}
}

// A Clock detects two faults only at its next reading of the system's clock: a move to a machine whose counter has another rate,
// and processors whose counters differ by less than a stretch. Until then it is wrong by less than a stretch.
func TestFoundOut(t *testing.T) {
	for name, happens := range map[string]func(m *machine){
		"twice as fast":     func(m *machine) { m.change(2 * m.hertz) },
		"processors differ": func(m *machine) { m.ahead = append(m.ahead, 100_000) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine()
			c := newClock(m.system, m.ticks, true)
			m.judge(c)
			happens(m)
			if j := m.judge(c); j.ahead > stretch || j.behind > stretch {
				t.Errorf("%d ns ahead, %d ns behind, want at most %d", j.ahead, j.behind, stretch)
			}
			for range 10 {
				m.judge(c)
			}
			if len(m.ahead) == 1 {
				if j := m.judge(c); j.ahead > 0 || j.behind > 1200 || j.asked > 0.05 {
					t.Errorf("afterwards %d ns ahead, %d behind, %.0f %% by the system's clock", j.ahead, j.behind, 100*j.asked)
				}
				return
			}
			if trial := c.from.Load().trial; trial < 10*firstTrial {
				t.Errorf("after 11 s counters that differ are tried for %v, want more and more", time.Duration(trial))
			}
		})
	}
}

// The function judge detects a planted bug: a Clock that never reads the system's clock again.
func TestPlanted(t *testing.T) {
	m := newMachine()
	c := newClock(m.system, m.ticks, true)
	m.judge(c)
	a := *c.from.Load()
	a.good = 1 << 62
	c.from.Store(&a)
	if j := m.judge(c); j.behind < 100_000 {
		t.Errorf("a clock that does not look again is %d ns behind, want it to be found", j.behind)
	}
}

// This machine's Clock agrees with the system's clock.
func TestSystem(t *testing.T) {
	const most = 10 * time.Microsecond // the promise is 1 µs; the rest allows for corrections of the system's clock during the test
	base := time.Now()
	c := New(base)
	counted := 0
	for time.Since(base) < 200*time.Millisecond {
		before := time.Since(base)
		got := c.Now()
		if after := time.Since(base); got < before-most || got > after+most {
			t.Fatalf("Now is %v, want %v to %v", got, before, after)
		}
		if c.from.Load().good != 0 {
			counted++
		}
	}
	t.Logf("%d readings by the counter, which is steady: %v", counted, steady())
}

// A goroutine never reads a time earlier than one that it received from another goroutine.
func TestTogether(t *testing.T) {
	const most = 10 * time.Microsecond // a processor may read the counter before it receives the other goroutine's time
	c := New(time.Now())
	var (
		mu   sync.Mutex
		last time.Duration // guarded by mu
		all  sync.WaitGroup
	)
	for range max(4, runtime.GOMAXPROCS(0)) {
		all.Go(func() {
			for mine := time.Duration(0); mine < 100*time.Millisecond; {
				mu.Lock()
				now := c.Now()
				if now < last-most {
					t.Errorf("Now is %v after it was %v", now, last)
				}
				last = max(last, now)
				mu.Unlock()
				if now < mine-most {
					t.Errorf("Now is %v after it was %v for the same goroutine", now, mine)
				}
				mine = now
			}
		})
	}
	all.Wait()
}

// In a bubble, a Clock returns exactly the bubble's time.
func TestBubble(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		base := time.Now()
		c := New(base)
		for i := range 1000 {
			time.Sleep(time.Duration(i) * time.Millisecond)
			for range 100 {
				if got, want := c.Now(), time.Since(base); got != want {
					t.Fatalf("Now is %v, want %v", got, want)
				}
			}
		}
		if c.from.Load().trial != 0 {
			t.Error("the clock of a bubble goes by the counter")
		}
	})
}

// BenchmarkNow compares the cost of reading a Clock with that of reading the system's clock.
func BenchmarkNow(b *testing.B) {
	base := time.Now()
	c := New(base)
	b.Run("Clock", func(b *testing.B) {
		for b.Loop() {
			c.Now()
		}
	})
	b.Run("System", func(b *testing.B) {
		for b.Loop() {
			time.Since(base)
		}
	})
}

package clock

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestFollowsSynctestClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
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
	})
}

// A fakeHost's monotonic clock is the bubble's.
type fakeHost struct {
	booted             time.Time
	suspended, stepped time.Duration
	delay              time.Duration // preemption before and after each reading of the uptime
	walls, uptimes     int           // readings
}

func (h *fakeHost) wall() time.Time {
	h.walls++
	return time.Now().Add(h.suspended + h.stepped)
}

func (h *fakeHost) uptime() (time.Duration, bool) {
	h.uptimes++
	time.Sleep(h.delay)
	defer time.Sleep(h.delay)
	return time.Since(h.booted) + h.suspended, true
}

func TestFirstReadingAfterResumeCountsSuspension(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base, host := time.Now(), &fakeHost{booted: time.Now().Add(-time.Hour), suspended: time.Minute}
		c := newClock(base, host.wall, host.uptime)
		for range 4 {
			if got, want := c.Now(), time.Since(base)+host.suspended-time.Minute; got != want {
				t.Fatalf("Now is %v, want %v", got, want)
			}
			host.suspended += time.Second
			time.Sleep(probeInterval)
		}
	})
}

func TestClockStepOrPreemptionIsNotSuspension(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base, host := time.Now(), &fakeHost{booted: time.Now(), delay: time.Second}
		c := newClock(base, host.wall, host.uptime)
		for _, host.delay = range []time.Duration{0, time.Minute, 0} {
			time.Sleep(time.Second)
			host.stepped += time.Hour
			if want := time.Since(base); c.Now() != want {
				t.Errorf("with a delay of %v, %v count as suspension", host.delay, time.Duration(c.suspended.Load()))
			}
		}
	})
}

func TestFrequentReadingsShareProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := &fakeHost{booted: time.Now()}
		c := newClock(time.Now(), host.wall, host.uptime)
		host.uptimes = 0
		for range 1000 {
			c.Now()
			time.Sleep(probeInterval / 100)
		}
		if host.walls != 10 || host.uptimes != 1 {
			t.Errorf("10 intervals took %d readings of the wall clock and %d system calls, want 10 and 1", host.walls, host.uptimes)
		}
	})
}

func TestCountsTimeThatMonotonicClockMisses(t *testing.T) {
	if runtime.GOOS != "linux" && runtime.GOOS != "darwin" {
		t.Skip("this system has no second clock")
	}
	base := time.Now().Add(-2 * time.Hour)
	c := New(base)
	c.base = base.Add(time.Hour) // as if the monotonic clock had stopped for one of those hours
	if got, most := c.Now(), time.Since(base)+time.Millisecond; got < 2*time.Hour-time.Minute || got > most {
		t.Errorf("Now is %v, want 2h", got)
	}
}

func BenchmarkNow(b *testing.B) {
	c := New(time.Now())
	b.Run("clock", func(b *testing.B) {
		for b.Loop() {
			c.Now()
		}
	})
	b.Run("monotonic", func(b *testing.B) {
		for b.Loop() {
			_ = time.Since(c.base)
		}
	})
}

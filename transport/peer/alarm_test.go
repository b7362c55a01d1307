package peer

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/protocol"

	"github.com/noriahq/noria/cluster/clock"
)

// The alarm is the one timer that expires all peer requests. Its clock skips stalls of this
// process, so that they are not blamed on the peer. OpCoreMessage is a control message.

// skipClock returns an offset; adding to it simulates a stall at node a. Call it before the clock is read.
func (f *testPair) skipClock() (ahead *atomic.Int64) {
	ahead = new(atomic.Int64)
	base := time.Now()
	f.a.alarm.time = func() instant { return time.Since(base) + instant(ahead.Load()) }
	return ahead
}

const longStall = 10 * time.Second

func TestLocalStallIsNotPeerSilence(t *testing.T) {
	for _, c := range []struct {
		name         string
		stall, takes time.Duration
		want         error
	}{
		{"a stall longer than the wait", 4 * slowWait, slowWait - checkInterval, nil},
		{"and a peer that is silent after it", 4 * slowWait, 2 * slowWait, protocol.ErrPeerSilent},
		{"no stall", 0, 2 * slowWait, protocol.ErrPeerSilent},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, _ := newSlowPair(t, c.takes)
				ahead := f.skipClock()
				if req := sendControl(f.peer, time.Second); req.Err != nil {
					t.Fatalf("control message: %v", req.Err)
				}
				time.AfterFunc(checkInterval/2, func() { ahead.Add(int64(c.stall)) })
				took, err := f.forward(extendableRequest())
				if !errors.Is(err, c.want) || took > slowWait+2*tick {
					t.Errorf("Send = %v after %v without the stall, want %v", err, took, c.want)
				}
			})
		})
	}
}

// A request made between a stall and the next alarm has a normal timeout.
func TestStallBeforeAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newSlowPair(t, 0)
		ahead := f.skipClock()
		if req := sendControl(f.peer, time.Second); req.Err != nil {
			t.Fatalf("control message: %v", req.Err)
		}
		f.host.freeze()
		if took, err := f.forward(extendableRequest()); !errors.Is(err, protocol.ErrPeerSilent) || took < slowWait {
			t.Fatalf("Send of a frozen peer: %v after %v, want ErrPeerSilent after %v", err, took, slowWait)
		}
		waits := protocol.NewRequest() // keeps the alarm running
		waits.Op, waits.Wait = protocol.OpCoreMessage, time.Hour
		f.peer.Send(waits)
		time.Sleep(2*probeInterval + checkInterval/2)
		ahead.Add(int64(longStall))
		for _, probe := range []string{"the first", "the next"} {
			if took, err := f.forward(extendableRequest()); !errors.Is(err, protocol.ErrPeerSilent) ||
				took < slowWait || took > slowWait+checkInterval+tick {
				t.Errorf("%s Send after a stall: %v after %v, want ErrPeerSilent after %v", probe, err, took, slowWait)
			}
			time.Sleep(2 * probeInterval)
		}
	})
}

func TestStallExtensionIsBounded(t *testing.T) {
	const stall = 30 * time.Millisecond
	for name, talks := range map[string]time.Duration{"a silent peer": 0, "a peer that sends other responses": 3 * slowMaxWait} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, heartbeat := newSlowPair(t, time.Minute)
				ahead := f.skipClock()
				heartbeat(talks, func() {})
				req := extendableRequest()
				if talks == 0 {
					req.Wait = slowMaxWait - 1
				}
				began := f.a.alarm.time()
				f.peer.Send(req)
				for done := false; !done; {
					select {
					case <-req.Finished():
						done = true
					case <-time.After(checkInterval / 2):
						ahead.Add(int64(stall))
					}
				}
				took, most := f.a.alarm.time()-began, slowMaxWait+maxStallExtension
				if !errors.Is(req.Err, protocol.ErrPeerSilent) || took < most || took > most+3*(stall+checkInterval) {
					t.Errorf("Send: %v after %v of real time, want ErrPeerSilent after %v", req.Err, took, most)
				}
			})
		})
	}
}

func TestStallDoesNotShortenRTT(t *testing.T) {
	for name, at := range map[string]time.Duration{
		"the alarm runs after the response": 1, "the alarm runs before the response": checkInterval - 1,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, _ := newSlowPair(t, checkInterval/2)
				ahead := f.skipClock()
				if req := sendControl(f.peer, slowWait); req.Err != nil { // keeps the alarm running
					t.Fatalf("control message: %v", req.Err)
				}
				time.Sleep(at)
				ahead.Add(int64(longStall))
				if took, err := f.forward(extendableRequest()); err != nil || took != checkInterval/2 {
					t.Fatalf("Send: %v after %v, want a response after %v", err, took, checkInterval/2)
				}
				before := f.a.count.batches.Load()
				for range 2 {
					f.peer.Send(extendableRequest())
					synctest.Wait()
				}
				if got := f.a.count.batches.Load() - before; got != 2 {
					t.Errorf("%d batches are in flight to a high-latency peer, want 2", got)
				}
			})
		})
	}
}

func TestClockIsMonotonicAndSkipsStalls(t *testing.T) {
	var wall atomic.Int64
	a := newAlarm(func() instant { return instant(wall.Load()) })
	var readers sync.WaitGroup
	var done atomic.Bool
	for range 2 {
		readers.Go(func() {
			for last := instant(0); !done.Load(); {
				now := a.clock()
				if now < last {
					t.Errorf("the clock steps back from %v to %v", last, now)
					return
				}
				last = now
			}
		})
	}
	for i := range 10_000 {
		wake := a.clock() + checkInterval
		if i%7 == 0 {
			wake = never
		}
		now := a.expect(wake)
		wall.Add(int64(longStall))
		want := after(now, longStall)
		if wake != never {
			want = wake + stallThreshold
		}
		if got := a.clock(); got != want {
			t.Fatalf("%v after the alarm set its timer from %v to %v the clock is %v, want %v", longStall, now, wake, got, want)
		}
	}
	done.Store(true)
	readers.Wait()
}

func TestStallBeforeFirstAlarmIsSkipped(t *testing.T) {
	wall := instant(0)
	a := newAlarm(func() instant { return wall })
	a.open(clock.NewTimer(false))
	defer a.close()
	a.scheduleBy(after(a.clock(), slowWait))
	wall = longStall
	if got := a.clock(); got != checkInterval+stallThreshold {
		t.Errorf("the clock is %v after a stall, want %v", got, checkInterval+stallThreshold)
	}
}

func TestClockReadRacingExpect(t *testing.T) {
	var a *alarm
	wall, meanwhile := instant(0), func() {}
	a = newAlarm(func() instant {
		f := meanwhile
		meanwhile = func() {}
		f()
		return wall
	})
	meanwhile = func() {
		a.expect(checkInterval)
		wall = longStall
	}
	if got := a.clock(); got != checkInterval+stallThreshold {
		t.Errorf("the clock is %v after a stall, want %v", got, checkInterval+stallThreshold)
	}
}

// A stall is skipped at every point of queuing a request.
func TestStallWhileQueuing(t *testing.T) {
	for readsBeforeStall := range int64(8) {
		synctest.Test(t, func(t *testing.T) {
			f, _ := newSlowPair(t, checkInterval/2)
			base := time.Now()
			var reads, stallAfter atomic.Int64
			f.a.alarm.time = func() instant {
				if n := reads.Add(1); stallAfter.Load() != 0 && n > stallAfter.Load() {
					return time.Since(base) + 4*slowWait
				}
				return time.Since(base)
			}
			if _, err := f.forward(extendableRequest()); err != nil { // opens the stream
				t.Fatal(err)
			}
			synctest.Wait()
			stallAfter.Store(reads.Load() + readsBeforeStall)
			if _, err := f.forward(extendableRequest()); err != nil {
				t.Errorf("Send with a stall after %d clock reads: %v", readsBeforeStall, err)
			}
		})
	}
}

package core

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// An idleCluster ticks its cores only as Core.NextTick schedules.
type idleCluster struct {
	*testCluster
	next  map[ring.Member]bucket.Instant // next tick
	ticks map[ring.Member]int
}

func newIdleCluster(t *testing.T, ids ...ring.Member) *idleCluster {
	t.Helper()
	tc := &idleCluster{newTestCluster(t, ids...), map[ring.Member]bucket.Instant{}, map[ring.Member]int{}}
	for id, c := range tc.cores {
		c.Wake = func() { tc.next[id] = min(tc.next[id], tc.now+bucket.Instant(c.Config.Tick)) }
	}
	return tc
}

func (tc *idleCluster) advance(d time.Duration) {
	for end := tc.now + bucket.Instant(d); tc.now < end; tc.now += bucket.Instant(time.Millisecond) {
		for _, id := range sortedKeys(tc.cores) {
			c := tc.cores[id]
			if tc.now >= tc.next[id] {
				c.Tick(tc.now)
				tc.ticks[id]++
				tc.next[id] = tc.now + bucket.Instant(c.NextTick(tc.now))
			}
		}
		tc.exchange()
	}
}

func TestIdleCoreTicksOnlyForHeartbeats(t *testing.T) {
	for _, test := range []struct {
		ids  []ring.Member
		most int // ticks in ten seconds
	}{
		{[]ring.Member{"a"}, 10},
		{[]ring.Member{"a", "b", "c"}, 41},
		{[]ring.Member{"a", "b", "c", "G"}, 41},
	} {
		tc := newIdleCluster(t, test.ids...)
		tc.advance(time.Second)
		clear(tc.ticks)
		tc.advance(10 * time.Second)
		for id, ticks := range tc.ticks {
			if ticks > test.most {
				t.Errorf("of %v, %s ticked %d times in 10 s, want at most %d", test.ids, id, ticks, test.most)
			}
		}
		if got := tc.holders(); strings.Contains(got, "-") {
			t.Errorf("%v stopped deciding while idle: %s", test.ids, got)
		}
	}
}

func TestIdleHolderReplicatesWithinTick(t *testing.T) {
	tc := newIdleCluster(t, "a", "b")
	tc.advance(time.Second)
	for i := range 10 { // at various heartbeat phases
		tc.holders() // calls Decides without a change, like a denial
		tc.advance(time.Duration(i) * 13 * time.Millisecond)
		tc.sent = nil
		tc.takeTokens(0, "key", 1)
		tc.advance(simTick + time.Millisecond)
		if len(tc.sent) != 1 || !strings.HasSuffix(tc.sent[0], "replicate") {
			t.Errorf("%d: messages within a tick of a decision are %q, want one to replicate it", i, tc.sent)
		}
		tc.advance(100 * time.Millisecond)
	}
}

// Holder and heir tick once for a change, and no more after its reply.
func TestQuietChangeCostsOneTick(t *testing.T) {
	tc := newIdleCluster(t, "a", "b")
	tc.advance(5 * time.Second)
	a, p := tc.cores["a"], strings.Index(tc.holders(), "a")
	tc.advance(time.Second)
	clear(tc.ticks)
	const changes = 100
	for range changes {
		tc.sent = nil
		if _, err := a.Store.Take(tc.now, p, &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: changes}, Cost: 1}); err != nil {
			t.Fatal(err)
		}
		tc.advance(simTick + time.Millisecond)
		if len(tc.sent) != 1 {
			t.Fatalf("messages within a tick of a change are %q, want one to replicate it", tc.sent)
		}
		tc.advance(79 * time.Millisecond)
	}
	if tc.ticks["a"] > changes+20 || tc.ticks["b"] > 45 {
		t.Errorf("for %d changes in 10 s, the holder ticked %d times, and the heir %d", changes, tc.ticks["a"], tc.ticks["b"])
	}
}

// After a stall, a node first collects the charges that others admitted meanwhile.
func TestStallClosesPartitions(t *testing.T) {
	tc := newIdleCluster(t, "a", "b", "c")
	frozen := tc.cores["a"]
	frozen.AwaitCharges, frozen.StallAfter = true, 50*time.Millisecond
	tc.advance(time.Second)
	frozen.Open(frozen.Takeovers()) // from startup
	held := frozen.Held()
	if held == 0 || !frozen.Decides(tc.now) {
		t.Fatalf("a holds %d partitions and decides: %v, which this test needs", held, frozen.Decides(tc.now))
	}
	for _, pause := range []time.Duration{10 * time.Millisecond, 400 * time.Millisecond, 2 * time.Second} {
		tc.advance(100 * time.Millisecond)
		tc.now += bucket.Instant(pause)
		isLate := pause > 300*time.Millisecond // longer than its idle interval
		if frozen.Decides(tc.now) == isLate {
			t.Errorf("after a pause of %v, a decides: %v", pause, !isLate)
		}
		tc.advance(30 * time.Millisecond)
		if pause < frozen.Fence && len(frozen.takeovers) > 0 {
			t.Errorf("after a pause of %v, charges are collected though no request needs them", pause)
		}
		frozen.ReportStall()
		closed := frozen.Takeovers()
		if pause < frozen.Fence && (isLate != (len(closed) == held) || !isLate && len(closed) > 0) {
			t.Errorf("after a pause of %v, %d of %d partitions are closed", pause, len(closed), held)
		}
		for _, p := range closed {
			if frozen.Holds(p.Partition) {
				t.Errorf("a decides on partition %d, which is closed", p.Partition)
			}
		}
		frozen.Open(closed)
		for _, p := range closed {
			if !frozen.Holds(p.Partition) {
				t.Errorf("a does not decide on partition %d, which is open again", p.Partition)
			}
		}
	}
}

func TestGatewayIdlesDuringHandoffs(t *testing.T) {
	tc := newIdleCluster(t, "a", "b", "c", "G")
	tc.setMembers("a", "b", "-c", "G")
	tc.advance(time.Second)
	clear(tc.ticks)
	tc.advance(10 * time.Second)
	if tc.ticks["G"] > 10 {
		t.Errorf("the gateway ticked %d times in 10 s, want at most 10", tc.ticks["G"])
	}
}

// A draining gateway need not wait for views to converge.
func TestGatewayKeepsNothing(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "G")
	tc.views["G"] = tc.views["G"][1:]
	tc.updateView("G")
	if tc.cores["G"].MustStay() {
		t.Error("Keeps = true, want false")
	}
}

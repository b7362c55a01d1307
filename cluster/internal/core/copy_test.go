package core

import (
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// heldBy returns a partition that c holds.
func heldBy(c *Core) int {
	return slices.IndexFunc(c.parts, func(q partition) bool { return q.state == holding })
}

// Periodic replication may take a change and lose it, so Copy's message must be self-sufficient.
func TestCopyAfterLostChanges(t *testing.T) {
	slots, quota := bucket.Limit{Burst: 10, Window: bucket.Concurrency}, bucket.Limit{Burst: 10}
	for name, c := range map[string]struct {
		limit  bucket.Limit
		settle *bucket.Settlement // of a 4-token reservation; nil to test the reservation itself
		id     string             // for Copy
		after  time.Duration      // when the heir's tokens are counted
		want   int64
	}{
		"slot":         {limit: slots, id: "r", want: 6},
		"reservation":  {limit: quota, id: "r", want: 6},
		"release":      {limit: slots, settle: &bucket.Settlement{}, want: 10},
		"renewal":      {limit: slots, settle: &bucket.Settlement{Renew: 3 * time.Minute}, after: 2 * time.Minute, want: 6},
		"lower cost":   {limit: quota, settle: &bucket.Settlement{Cost: 1}, want: 9},
		"no cost":      {limit: quota, settle: &bucket.Settlement{}, want: 10},
		"greater cost": {limit: quota, settle: &bucket.Settlement{Cost: 7}, want: 3},
	} {
		t.Run(name, func(t *testing.T) {
			tc := newTestCluster(t, "a", "b", "c")
			a := tc.cores["a"]
			p := heldBy(a)
			r := &bucket.Request{Key: "k", Limit: c.limit, Cost: 4, ID: "r", Reserve: time.Minute, Durability: bucket.Sync}
			if d, err := a.Store.Take(tc.now, p, r); err != nil || !d.Allowed {
				t.Fatal(d, err)
			}
			if st := c.settle; st != nil {
				tc.advance(100 * time.Millisecond)
				st.Key, st.ID = "k", "r"
				if got, err := a.Store.Settle(tc.now, p, st); err != nil || !got.Known {
					t.Fatal(got, err)
				}
			}
			a.Tick(tc.now)
			a.Outbox() // these messages never arrive
			o, ok := a.Copy(tc.now, ring.Partition(p), "k", c.id, false)
			if !ok || o.To == "" {
				t.Fatalf("Copy = %+v, %v, want a message for the heir", o, ok)
			}
			tc.deliver("a", o)
			heir := tc.cores[o.To].Replicas
			heir.Hold(p)
			d, err := heir.Take(tc.now+bucket.Instant(c.after), p, &bucket.Request{Key: "k", Limit: c.limit})
			if err != nil || d.Remaining != c.want {
				t.Errorf("the heir has %d left (%v), want %d", d.Remaining, err, c.want)
			}
			if got := heir.ExportReserved(tc.now, p); len(got) != 1 || got[0].Settled != (c.settle != nil && c.settle.Renew == 0) {
				t.Errorf("the heir has the reservations %+v", got)
			}
			if again, _ := a.Store.Change(tc.now, p, "k", "", false); len(again.Reserved) > 0 {
				t.Errorf("confirmed reservations are sent again: %+v", again.Reserved)
			}
		})
	}
}

func TestTickResendsCopyOnlyIfNeeded(t *testing.T) {
	for name, c := range map[string]struct {
		isLost, lowers bool
		later          int64 // cost of a following async request
		isRepeated     bool
	}{
		"arrived":      {},
		"lost":         {isLost: true, isRepeated: true},
		"refund":       {lowers: true, isRepeated: true},
		"later charge": {later: 1, isRepeated: true},
	} {
		t.Run(name, func(t *testing.T) {
			tc := newTestCluster(t, "a", "b")
			a, quota := tc.cores["a"], bucket.Limit{Burst: 10}
			p := heldBy(a)
			take := func(s *store.Store, cost int64) int64 {
				d, err := s.Take(tc.now, p, &bucket.Request{Key: "k", Limit: quota, Cost: cost})
				if err != nil {
					t.Fatal(err)
				}
				return d.Remaining
			}
			take(a.Store, 4)
			o, _ := a.Copy(tc.now, ring.Partition(p), "k", "", c.lowers)
			want := take(a.Store, c.later)
			if c.isLost {
				a.Done(tc.now, o, nil)
			} else {
				tc.deliver("a", o)
			}
			a.Tick(tc.now)
			if got := len(a.feed.changes) > 0; got != c.isRepeated {
				t.Errorf("the Tick has changes: %v, want %v", got, c.isRepeated)
			}
			tc.advance(time.Second)
			heir := tc.cores["b"].Replicas
			heir.Hold(p)
			if take(heir, 0) != want {
				t.Errorf("the heir has %d left, want %d", take(heir, 0), want)
			}
		})
	}
}

// Acknowledging a reservation's older state does not confirm a newer one.
func TestCopyAfterLateConfirmation(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a := tc.cores["a"]
	p := heldBy(a)
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 1, Window: bucket.Concurrency}, Cost: 1, ID: "r", Reserve: time.Minute}
	if _, err := a.Store.Take(tc.now, p, r); err != nil {
		t.Fatal(err)
	}
	a.Tick(tc.now)
	if _, err := a.Store.Settle(tc.now, p, &bucket.Settlement{Key: "k", ID: "r"}); err != nil {
		t.Fatal(err)
	}
	tc.exchange()
	if c, _ := a.Store.Change(tc.now, p, "k", "", false); len(c.Reserved) != 1 || !c.Reserved[0].Settled {
		t.Errorf("the message has %+v, want the release", c.Reserved)
	}
}

func TestCopyNeedsNoHeir(t *testing.T) {
	const needless, message, impossible = "needless", "sent", "impossible"
	cutOff := func(tc *testCluster) {
		tc.split([]ring.Member{"a"}, []ring.Member{"b", "c"})
		tc.setMembers("a")
		tc.setMembers("b", "c")
		tc.settle()
	}
	for name, c := range map[string]struct {
		then func(tc *testCluster)
		want string
	}{
		"the key has no bucket": {func(*testCluster) {}, message},
		"the others have left": {func(tc *testCluster) {
			tc.setMembers("a", "-b", "-c")
			tc.settle()
			tc.setMembers("a")
		}, needless},
		"handed off": {func(tc *testCluster) {
			tc.setMembers("-a", "b", "c")
			tc.settle()
		}, message}, // until a quorum knows of the handoff
		"alone in a network partition": {cutOff, impossible},
		"merged after a network partition": {func(tc *testCluster) {
			cutOff(tc)
			tc.drop = nil
			tc.setMembers("-a", "b", "c")
			tc.settle()
		}, impossible},
	} {
		tc := newTestCluster(t, "a", "b", "c")
		p := heldBy(tc.cores["a"])
		c.then(tc)
		got := message
		if o, ok := tc.cores["a"].Copy(tc.now, ring.Partition(p), "k", "", false); !ok {
			got = needless
		} else if o.To == "" {
			got = impossible
		}
		if got != c.want {
			t.Errorf("%s: a replica is %s, want %s", name, got, c.want)
		}
	}
}

package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A quotaKey is the key "k" of a partition, under a quota of 1,000 tokens.
type quotaKey struct {
	tc    *testCluster
	store *store.Store
	part  int
}

// take returns the remaining tokens. A nonempty id makes a reservation.
func (k quotaKey) take(cost int64, id string) int64 {
	k.tc.t.Helper()
	r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 1000}, Cost: cost, ID: id}
	if id != "" {
		r.Reserve = time.Minute
	}
	d, err := k.store.Take(k.tc.now, k.part, r)
	if err != nil || !d.Allowed {
		k.tc.t.Fatalf("Take(%d, %q) = %+v, %v", cost, id, d, err)
	}
	return d.Remaining
}

func (k quotaKey) settle(cost int64, id string) {
	k.tc.t.Helper()
	if _, err := k.store.Settle(k.tc.now, k.part, &bucket.Settlement{Key: "k", ID: id, Cost: cost}); err != nil {
		k.tc.t.Fatal(err)
	}
}

// at fails the key over to c's replica.
func (k quotaKey) at(c *Core) quotaKey {
	c.Replicas.Hold(k.part)
	return quotaKey{k.tc, c.Replicas, k.part}
}

// The settlement's message is lost, but a later one includes its effect, so a retry at the heir
// must change nothing.
func TestLostSettlementCountsOnce(t *testing.T) {
	for name, c := range map[string]struct {
		cost int64 // the final cost of a reservation of 10 tokens
		then func(k quotaKey)
	}{
		"another settlement":  {1, func(k quotaKey) { k.settle(2, "other") }},
		"a check":             {1, func(k quotaKey) { k.take(20, "") }},
		"another reservation": {1, func(k quotaKey) { k.take(20, "next") }},
		"a greater cost":      {15, func(k quotaKey) { k.take(20, "") }},
		"many reservations": {1, func(k quotaKey) {
			for i := range 150 {
				k.take(1, fmt.Sprint(i))
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			tc := newTestCluster(t, "a", "b")
			a := tc.cores["a"]
			k := quotaKey{tc, a.Store, heldBy(a)}
			k.take(100, "")
			k.take(10, "r")
			k.take(10, "other")
			tc.settle()

			k.settle(c.cost, "r")
			a.Tick(tc.now)
			a.Outbox() // these messages are lost
			c.then(k)
			a.Tick(tc.now)
			tc.exchange()

			heir := k.at(tc.cores["b"])
			heir.settle(c.cost, "r")
			if got, want := heir.take(0, ""), k.take(0, ""); got != want {
				t.Errorf("the heir has %d tokens left, want %d", got, want)
			}
			if again, _ := a.Store.Change(tc.now, k.part, "k", "", false); len(again.Reserved) > 0 {
				t.Errorf("confirmed reservations are sent again: %+v", again.Reserved)
			}
		})
	}
}

// Only the former heir acknowledges the settlement.
func TestLostSettlementAtNextHeir(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	a := tc.cores["a"]
	k := quotaKey{tc, a.Store, heldBy(a)}
	k.take(100, "")
	k.take(10, "r")
	tc.settle()
	former, next := ring.Member("b"), ring.Member("c")
	if a.rings.heirOf(k.part).id != former {
		former, next = next, former
	}
	tc.setMembers("a", "-"+former, next)
	exchange := func(reachesNext bool) { // the next heir's replies are late
		a.Tick(tc.now)
		for _, o := range a.Outbox() {
			if o.To == former {
				tc.deliver("a", o)
			} else if reachesNext {
				tc.cores[next].Receive(tc.now, "a", o.Msg)
			}
		}
	}
	exchange(true)
	k.settle(1, "r")
	exchange(false)
	want := k.take(20, "")
	exchange(true)

	heir := k.at(tc.cores[next])
	heir.settle(1, "r")
	if got := heir.take(0, ""); got != want {
		t.Errorf("the next heir has %d tokens left, want %d", got, want)
	}
}

func TestFullHeirDoesNotConfirm(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a := tc.cores["a"]
	small, err := store.New(store.Config{Partitions: simPartitions, MaxReservations: 1})
	if err != nil {
		t.Fatal(err)
	}
	tc.cores["b"].Replicas = small
	k := quotaKey{tc, a.Store, heldBy(a)}
	isConfirmed := func(id string) bool {
		o, _ := a.Copy(tc.now, ring.Partition(k.part), "k", id, false)
		r := tc.cores["b"].Receive(tc.now, "a", o.Msg)
		a.Done(tc.now, o, r)
		return r.Known && len(r.unconfirmed)+len(r.DeposedBy) == 0
	}
	for i := range 5 {
		k.take(1, fmt.Sprint(i))
		if got, want := isConfirmed(fmt.Sprint(i)), i < 4; got != want {
			t.Errorf("reservation %d is confirmed: %v, want %v", i, got, want)
		}
	}
	k.settle(1, "0")
	isConfirmed("0")
	if ok, has := isConfirmed(""), small.ExportReserved(tc.now, k.part); !ok || len(has) != 5 {
		t.Errorf("the heir has room again, confirms: %v, and has %+v, want all 5", ok, has)
	}
}

package core

import (
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// maxUndercount returns how many consumed tokens (debt) a merge may lose. After a network
// partition, an old copy has reservations and a new copy has other charges. The merge takes the
// maximum, so refunding those reservations undercounts.
func (k *simReservedKey) maxUndercount() int64 {
	back, taken := int64(0), int64(0)
	from, to := forever, time.Duration(0)
	for _, b := range k.all {
		if b.mayBeLost && b.settled && b.settledAt >= b.lostAt {
			back += max(b.cost-b.settlement.Charged, 0)
			from, to = min(from, b.lostAt), max(to, b.settledAt)
		}
	}
	for _, b := range k.all {
		if b.admitted && b.at >= from && b.at < to {
			taken += b.cost
		}
	}
	return min(back, taken)
}

// The simulator tolerates exactly that amount.
func TestUndercountAfterMerge(t *testing.T) {
	quota, lost, other := bucket.Limit{Burst: 60}, &simReservation{id: "lost", cost: 3}, &simReservation{id: "other", cost: 2}
	k := &simReservedKey{name: "k", limit: quota, all: []*simReservation{lost, other}}
	isolated, next := simStore(), simStore()
	for b, at := range map[*simReservation]*store.Store{lost: isolated, other: next} {
		b.k, b.admitted = k, true
		if _, err := at.Take(0, 0, &bucket.Request{Key: k.name, Limit: quota, Cost: b.cost, ID: b.id, Reserve: time.Minute}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(isolated.Import(0, 0, next.Export(0, 0)), isolated.ImportReserved(0, 0, next.ExportReserved(0, 0))); err != nil {
		t.Fatal(err)
	}
	said, err := isolated.Settle(0, 0, &bucket.Settlement{Key: k.name, ID: lost.id})
	if err != nil {
		t.Fatal(err)
	}
	lost.mayBeLost, lost.lostAt, lost.settled, lost.settlement, lost.settledAt = true, time.Second, true, said, 3*time.Second
	st, _ := isolated.State(0, 0, k.name)
	other.at = 2 * time.Second
	if least, _ := new(sim).usage(k); st.Debt != least {
		t.Errorf("the bucket owes %d, and should owe %d at least", st.Debt, least)
	}
	for _, at := range []time.Duration{0, 4 * time.Second} {
		other.at = at
		if k.maxUndercount() != 0 {
			t.Errorf("%d tokens may be hidden of those taken at %v", k.maxUndercount(), at)
		}
	}
}

package core

import (
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// hiddenDebt returns how many used tokens of k may be missing from the debt of its bucket. This can happen after a network cut.
// An old copy of the bucket has reservations that the new copy lacks, and clients took other tokens from the new copy. When both
// copies are merged, only the larger debt counts. If the old reservations then give tokens back, the debt becomes too small.
func (k *simBooked) hiddenDebt() int64 {
	back, taken := int64(0), int64(0)
	from, to := open, time.Duration(0)
	for _, b := range k.all {
		if b.forgiven && b.settled && b.settledAt >= b.lost {
			back += max(b.cost-b.settlement.Charged, 0)
			from, to = min(from, b.lost), max(to, b.settledAt)
		}
	}
	for _, b := range k.all {
		if b.admitted && b.at >= from && b.at < to {
			taken += b.cost
		}
	}
	return min(back, taken)
}

// After a merge with an old copy, a bucket may owe fewer tokens than were used: see hiddenDebt. The simulator allows exactly that
// difference, and only if clients took tokens from the new copy.
func TestHidden(t *testing.T) {
	quota, lost, other := bucket.Limit{Burst: 60}, &simBooking{id: "lost", cost: 3}, &simBooking{id: "other", cost: 2}
	k := &simBooked{simKey: simKey{name: "k", limit: quota}, all: []*simBooking{lost, other}}
	cut, next := simStore(), simStore()
	for b, at := range map[*simBooking]*bucket.Store{lost: cut, other: next} {
		b.k, b.admitted = k, true
		if _, err := at.Take(0, 0, &bucket.Request{Key: k.name, Limit: quota, Cost: b.cost, ID: b.id, Reserve: time.Minute}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(cut.Import(0, 0, next.Export(0, 0)), cut.ImportReserved(0, 0, next.ExportReserved(0, 0))); err != nil {
		t.Fatal(err)
	}
	said, err := cut.Settle(0, 0, &bucket.Settlement{Key: k.name, ID: lost.id})
	if err != nil {
		t.Fatal(err)
	}
	lost.forgiven, lost.lost, lost.settled, lost.settlement, lost.settledAt = true, time.Second, true, said, 3*time.Second
	st, _ := cut.State(0, 0, k.name)
	other.at = 2 * time.Second
	if least, _ := new(sim).owed(k); st.Debt != least {
		t.Errorf("the bucket owes %d, and should owe %d at least", st.Debt, least)
	}
	for _, at := range []time.Duration{0, 4 * time.Second} {
		other.at = at
		if k.hiddenDebt() != 0 {
			t.Errorf("%d tokens may be hidden of those taken at %v", k.hiddenDebt(), at)
		}
	}
}

package core

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// A busyBudget is a key at node a with busyCalls reservations of 10 tokens. Nine in ten are settled for 5.
type busyBudget struct {
	*testCluster
	part int
}

const (
	busyCalls = 4000
	busyDebt  = busyCalls*5 + busyCalls/10*5
)

func newBusyBudget(t *testing.T, ids ...ring.Member) busyBudget {
	t.Helper()
	tc := newTestCluster(t, ids...)
	b := busyBudget{tc, strings.Index(tc.holders(), "a")}
	for i := range busyCalls {
		r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 1e6}, Cost: 10, ID: strconv.Itoa(i), Reserve: time.Hour}
		if _, err := tc.cores["a"].Store.Take(tc.now, b.part, r); err != nil {
			t.Fatal(err)
		}
		if i%10 > 0 {
			b.settleCall("a", i)
		}
		if i%100 == 99 {
			tc.advance(time.Millisecond)
		}
	}
	tc.cores["a"].DefersExport = true
	return b
}

// settleCall settles for 5 tokens, and returns the debt (consumed tokens).
func (b busyBudget) settleCall(at ring.Member, call int) int64 {
	b.t.Helper()
	s := b.cores[at].Store
	if got, err := s.Settle(b.now, b.part, &bucket.Settlement{Key: "k", ID: strconv.Itoa(call), Cost: 5}); err != nil || !got.Known {
		b.t.Fatalf("call %d: %+v, %v; expected it to be known", call, got, err)
	}
	st, _ := s.State(b.now, b.part, "k")
	return st.Debt
}

func TestDeferredExportIsSnapshot(t *testing.T) {
	b := newBusyBudget(t, "a")
	a := b.cores["a"]
	deferred := a.exportParcels(b.now, b.part, a.Store, Parcel{})
	if slices.ContainsFunc(deferred, func(pl Parcel) bool { return len(pl.Reserved) > 0 }) {
		t.Error("reservations are exported during the step, expected none")
	}
	a.DefersExport = false
	expected := Messages(a.exportParcels(b.now, b.part, a.Store, Parcel{}))
	b.settleCall("a", 0)
	a.Store.Drop(b.part)
	if !slices.EqualFunc(Messages(deferred), expected, func(x, y *Message) bool { return bytes.Equal(x.Append(nil), y.Append(nil)) }) {
		t.Error("the messages differ, expected the same bytes")
	}
}

func TestHandoffImportsReservationsIncrementally(t *testing.T) {
	b, most := newBusyBudget(t, "a", "b"), 0
	b.dropReply = func(_, _ ring.Member, _ *Message) bool {
		if c := b.cores["b"].parts[b.part].incoming().get(); c != nil {
			most = max(most, len(c.parcel().Reserved))
		}
		return false
	}
	b.setMembers("-a", "b")
	b.settle()
	if bound := endedBatchSize + busyCalls/10; most == 0 || most > bound {
		t.Errorf("%d reservations waited for their import, expected 1 to %d", most, bound)
	}
	for i := range busyCalls {
		if got, expected := b.settleCall("b", i), int64(busyDebt-5*(i/10+1)); got != expected {
			t.Fatalf("the debt is %d after call %d, expected %d", got, i, expected)
		}
	}
}

// In any order of arrival, no reservation is imported before the buckets, as Store.ImportReserved requires.
func TestEndedReservationsFollowTheirBuckets(t *testing.T) {
	b := newBusyBudget(t, "a")
	a := b.cores["a"]
	a.DefersExport = false
	parcels := a.exportParcels(b.now, b.part, a.Store, Parcel{Partition: ring.Partition(b.part)})
	for seed := range uint64(10) {
		h, to := newAssembly(b.now, version{}, &parcels[0]), simStore()
		for _, i := range rand.New(rand.NewPCG(seed, 1)).Perm(len(parcels)) {
			h.add(&parcels[i])
			h.importEarly(b.now, to)
			if _, hasBucket := to.State(b.now, b.part, "k"); !hasBucket && len(to.ExportReserved(b.now, b.part)) > 0 {
				t.Fatalf("seed %d: reservations are imported before their bucket", seed)
			}
		}
	}
}

// The holder crashes mid-handoff, and an unreplicated settlement is retried.
func TestAbandonedHandoffKeepsRefund(t *testing.T) {
	b := newBusyBudget(t, "a", "b", "c")
	heir := b.cores["a"].rings.heirOf(b.part).id
	b.drop = func(from, _ ring.Member, m *Message) bool {
		return from == "a" && slices.ContainsFunc(m.Parts, func(pl Parcel) bool {
			return int(pl.Partition) == b.part && (m.Kind == Replicate || m.Kind == Handoff && pl.Chunk > 28)
		})
	}
	b.settleCall("a", 0)
	b.setMembers("-a", "b", "c")
	for end := b.now + bucket.Instant(5*time.Second); len(b.cores[heir].Store.ExportReserved(b.now, b.part)) == 0; {
		b.advance(time.Millisecond)
		if b.now > end {
			t.Fatal("no ended reservations were imported, expected some")
		}
	}
	delete(b.cores, "a")
	b.setMembers("b", "c")
	b.advance(10 * time.Second)
	if got := b.settleCall(heir, 0); got != busyDebt-5 {
		t.Errorf("the debt is %d, expected %d", got, busyDebt-5)
	}
}

// Whatever order a handoff's messages arrive in, each open reservation can be refunded in full.
func TestReorderedHandoffKeepsRefunds(t *testing.T) {
	const calls, burst = 8, 100
	limit := bucket.Limit{Tokens: 1, Per: time.Hour, Burst: burst}
	for seed := range uint64(10) {
		rng, tc := rand.New(rand.NewPCG(seed, 1)), newTestCluster(t, "a", "b")
		a, b, p := tc.cores["a"], tc.cores["b"], strings.Index(tc.holders(), "a")
		for i := range calls {
			r := &bucket.Request{Key: "k", Limit: limit, Cost: 10, ID: strconv.Itoa(i), Reserve: time.Hour}
			if _, err := a.Store.Take(tc.now, p, r); err != nil {
				t.Fatal(err)
			}
		}
		a.sizes, tc.shuffle = transferSizes{parcelEntries: 1, messageParcels: 1}, rng
		tc.setMembers("-a", "b")
		tc.settle()
		for _, i := range rng.Perm(calls) {
			if _, err := b.Store.Settle(tc.now, p, &bucket.Settlement{Key: "k", ID: strconv.Itoa(i), Cost: 1}); err != nil {
				t.Fatal(err)
			}
		}
		if d, err := b.Store.Take(tc.now, p, &bucket.Request{Key: "k", Limit: limit}); err != nil || d.Remaining != burst-calls {
			t.Errorf("seed %d: %d tokens remain, want %d; error: %v", seed, d.Remaining, burst-calls, err)
		}
	}
}

// Checks continue while a holder exports a partition. A request ID or hold without its charge would make
// a retry free, or refund another request's token.
func TestExportIsConsistentDuringChecks(t *testing.T) {
	tc := newTestCluster(t, "a")
	a, done := tc.cores["a"], make(chan struct{})
	go func() {
		defer close(done)
		for i := range uint64(500) {
			r := &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 1e6}, Cost: 1, ID: strconv.FormatUint(i, 10)}
			if _, err := a.Store.TakeFor(tc.now, []store.Item{{Request: r}}, store.Attempt{Coordinator: 1, Number: i + 1}); err != nil {
				t.Error(err)
			}
			runtime.Gosched()
		}
	}()
	for isLast := false; !isLast; runtime.Gosched() {
		select {
		case <-done:
			isLast = true
		default:
		}
		var debt, ids, holds int
		for _, pl := range a.exportParcels(tc.now, 0, a.Store, Parcel{}) {
			for _, st := range pl.States {
				if st.Key == "k" {
					debt = int(st.Debt)
				}
			}
			ids, holds = ids+len(pl.IDs), holds+len(pl.Reserved)
		}
		if ids != debt || holds != debt || isLast && debt != 500 {
			t.Errorf("the copy has %d charges, %d request IDs and %d holds", debt, ids, holds)
			isLast = true
		}
	}
	<-done
}

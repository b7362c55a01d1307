package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func newPairWithRoom(t *testing.T, reservations int) *replicaPair {
	c := Config{Partitions: 1, Epoch: pairEpoch(), MaxReservations: reservations}
	p := &replicaPair{t: t, holder: storeOf(t, c), heir: storeOf(t, c)}
	p.holder.Track(true)
	return p
}

// A key that switches limits parks its debt with copies of its reservations. These must not crowd
// out other keys' reservations or copies.
func TestCopiesLeaveRoomForReservations(t *testing.T) {
	p := newPairWithRoom(t, 2)
	p.take(bucket.Request{Key: "bob", Limit: bucket.MustParseLimit(monthly), Cost: 1, ID: "id", Reserve: time.Minute})
	for i := range 3 * maxParked {
		p.take(bucket.Request{Key: "bob", Limit: bucket.MustParseLimit(fmt.Sprintf("window 1000 per %dm", i+2)), Cost: 1})
		p.flush()
	}
	p.reserve(monthly, "id", 15)
	p.useRate()
	for _, s := range []*Store{p.holder, p.heir} {
		if got := s.Stats().Reservations; got != 2 {
			t.Errorf("%d reservations are counted, want 2", got)
		}
	}
	third := bucket.Request{Key: "eve", Limit: bucket.MustParseLimit(monthly), Cost: 1, ID: "id", Reserve: time.Minute}
	if _, err := p.holder.Take(p.now, 0, &third); !errors.Is(err, bucket.ErrFull) {
		t.Errorf("a third reservation: %v, want ErrFull", err)
	}
	p.finish("id", 5)
	p.wantLeft(monthly, 95)
}

// A reservation that gets no copy counts once, with all its tokens.
func TestReservationWithoutCopy(t *testing.T) {
	p, other := newPairWithRoom(t, 2), newPair(t)
	for i := range 2*maxParked - 1 { // these leave room for one copy
		other.take(bucket.Request{Key: "bob", Limit: bucket.MustParseLimit(monthly), Cost: 1, ID: fmt.Sprint(i), Reserve: time.Minute})
	}
	other.take(bucket.Request{Key: "bob", Limit: bucket.MustParseLimit("1000/s"), Cost: 1})
	for _, r := range other.holder.ExportReserved(0, 0) {
		if r.kind() == kindReservationCopy {
			p.must(p.holder.ImportReserved(0, 0, []Reserved{r}))
		}
	}
	p.reserve(monthly, "copied", 10)
	p.reserve(monthly, "not copied", 15)
	p.useRate()
	p.spend(monthly, 1)
	p.wantLeft(monthly, 74)
	p.finish("copied", 0)
	p.finish("not copied", 0)
	p.wantLeft(monthly, 84)
}

// Keys over 503 bytes are parked under a hash, which Find and Import cannot resolve. The debt still
// counts when the key returns.
func TestParkedDebtOfLongKey(t *testing.T) {
	for length, want := range map[int]struct{ found, left int64 }{503: {1, 20}, 504: {0, 90}, bucket.MaxKey: {0, 90}} {
		key, left, stayed := strings.Repeat("k", length), newPair(t), newPair(t)
		spend := func(p *replicaPair, l string, cost int64) int64 {
			return p.take(bucket.Request{Key: key, Limit: bucket.MustParseLimit(l), Cost: cost}).Remaining
		}
		spend(stayed, monthly, 10)
		spend(left, monthly, 80)
		spend(left, "1000/s", 1)
		left.wait(time.Second)
		left.sweep()
		if found, _ := left.holder.Find(t.Context(), left.now, []Pattern{{}}, 1); int64(found[0].Count) != want.found {
			t.Errorf("%d bytes: Find returns %d keys, want %d", length, found[0].Count, want.found)
		}
		stayed.must(stayed.holder.Import(0, 0, left.holder.Export(left.now, 0)))
		if got := spend(stayed, monthly, 0); got != want.left {
			t.Errorf("%d bytes: %d are left after a merge, want %d", length, got, want.left)
		}
		spend(stayed, "1000/s", 1)
		stayed.wait(time.Second)
		if got := spend(stayed, monthly, 0); got != 20 {
			t.Errorf("%d bytes: %d are left after a return, want 20", length, got)
		}
	}
}

func BenchmarkLeaveAndReturn(b *testing.B) {
	for _, n := range []int{5_000, 50_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			p := &replicaPair{t: b, holder: storeOf(b, Config{Partitions: 1, MaxReservations: 4 * n})}
			for i := range n {
				p.reserve("quota 1000000000 per month", fmt.Sprint(i), 1)
			}
			for b.Loop() {
				p.spend("1000000000/s", 1)
				p.spend("quota 1000000000 per month", 1)
			}
		})
	}
}

// An expired reservation can still be settled, also after its key has returned to an earlier period.
func TestLateSettlementRefundsResumedPeriod(t *testing.T) {
	p, daily, monthly := newPair(t), bucket.MustParseLimit("quota 100 per day"), bucket.MustParseLimit("quota 100 per month")
	p.take(bucket.Request{Key: "ann", Limit: daily, Cost: 1})
	p.take(bucket.Request{Key: "ann", Limit: monthly, Cost: 30, ID: "call", Reserve: time.Minute})
	p.now += bucket.Instant(2 * time.Minute)
	level, err := p.holder.Level(p.now, 0, "ann", daily)
	if err != nil || level.Spent != 31 || level.Reserved != 0 {
		t.Errorf("got %+v, %v; want 31 tokens spent and none reserved", level, err)
	}
	p.take(bucket.Request{Key: "ann", Limit: daily, Cost: 1})
	p.settle(bucket.Settlement{Key: "ann", ID: "call", Cost: 5})
	for _, l := range []bucket.Limit{daily, monthly} {
		if left := p.take(bucket.Request{Key: "ann", Limit: l}).Remaining; left != 93 {
			t.Errorf("%v has %d tokens left, want 93", l, left)
		}
	}
}

// A parked debt includes an expired reservation even if there is no room for its copy.
func TestExpiredReservationCountsOnceInEachPeriod(t *testing.T) {
	p := newPairWithRoom(t, 1)
	var limits []bucket.Limit
	for days := range 2 * importFactor {
		limits = append(limits, bucket.Limit{Burst: 100, Window: bucket.Fixed, Per: time.Duration(days+1) * 24 * time.Hour})
	}
	p.take(bucket.Request{Key: "ann", Limit: limits[0], Cost: 30, ID: "call", Reserve: time.Minute})
	p.now += bucket.Instant(2 * time.Minute)
	for _, l := range limits {
		p.take(bucket.Request{Key: "ann", Limit: l, Cost: 1})
	}
	for _, l := range limits {
		if left, want := p.take(bucket.Request{Key: "ann", Limit: l}).Remaining, int64(70-len(limits)); left != want {
			t.Errorf("%v has %d tokens left, want %d", l, left, want)
		}
	}
}

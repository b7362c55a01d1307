package share

import (
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// An incurred cost drains the share (this node's fraction of the limit), and reaches the next holder in full.
func TestIncurredCostDrainsShare(t *testing.T) {
	for _, text := range []string{"10/s burst 20", "window 20 per 1s"} {
		s, l := newShares(), limitOf(t, text)
		lost, now := 5*second, 7*second // the share of one of two members has 10 tokens at now
		one := bucket.Request{Key: "k", Limit: l, Cost: 1}
		take := func(now bucket.Instant) bucket.Decision {
			if IsRate(&l) {
				return s.Take(now, lost, 2, 0, &one)
			}
			return s.TakeWindow(now, lost, 2, 0, 0, &one)
		}
		if d := take(now); !d.Allowed {
			t.Fatalf("%s: %+v, want a token of the share", text, d)
		}
		if !s.AddCost(now, lost, 2, 0, &bucket.Request{Key: "k", Limit: l, Cost: 1000, ID: "x"}) {
			t.Fatal("no room")
		}
		if d := take(now); d.Allowed {
			t.Errorf("%s: %+v after a cost of 1000, want it denied", text, d)
		}
		if d := take(now + 5*bucket.Instant(time.Second)); !d.Allowed {
			t.Errorf("%s: %+v after 5s, want a token of the share again", text, d)
		}
		sum := int64(0)
		for _, d := range s.TakeCharges(100, allReachable) {
			sum += d.Request.Cost
			s.Delivered(d)
		}
		if sum != 1002 || len(s.byID) != 0 {
			t.Errorf("%s: %d are due and %d are left, want 1002 and none", text, sum, len(s.byID))
		}
	}
}

// The 20-token overdraft is repaid at the new rate, capped at the share's capacity.
func TestOverdraftSurvivesResize(t *testing.T) {
	const now = 5 * second
	for _, c := range []struct {
		limit   string
		members []int // at each charge, then at the request
		want    time.Duration
	}{
		{"10/s burst 1000", []int{2, 2, 2}, 4200 * time.Millisecond},
		{"10/s burst 1000", []int{2, 2, 4}, 8400 * time.Millisecond},
		{"10/s burst 1000", []int{2, 4, 4}, 8400 * time.Millisecond},
		{"10/s burst 1000", []int{4, 4, 2}, 4200 * time.Millisecond},
		{"10/s burst 1000", []int{4, 2, 1}, 2100 * time.Millisecond},
		{"10/s burst 1000", []int{4, 2, 4}, 8400 * time.Millisecond},
		{"10/s burst 40", []int{2, 2, 8}, 4800 * time.Millisecond}, // the last share can hold only 5 tokens
	} {
		s, r := newShares(), bucket.Request{Key: "k", Limit: limitOf(t, c.limit), Cost: 10}
		for i, members := range c.members[:2] {
			r.ID = strconv.Itoa(i)
			if !s.AddCost(now, now, members, 0, &r) {
				t.Fatal("no room")
			}
		}
		r.ID, r.Cost = "", 1
		for range 2 {
			if d := s.Take(now, now, c.members[2], 0, &r); d.Allowed || d.RetryAfter.Round(time.Microsecond) != c.want {
				t.Errorf("%s among %v members: %+v, want a token after %v", c.limit, c.members, d, c.want)
			}
		}
	}
}

func TestSettlementKeepsOutcome(t *testing.T) {
	s := newShares()
	s.Take(7*second, 5*second, 2, 0, &bucket.Request{Key: "k", Limit: limitOf(t, "10/s"), Cost: 1, ID: "x", Reserve: time.Minute})
	want := bucket.Settlement{Key: "k", ID: "x", Outcome: bucket.Cleared}
	s.Settle([]bucket.Settlement{want})
	if got := s.Delivered(s.TakeCharges(100, allReachable)[0]); got == nil || *got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A charge may create the key's bucket after a cold start, so it must say how that bucket starts.
func TestAggregateChargeKeepsColdStart(t *testing.T) {
	for _, want := range []bucket.ColdStart{bucket.Full, bucket.Empty} {
		s := newShares()
		s.Take(7*second, 5*second, 2, 0, &bucket.Request{Key: "k", Limit: limitOf(t, "10/s burst 20"), Cost: 1, ColdStart: want})
		if got := s.TakeCharges(100, allReachable); len(got) != 1 || got[0].Request.ColdStart != want {
			t.Errorf("charges are %+v, want one with cold start %v", got, want)
		}
	}
}

// The next holder is charged only for the requests that were not refunded.
func TestRefundedCostIsNotCharged(t *testing.T) {
	for refunds := range int64(3) {
		s := newShares()
		r := bucket.Request{Key: "k", Limit: limitOf(t, "10/s burst 20"), Cost: 3, OnLost: bucket.Share}
		for range 2 {
			if d := s.Take(2*second, 0, 2, 0, &r); !d.Allowed {
				t.Fatalf("take: %+v", d)
			}
		}
		for range refunds {
			s.Refund(&r)
		}
		sum := int64(0)
		for _, c := range s.TakeCharges(100, allReachable) {
			sum += c.Request.Cost
		}
		if want := (2 - refunds) * r.Cost; sum != want {
			t.Errorf("after %d refunds, %d are due, want %d", refunds, sum, want)
		}
	}
}

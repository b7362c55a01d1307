package share

import (
	"fmt"
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// The loss is the moment when a key's holder became unreachable. What a share admits is owed to the
// next holder: TakeCharges dequeues those charges, and PutBack requeues one. ColdStart Empty treats
// lost buckets as spent.

const second = bucket.Instant(time.Second)

func allReachable(ring.Partition) bool { return true }

// newShares returns Shares (a node's 1/N of each limit while the holder is lost) with Instant 0 at midnight.
func newShares() *Shares {
	return New(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC), 1000)
}

func limitOf(t testing.TB, s string) bucket.Limit {
	l, err := bucket.ParseLimit(s)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestPutBackRestoresSweptShare(t *testing.T) {
	s, l := newShares(), limitOf(t, "30/m burst 10")
	r := bucket.Request{Key: "k", Limit: l, Cost: 1}
	if d := s.Take(20*second, 0, 5, 7, &r); !d.Allowed {
		t.Fatalf("take: %+v", d)
	}
	charges := s.TakeCharges(10, allReachable)
	if len(charges) != 1 {
		t.Fatalf("%d charges are due, want one", len(charges))
	}
	s.Sweep(100*second, func(ring.Partition) bucket.Instant { return 100 * second })
	if len(s.byKey) != 0 {
		t.Fatal("the share was not dropped, which this test needs")
	}
	s.PutBack(charges[0])
	if again := s.TakeCharges(10, allReachable); len(again) != 1 || again[0].Request.Cost != 1 ||
		again[0].Request.Key != "k" || again[0].Partition != 7 {
		t.Errorf("due again: %+v, want the same charge", again)
	}
}

func TestShareRetryAfterIsExact(t *testing.T) {
	for _, text := range []string{"100/m", "20/m", "10/h", "1/s burst 1", "100/s burst 5", "3/7s", "1/d"} {
		for _, cost := range []int64{1, 5} {
			for _, members := range []int{2, 3, 7} {
				l := limitOf(t, text)
				if cost > l.Burst {
					continue
				}
				t.Run(fmt.Sprintf("%s of %d among %d", text, cost, members), func(t *testing.T) { followRetryAfter(t, l, cost, members) })
			}
		}
	}
}

func followRetryAfter(t *testing.T, l bucket.Limit, cost int64, members int) {
	s, lost := newShares(), 5*second
	now := lost
	first := now
	for admitted := 0; admitted < 20; {
		d := s.Take(now, lost, members, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost})
		if !d.Allowed {
			now += bucket.Instant(d.RetryAfter)
			s.Sweep(now, func(ring.Partition) bucket.Instant { return lost })
			d = s.Take(now, lost, members, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost})
		}
		if !d.Allowed {
			t.Fatalf("a caller that honored RetryAfter is denied again after %d were admitted: %+v", admitted, d)
		}
		admitted++
		want := l.Refill(cost * int64(admitted*members))
		if took := now.Sub(first); took < want || took > want+time.Duration(admitted) {
			t.Fatalf("%d requests of %d tokens took %v, want %v", admitted, cost, took, want)
		}
	}
}

// The holder has granted the earlier tokens in between.
func TestShareBeginsEmptyAtEachLoss(t *testing.T) {
	for _, text := range []string{"20/s burst 30", "window 30 per 10s"} {
		s, req := newShares(), &bucket.Request{Key: "k", Limit: limitOf(t, text), Cost: 5}
		take := func(lost bucket.Instant) bucket.Decision {
			if IsRate(&req.Limit) {
				return s.Take(lost, lost, 3, 0, req)
			}
			return s.TakeWindow(lost, lost, 3, 0, 0, req)
		}
		denied := take(second)
		if again := take(second + bucket.Instant(denied.RetryAfter)); denied.Allowed || again.Allowed {
			t.Errorf("%s: %+v, and at the next loss %+v, want two denials", text, denied, again)
		}
	}
}

func TestShareRefillsWhileIdle(t *testing.T) {
	for after, want := range map[time.Duration]int{0: 0, time.Second: 5, 10 * time.Second: 50, time.Hour: 50} {
		s, got := newShares(), 0
		for s.Take(5*second+bucket.Instant(after), 5*second, 2, 0,
			&bucket.Request{Key: "k", Limit: limitOf(t, "10/s burst 100"), Cost: 1}).Allowed {
			got++
		}
		if got != want {
			t.Errorf("%v after the loss one share of two of 10/s burst 100 gives %d tokens, want %d", after, got, want)
		}
	}
}

type admission struct {
	at   bucket.Instant
	cost int64
}

// maxOvershoot returns the most tokens by which admissions exceeded a bucket that was empty at lost.
func maxOvershoot(l bucket.Limit, lost bucket.Instant, all []admission) float64 {
	rate := float64(l.Tokens) / float64(l.Per)
	worst := math.Inf(-1)
	consumed, at := float64(l.Burst), lost
	for _, a := range all {
		consumed = max(consumed-float64(a.at-at)*rate, 0) + float64(a.cost)
		at = a.at
		worst = max(worst, consumed-float64(l.Burst))
	}
	return worst
}

// drawAdmissions sends random requests and returns those admitted.
func drawAdmissions(t *rapid.T, l bucket.Limit, members int, maxCost int64) (all []admission) {
	nodes := make([]*Shares, members)
	for i := range nodes {
		nodes[i] = newShares()
	}
	now, lost := 100*second, 100*second
	for range rapid.IntRange(1, 200).Draw(t, "requests") {
		now += bucket.Instant(rapid.SampledFrom([]time.Duration{
			0, 0, 0, time.Microsecond, 70 * time.Millisecond, time.Second, time.Minute,
		}).Draw(t, "wait"))
		cost, s := rapid.Int64Range(1, maxCost).Draw(t, "cost"), nodes[rapid.IntRange(0, members-1).Draw(t, "member")]
		s.TakeCharges(10, allReachable) // shares that owe something are not swept
		s.Sweep(now, func(ring.Partition) bucket.Instant { return lost })
		if s.Take(now, lost, members, 0, &bucket.Request{Key: "k", Limit: l, Cost: cost}).Allowed {
			all = append(all, admission{now, cost})
		}
	}
	return all
}

// Together, shares never admit more than one bucket that was empty at the loss.
func TestSharesAreOneBucket(t *testing.T) {
	testtier.SkipUnderRace(t)
	rapid.Check(t, func(t *rapid.T) {
		l := bucket.Limit{
			Tokens: rapid.Int64Range(1, 50).Draw(t, "tokens"), Per: time.Second, Burst: rapid.Int64Range(10, 200).Draw(t, "burst"),
		}
		members := rapid.IntRange(2, 5).Draw(t, "members")
		all := drawAdmissions(t, l, members, l.Burst/int64(members))
		if over := maxOvershoot(l, 100*second, all); over > 0.001 {
			t.Errorf("%d shares of %v admitted %.3f tokens more than one bucket", members, l, over)
		}
	})
}

// Each member may accumulate at most one request above its fraction of the burst.
func TestSharesSaveUpForOneRequest(t *testing.T) {
	testtier.SkipUnderRace(t)
	rapid.Check(t, func(t *rapid.T) {
		l := bucket.Limit{
			Tokens: rapid.Int64Range(1, 50).Draw(t, "tokens"), Per: time.Second, Burst: rapid.Int64Range(1, 20).Draw(t, "burst"),
		}
		members := rapid.IntRange(2, 5).Draw(t, "members")
		all := drawAdmissions(t, l, members, l.Burst)
		larger := l
		larger.Burst *= int64(members)
		if over := maxOvershoot(larger, 100*second, all); over > 0.001 {
			t.Errorf("%d shares of %v admitted %.3f tokens more than %v", members, l, over, larger)
		}
	})
}

func TestMaxOvershootFindsPlantedBugs(t *testing.T) {
	testtier.SkipUnderRace(t)
	l := limitOf(t, "10/s burst 100")
	for name, plant := range map[string]func(sh *share, now, lost bucket.Instant) bool{
		"begins anew": func(sh *share, now, lost bucket.Instant) bool {
			return (&share{emptyAt: lost, members: 2}).take(now, lost, 2, &l, 1).Allowed
		},
		"whole burst": func(sh *share, now, lost bucket.Instant) bool {
			held := now.Sub(sh.emptyAt) >= l.Refill(2)
			if held {
				sh.emptyAt += bucket.Instant(l.Refill(2))
			}
			return held
		},
	} {
		var all []admission
		nodes := []*share{{emptyAt: 0, members: 2}, {emptyAt: 0, members: 2}}
		for i := range 1000 {
			if plant(nodes[i%2], 60*second, 0) {
				all = append(all, admission{60 * second, 1})
			}
		}
		if over := maxOvershoot(l, 0, all); over < 1 {
			t.Errorf("%s: %.1f tokens too many, want at least 1", name, over)
		}
	}
}

func TestShareNeverExceedsItsRefill(t *testing.T) {
	rate, other := bucket.Limit{Tokens: 30, Per: time.Second, Burst: 1000}, bucket.Limit{Tokens: 30, Per: time.Second, Burst: 999}
	for name, change := range map[string]func(i int, members *int, l *bucket.Limit, now *bucket.Instant){
		"nothing":            func(int, *int, *bucket.Limit, *bucket.Instant) {},
		"members come":       func(i int, members *int, _ *bucket.Limit, _ *bucket.Instant) { *members = 3 + i%2 },
		"two limits":         func(i int, _ *int, l *bucket.Limit, _ *bucket.Instant) { *l = []bucket.Limit{rate, other}[i%2] },
		"long without a use": func(i int, _ *int, _ *bucket.Limit, now *bucket.Instant) { *now += bucket.Instant(i%2) * 61 * second },
	} {
		s := newShares()
		lost, now, members, l, given := 5*second, 6*second, 3, rate, 0
		for i := range 40 {
			change(i, &members, &l, &now)
			s.Sweep(now, func(ring.Partition) bucket.Instant { return lost })
			for range 2000 {
				if s.Take(now, lost, members, 0, &bucket.Request{Key: "k", Limit: l, Cost: 1}).Allowed {
					given++
				}
			}
			if limit := int(int64(now-lost) * 30 / 3 / int64(second)); given > limit {
				t.Errorf("%s: %d tokens given %v after the loss, want at most %d", name, given, now.Sub(lost), limit)
				break
			}
			now += second / 4
		}
		if given < 90 {
			t.Errorf("%s: %d tokens given in 10 s and more, want 90 or more", name, given)
		}
	}
}

// Later windows are divided. The current one needs a known remainder. ColdStart Empty and
// concurrency limits get nothing.
func TestSharesOfWindows(t *testing.T) {
	testtier.SkipUnderRace(t)
	lost := 70 * second // ten seconds into a minute
	for _, c := range []struct {
		limit string
		after time.Duration
		left  int64
		start bucket.ColdStart
		want  int
		retry time.Duration // after the last
	}{
		{limit: "window 100 per 1m", want: 0, retry: 50 * time.Second},
		{limit: "window 100 per 1m", after: 49 * time.Second, want: 0, retry: time.Second},
		{limit: "window 100 per 1m", after: 50 * time.Second, want: 33, retry: time.Minute},
		{limit: "window 100 per 1m", after: time.Hour, want: 33, retry: 50 * time.Second},
		{limit: "window 100 per 1m", left: 50, want: 16, retry: 50 * time.Second},
		{limit: "window 100 per 1m", after: 50 * time.Second, start: bucket.Empty, want: 0},
		{limit: "window 2 per 1m", after: 50 * time.Second, want: 0},
		{limit: "quota 100 per day", after: 12 * time.Hour, want: 0},
		{limit: "quota 100 per day", after: 24 * time.Hour, want: 33},
		{limit: "quota 100", after: 24 * time.Hour, want: 0},
		{limit: "quota 100", left: 100, want: 33},
		{limit: "quota 100", left: 2, want: 0},
		{limit: "quota 100", left: 100, start: bucket.Empty, want: 0},
		{limit: "concurrency 100", left: 100, want: 0},
	} {
		s, got, now := newShares(), 0, lost+bucket.Instant(c.after)
		r := &bucket.Request{Key: "k", Limit: limitOf(t, c.limit), Cost: 1, ColdStart: c.start}
		for {
			d := s.TakeWindow(now, lost, 3, c.left, 0, r)
			if !d.Allowed {
				if d.RetryAfter != c.retry {
					t.Errorf("%s: RetryAfter is %v, want %v", c.limit, d.RetryAfter, c.retry)
				}
				break
			}
			got++
		}
		if got != c.want {
			t.Errorf("%s, %v after the loss with %d left: %d admitted, want %d", c.limit, c.after, c.left, got, c.want)
		}
		owed := int64(0)
		for _, d := range s.TakeCharges(10, allReachable) {
			owed += d.Request.Cost
		}
		if owed != int64(got) {
			t.Errorf("%s: %d owed, want the %d admitted", c.limit, owed, got)
		}
	}
}

func TestChargeIsCappedAfterLongOutage(t *testing.T) {
	testtier.SkipUnderRace(t)
	s, l := newShares(), limitOf(t, "10/s burst 100")
	given := 0
	for now := bucket.Instant(0); now < 600*second; now += second / 10 {
		if s.Take(now, 0, 2, 0, &bucket.Request{Key: "k", Limit: l, Cost: 1}).Allowed {
			given++
		}
	}
	charges := s.TakeCharges(10, allReachable)
	if given < 2990 || len(charges) != 1 || charges[0].Request.Cost != 51 {
		t.Errorf("%d admitted in 10 minutes, %+v owed, want about 3000 and 51", given, charges)
	}
	s.PutBack(charges[0])
	if again := s.TakeCharges(10, allReachable); len(again) != 1 || again[0].Request.Cost != 51 ||
		len(s.TakeCharges(10, allReachable)) != 0 {
		t.Errorf("a charge that was not delivered is due as %+v, want it once more", again)
	}
}

func TestSharesAreBounded(t *testing.T) {
	testtier.SkipUnderRace(t)
	s := New(time.Time{}, 10)
	l := limitOf(t, "10/s")
	for i := range 20 {
		d := s.Take(10*second, 0, 2, 0, &bucket.Request{Key: fmt.Sprint(i), Limit: l, Cost: 1})
		if d.Allowed != (i < 10) {
			t.Errorf("key %d of 10: allowed is %v", i, d.Allowed)
		}
	}
	s.TakeCharges(20, allReachable)
	s.Sweep(100*second, func(ring.Partition) bucket.Instant { return 0 })
	if len(s.byKey) != 0 {
		t.Errorf("%d full shares were not swept, want none", len(s.byKey))
	}
}

// cost * members exceeds 64 bits.
func TestShareCostOverflow(t *testing.T) {
	const members = 200
	s, l := newShares(), limitOf(t, "1000000000/s burst 100000000000000000")
	if d := s.Take(20*second, 0, members, 7, &bucket.Request{Key: "k", Limit: l, Cost: bucket.MaxQuota / 2}); d.Allowed {
		t.Errorf("half of the burst: %+v, want a denial", d)
	}
	if d := s.Take(20*second, 0, members, 7, &bucket.Request{Key: "k", Limit: l, Cost: 1e8}); !d.Allowed {
		t.Errorf("the share of 20 s: %+v, want an admission", d)
	}
	s.AddCost(30*second, 0, members, 7, &bucket.Request{Key: "k", Limit: l, Cost: bucket.MaxQuota / 2, ID: "late"})
	if d := s.Take(30*second, 0, members, 7, &bucket.Request{Key: "k", Limit: l, Cost: 1}); d.Allowed {
		t.Errorf("after a late cost: %+v, want a denial", d)
	}
}

// MayAdmit agrees with a new share.
func TestMayAdmit(t *testing.T) {
	const lost, members = 9 * second, 3
	for _, text := range []string{"100/m", "50000/s", "1/d", "window 30 per 10s", "quota 10000 per day", "quota 3", "concurrency 9"} {
		for _, after := range []time.Duration{0, 50 * time.Millisecond, time.Second, 2 * time.Second, 11 * time.Second, 25 * time.Hour} {
			s, req, now := newShares(), &bucket.Request{Key: "k", Limit: limitOf(t, text), Cost: 1}, lost+bucket.Instant(after)
			got := s.MayAdmit(now, lost, members, &req.Limit)
			var d bucket.Decision
			if IsRate(&req.Limit) {
				d = s.Take(now, lost, members, 0, req)
			} else {
				d = s.TakeWindow(now, lost, members, 0, 0, req)
			}
			if got != d.Allowed {
				t.Errorf("%s after %v: MayAdmit = %v, but the share decides %+v", text, after, got, d)
			}
		}
	}
}

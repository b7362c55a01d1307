package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

type borrower struct {
	name   string
	left   int64
	until  bucket.Instant
	serial uint64
	old    []Lending // sent earlier; they may arrive again
}

// A leaseTest is a store that lends tokens of one key, and an ideal bucket that is charged for all admitted requests.
type leaseTest struct {
	t         *testing.T
	rng       *rand.Rand
	s         *Store
	now       bucket.Instant
	r         bucket.Request
	plan      *bucket.Plan
	ideal     bucket.Bucket
	borrowers []*borrower
	spent     int
	violation string
}

func newLeaseTest(t *testing.T, seed uint64, text string) *leaseTest {
	t.Helper()
	p := &leaseTest{t: t, rng: rand.New(rand.NewPCG(seed, 1)), now: bucket.Instant(time.Second)}
	p.s = newLeaseStore(t)
	p.r = bucket.Request{Key: "hot", Limit: mustParse(t, text)}
	p.plan = planOf(t, p.r.Limit)
	for i := range 3 {
		p.borrowers = append(p.borrowers, &borrower{name: fmt.Sprint("node ", i)})
	}
	return p
}

func newLeaseStore(t *testing.T) *Store {
	t.Helper()
	s, err := New(Config{Partitions: 4, MaxKeys: 20})
	if err != nil {
		t.Fatal(err)
	}
	s.Track(true)
	return s
}

func (p *leaseTest) admit(who string, cost int64) {
	if d := p.ideal.Take(p.now, p.plan, cost); !d.Allowed && p.violation == "" {
		p.violation = fmt.Sprintf("%s admitted %d at %v of which an ideal bucket has %d", who, cost, time.Duration(p.now), d.Remaining)
	}
}

func (p *leaseTest) take() {
	r := p.r
	r.Cost = 1 + p.rng.Int64N(r.Limit.Burst/8)
	d, err := p.s.Take(p.now, 1, &r)
	if err != nil {
		p.t.Fatal(err)
	}
	if d.Allowed {
		p.admit("the holder", r.Cost)
	}
}

const lendFor = 500 * time.Millisecond

// borrow sends b's lease request. The response may be lost, and an older request may be replayed.
func (p *leaseTest) borrow(b *borrower, want int64) {
	if p.now >= b.until {
		b.left = 0
	}
	b.serial++
	ln := Lending{Borrower: b.name, Serial: b.serial, Kept: b.left, For: lendFor}
	if want == 0 {
		ln.Kept, ln.Returned, b.left = 0, b.left, 0
	}
	b.old = append(b.old, ln)
	if p.rng.IntN(8) == 0 { // the message is lost
		return
	}
	rest := ln.Kept
	r := p.r
	r.Cost = want
	if _, err := p.s.Lend(p.now, 1, &r, &ln); err != nil {
		p.t.Fatal(err)
	}
	if p.rng.IntN(6) > 0 {
		p.s.Lent(1, r.Key, &ln)
	}
	if p.rng.IntN(8) > 0 && want > 0 {
		b.left += ln.Leased - rest
		b.until = max(b.until, p.now+bucket.Instant(lendFor))
	}
	again := b.old[p.rng.IntN(len(b.old))]
	if p.rng.IntN(4) == 0 {
		r.Cost = p.rng.Int64N(2) * want
		if _, err := p.s.Lend(p.now, 1, &r, &again); err != nil {
			p.t.Fatal(err)
		}
	}
}

func (p *leaseTest) spend(b *borrower) {
	if p.now >= b.until || b.left == 0 {
		return
	}
	cost := 1 + p.rng.Int64N(b.left)
	b.left -= cost
	p.spent++
	p.admit(b.name, cost)
}

func (p *leaseTest) move(forget bool) {
	states := p.s.Export(p.now, 1)
	for i := range states {
		if forget {
			states[i].Lent = 0
		}
	}
	ids := p.s.ExportIDs(p.now, 1)
	p.s = newLeaseStore(p.t)
	if err := errors.Join(p.s.Import(p.now, 1, states), p.s.ImportIDs(p.now, 1, ids)); err != nil {
		p.t.Fatal(err)
	}
	p.now += bucket.Instant(p.rng.Int64N(int64(lendFor)))
	for range 12 { // takes all tokens that are left, in the bucket and at borrowers
		p.take()
		for _, b := range p.borrowers {
			p.spend(b)
		}
	}
}

func (p *leaseTest) step(forget bool) {
	b := p.borrowers[p.rng.IntN(len(p.borrowers))]
	switch p.rng.IntN(16) {
	case 0, 1:
		p.take()
	case 2, 3, 4, 5, 6:
		p.borrow(b, 1+p.rng.Int64N(p.r.Limit.Burst/2))
	case 7:
		p.borrow(b, 0)
	case 8:
		p.s.Sweep(p.now, 4)
		p.s.Changes(p.now, 100, nil)
	case 9: // there are more keys than the store can keep
		for i := range 12 {
			r := bucket.Request{Key: fmt.Sprint("other ", p.rng.IntN(1000), i), Limit: p.r.Limit, Cost: 1}
			if _, err := p.s.Take(p.now, 1, &r); err != nil {
				p.t.Fatal(err)
			}
		}
	case 10:
		if p.rng.IntN(4) == 0 {
			p.move(forget)
		}
	default:
		p.spend(b)
	}
	p.now += bucket.Instant(p.rng.Int64N(int64(40 * time.Millisecond)))
	if p.rng.IntN(30) == 0 {
		p.now += bucket.Instant(time.Second)
	}
}

// This holds despite lost, duplicate or late messages, handoffs, sweeps and evictions.
func TestLeasesNeverOveradmit(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	run := func(forget bool) (wrong string, spent int) {
		for seed := range uint64(60) {
			for _, l := range []string{"1000/s burst 500", "300/s burst 100", "70000/m burst 10000"} {
				p := newLeaseTest(t, seed, l)
				for range 600 {
					p.step(forget)
				}
				spent += p.spent
				if p.violation != "" {
					return fmt.Sprintf("seed %d, %s: %s", seed, l, p.violation), spent
				}
			}
		}
		return "", spent
	}
	wrong, spent := run(false)
	if wrong != "" {
		t.Error(wrong)
	}
	if spent < 5_000 {
		t.Errorf("only %d spent of leases", spent)
	}
	if wrong, _ := run(true); wrong == "" {
		t.Error("a handoff that drops leases was not detected")
	}
}

// lend requests want tokens for borrower to, and acknowledges their replication.
func lend(t *testing.T, s *Store, now bucket.Instant, r bucket.Request, to string, serial uint64, rest, back, want int64) (Lending, bucket.Decision) {
	t.Helper()
	ln := Lending{Borrower: to, Serial: serial, Kept: rest, Returned: back, For: lendFor}
	r.Cost = want
	d, err := s.Lend(now, 1, &r, &ln)
	if err != nil {
		t.Fatal(err)
	}
	s.Lent(1, r.Key, &ln)
	return ln, d
}

// Each request grants the tokens set aside earlier, and sets aside up to 1.5 times the demand.
func TestLend(t *testing.T) {
	const now = bucket.Instant(time.Second)
	r := bucket.Request{Key: "k", Limit: mustParse(t, "2000/s burst 1000")}
	steps := []struct {
		to               string
		serial           uint64
		rest, back, want int64
		held, next, left int64 // after the call; left is the bucket's level
	}{
		{"a", 1, 0, 0, 200, 0, 300, 700},
		{"a", 2, 0, 0, 200, 300, 0, 700},
		{"a", 2, 0, 0, 200, -1, 0, 0},        // repeated
		{"a", 3, 100, 0, 200, 100, 200, 500}, // 200 are spent
		{"b", 1, 0, 0, 400, 0, 266, 234},     // a third of the tokens that are not spent
		{"a", 4, 0, 0, 0, 0, 0, 434},         // 100 are spent, 200 were set aside
		{"b", 2, 0, 0, 400, 266, 84, 350},    // half of 700 is its share now
		{"b", 3, 0, 266, 0, 0, 0, 700},
		{"b", 2, 0, 266, 400, 0, 350, 350}, // late, so the borrower will not spend those tokens
	}
	s := newLeaseStore(t)
	for i, st := range steps {
		ln, d := lend(t, s, now, r, st.to, st.serial, st.rest, st.back, st.want)
		got := [3]int64{ln.Leased, ln.SetAside, d.Remaining}
		if want := [3]int64{st.held, st.next, st.left}; got != want {
			t.Errorf("step %d: held, next, level %v, want %v", i, got, want)
		}
	}
}

func TestOnlyFastRatesGrantLeases(t *testing.T) {
	for l, want := range map[string]bool{
		"100/s burst 100": true, "32/s burst 1000": true, "31/s burst 1000": false, "100/m": false, "500/h": false,
		"1000/m": false, "100/s burst 99": false, "100/s burst 100 queue 1": false,
		"quota 1000": false, "window 1000 per 1m": false, "quota 1000 per day": false,
	} {
		s, limit := newLeaseStore(t), mustParse(t, l)
		if got := limit.Lendable(); got != want {
			t.Errorf("%s: Lendable %v, want %v", l, got, want)
		}
		ln, _ := lend(t, s, 0, bucket.Request{Key: "k", Limit: limit}, "a", 1, 0, 0, 50)
		if got := ln.SetAside > 0; got != want {
			t.Errorf("%s: %+v", l, ln)
		}
	}
	s := newLeaseStore(t)
	r := bucket.Request{Key: "k", Limit: mustParse(t, "2000/s burst 1000"), Cost: 1}
	lend(t, s, 0, r, "a", 1, 0, 0, 200)
	r.Limit = mustParse(t, "quota 1000")
	d, err := s.Take(0, 1, &r)
	if err != nil || d.Remaining != 699 {
		t.Errorf("under a quota: %+v, %v, want 699 left of 1000: 300 are spent", d, err)
	}
	if _, err := s.Take(bucket.Instant(time.Second), 1, &r); err != nil || s.extras.keys.Load() != 0 {
		t.Errorf("%d quotas have leases after a second, %v", s.extras.keys.Load(), err)
	}
}

func TestLeasedTokensStayOutOfBucket(t *testing.T) {
	const now = bucket.Instant(time.Second)
	r := bucket.Request{Key: "k", Limit: mustParse(t, "1000/s burst 1000"), Cost: 0}
	level := func(s *Store, now bucket.Instant) int64 {
		d, err := s.Take(now, 1, &r)
		if err != nil {
			t.Fatal(err)
		}
		return d.Remaining
	}
	for name, do := range map[string]func(s *Store) (at bucket.Instant){
		"time passes": func(*Store) bucket.Instant { return now + bucket.Instant(400*time.Millisecond) },
		"reset": func(s *Store) bucket.Instant {
			if err := s.Reset(1, "k"); err != nil {
				t.Fatal(err)
			}
			return now
		},
		"refund": func(s *Store) bucket.Instant {
			c := r
			c.Cost = 600
			holds, err := s.TakeAll(now, []Item{{Partition: 1, Request: &c}}, true)
			if err != nil || len(holds) != 1 {
				t.Fatal(holds, err)
			}
			s.Refund(now+bucket.Instant(300*time.Millisecond), holds)
			return now + bucket.Instant(300*time.Millisecond)
		},
		"swept": func(s *Store) bucket.Instant {
			s.Sweep(now+bucket.Instant(400*time.Millisecond), 4)
			return now + bucket.Instant(400*time.Millisecond)
		},
		"a merge": func(s *Store) bucket.Instant {
			if err := s.Import(now, 1, []State{{Key: "k", Limit: r.Limit, Debt: 1}}); err != nil {
				t.Fatal(err)
			}
			return now + bucket.Instant(400*time.Millisecond)
		},
	} {
		s := newLeaseStore(t)
		lend(t, s, now, r, "a", 1, 0, 0, 200) // sets them aside
		lend(t, s, now, r, "a", 2, 0, 0, 200)
		at := do(s)
		if got := level(s, at); got != 700 {
			t.Errorf("%s: %d tokens are there, want 700: 300 are lent", name, got)
		}
		if got := level(s, now+bucket.Instant(lendFor+lendFor/8)+bucket.Instant(10*time.Millisecond)); got != 710 {
			t.Errorf("%s: %d tokens are there 10 ms after the lease is over, want 710", name, got)
		}
	}
}

func TestLeasesAreReplicated(t *testing.T) {
	const now = bucket.Instant(time.Second)
	s, replica := newLeaseStore(t), newLeaseStore(t)
	r := bucket.Request{Key: "k", Limit: mustParse(t, "1000/s burst 1000")}
	replicate := func() (lent []int64) {
		for _, c := range s.Changes(now, 10, nil) {
			lent = append(lent, c.Lent)
			if c.LentFor <= 0 || c.LentFor > lendFor+lendFor/8+leaseGrace {
				t.Errorf("lent for %v", c.LentFor)
			}
			do := replica.Import
			if c.Replaces {
				do = replica.Replace
			}
			if err := do(now, 1, []State{c.State}); err != nil {
				t.Fatal(err)
			}
		}
		if st, ok := replica.State(now, 1, "k"); !ok || len(lent) != 1 || st.Lent != lent[0] {
			t.Errorf("the replica has %+v, want leases of %v", st, lent)
		}
		return lent
	}
	lend(t, s, now, r, "a", 1, 0, 0, 200)
	got := [][]int64{replicate()}
	lend(t, s, now, r, "a", 2, 0, 0, 200)
	got = append(got, replicate())
	lend(t, s, now, r, "a", 3, 10, 190, 20)
	got = append(got, replicate())
	if diff := cmp.Diff(got, [][]int64{{300}, {300}, {30}}); diff != "" {
		t.Errorf("lent, as Changes has it (-got +want):\n%s", diff)
	}
}

func TestLeaseEndsAfterLimitChange(t *testing.T) {
	for _, l := range []string{"quota 1000", "1/h burst 600", "100/30d burst 1000", "window 1000 per 1h", "1/h burst 1000 queue 5"} {
		s := newLeaseStore(t)
		old := bucket.Request{Key: "k", Limit: mustParse(t, "1000/s burst 1000")}
		lend(t, s, 0, old, "a", 1, 0, 0, 200)
		lend(t, s, 0, old, "a", 2, 0, 0, 200)
		r := bucket.Request{Key: "k", Limit: mustParse(t, l), Cost: 100}
		before, err := s.Take(0, 1, &r)
		if err != nil || !before.Allowed {
			t.Fatal(l, before, err)
		}
		ln, _ := lend(t, s, 0, old, "a", 3, 200, 0, 400)
		if ln.Leased != 0 || ln.SetAside != 0 {
			t.Errorf("%s: %+v, want nothing lent under the old limit", l, ln)
		}
		r.Cost = 0
		if d, err := s.Take(0, 1, &r); err != nil || d.Remaining != before.Remaining {
			t.Errorf("%s: %+v, %v, want %d left as before", l, d, err, before.Remaining)
		}
	}
}

func TestLeaseLargerThanNewLimitStillCounts(t *testing.T) {
	s := newLeaseStore(t)
	lend(t, s, 0, bucket.Request{Key: "k", Limit: mustParse(t, "1000000000/s burst 1000000000")}, "a", 1, 0, 0, 400_000_000)
	r := bucket.Request{Key: "k", Limit: mustParse(t, "100/30d burst 100"), Cost: 1}
	for _, at := range []bucket.Instant{0, bucket.Instant(time.Second / 2), bucket.Instant(2 * time.Second)} {
		if d, err := s.Take(at, 1, &r); err != nil || d.Allowed {
			t.Errorf("at %v: %+v, %v, want a denial", at, d, err)
		}
	}
}

// This happens if a node computes the wrong partition.
func TestSameKeyInTwoPartitionsHasSeparateLeases(t *testing.T) {
	s, err := New(Config{}) // 16 partitions share a shard
	if err != nil {
		t.Fatal(err)
	}
	r := bucket.Request{Key: "k", Limit: mustParse(t, "2000/s burst 1000"), Cost: 200}
	for part := range 3 {
		ln := Lending{Borrower: "a", Serial: 1, For: lendFor}
		if _, err := s.Lend(0, part, &r, &ln); err != nil || ln.SetAside != 300 {
			t.Errorf("%+v, %v", ln, err)
		}
	}
	for part := range 3 {
		if d, err := s.Take(0, part, &r); err != nil || d.Remaining != 500 {
			t.Errorf("partition %d: %+v, %v, want 500 left: 300 are lent, 200 taken", part, d, err)
		}
		s.Drop(part)
	}
	if n := s.extras.keys.Load(); n != 0 {
		t.Errorf("%d keys have leases after all were dropped", n)
	}
}

func TestRefundExcludesRefillBlockedByLease(t *testing.T) {
	s := newLeaseStore(t)
	r := bucket.Request{Key: "k", Limit: mustParse(t, "1000/s burst 1000"), Cost: 100}
	lend(t, s, 0, r, "a", 1, 0, 0, 334)
	lend(t, s, 0, r, "a", 2, 0, 0, 334) // 500 are lent, which is the fair share
	holds, err := s.TakeAll(0, []Item{{Partition: 1, Request: &r}}, true)
	if err != nil || len(holds) != 1 {
		t.Fatal(holds, err)
	}
	at := bucket.Instant(100 * time.Millisecond) // 100 tokens have been refilled
	lend(t, s, at, r, "a", 3, 0, 0, 0)           // the borrower has spent all lent tokens
	s.Refund(at, holds)
	r.Cost = 0
	if d, err := s.Take(at, 1, &r); err != nil || d.Remaining != 500 {
		t.Errorf("%+v, %v, want 500 left: 500 of 1,000 are spent", d, err)
	}
}

// The other copy's holder may have spent the tokens that were set aside here.
func TestSetAsideIsNotLentAfterMerge(t *testing.T) {
	s, other, now := newLeaseStore(t), newLeaseStore(t), bucket.Instant(time.Second)
	r := bucket.Request{Key: "k", Limit: mustParse(t, "1000/s burst 10000"), Cost: 40}
	ln := Lending{Borrower: "a", Serial: 1, For: lendFor}
	if _, err := s.Lend(now, 1, &r, &ln); err != nil || ln.SetAside != 60 {
		t.Fatalf("%+v, %v; want 60 set aside", ln, err)
	}
	r.Cost = 10_000
	if d, err := other.Take(now, 1, &r); err != nil || !d.Allowed {
		t.Fatalf("%+v, %v", d, err)
	}
	if err := s.Import(now, 1, other.Export(now, 1)); err != nil {
		t.Fatal(err)
	}
	s.Lent(1, r.Key, &ln)
	r.Cost = 40
	ln = Lending{Borrower: "a", Serial: 2, For: lendFor}
	if d, err := s.Lend(now, 1, &r, &ln); err != nil || ln.Leased != 0 || d.Remaining != 0 {
		t.Errorf("%+v, %+v, %v; want nothing lent of an empty bucket", ln, d, err)
	}
}

func TestLeaseIsGrantedOnlyAfterReplication(t *testing.T) {
	s, r := newLeaseStore(t), bucket.Request{Key: "k", Limit: mustParse(t, "1000/s burst 10000"), Cost: 40}
	for i, want := range []int64{0, 0, 60} {
		ln := Lending{Borrower: "a", Serial: uint64(i + 1), For: lendFor}
		if _, err := s.Lend(0, 1, &r, &ln); err != nil || ln.Leased != want {
			t.Errorf("lending %d: %+v, %v; want %d tokens", i+1, ln, err, want)
		}
		if i == 1 {
			s.Lent(1, r.Key, &ln)
		}
	}
}

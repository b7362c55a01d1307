package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A lease is lost if its borrower never reports again.

func TestLendAtMostMaxLent(t *testing.T) {
	for text, most := range map[string]int64{"30000/m": 250, "100/s burst 200": 50, "1000/s burst 100000000": 500, "5000/d": 0} {
		s, r := newLeaseStore(t), bucket.Request{Key: "k", Limit: mustParse(t, text)}
		if got := r.Limit.MaxLent(); got != most {
			t.Errorf("%s: MaxLent = %d, want %d", text, got, most)
		}
		for serial := range uint64(4) {
			for _, to := range []string{"a", "b"} {
				ln, _ := lend(t, s, 0, r, to, serial+1, 0, most, r.Limit.Burst)
				if lent := s.Loans(0).Tokens; lent > most {
					t.Errorf("%s: %d tokens are lent, want %d at most", text, lent, most)
				}
				if serial == 3 && ln.Leased+ln.SetAside != most/2 {
					t.Errorf("%s: %s has %+v, want half of %d", text, to, ln, most)
				}
			}
		}
	}
}

// A gapTest measures how far a leasing bucket falls behind an ideal one.
type gapTest struct {
	*leaseTest
	vanished int // borrowers that never reported again
}

// renew reports b's balance and requests the maximum, without message loss.
func (p *gapTest) renew(b *borrower) {
	rest, back := b.left, int64(0)
	if p.now >= b.until {
		rest, back = 0, b.left
	}
	b.serial++
	ln, _ := lend(p.t, p.s, p.now, p.r, b.name, b.serial, rest, back, p.r.Limit.Burst)
	b.left, b.until = ln.Leased, p.now+bucket.Instant(lendFor)
}

// takeDownTo drains the holder to left tokens, and returns how many more the ideal bucket has.
func (p *gapTest) takeDownTo(left int64) (gap int64) {
	r := p.r
	d, err := p.s.Take(p.now, 1, &r)
	if r.Cost = d.Remaining - left; err == nil && r.Cost > 0 {
		d, err = p.s.Take(p.now, 1, &r)
		p.admit("the holder", r.Cost)
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return p.ideal.Take(p.now, p.plan, 0).Remaining - d.Remaining
}

func (p *gapTest) step(mayReset bool) {
	b := p.borrowers[p.rng.IntN(len(p.borrowers))]
	switch n := p.rng.IntN(40); {
	case n == 0:
		p.vanished++
		*b = borrower{name: fmt.Sprint("client ", p.vanished)}
	case n == 1:
		states := p.s.Export(p.now, 1)
		p.s = newLeaseStore(p.t)
		if err := p.s.Import(p.now, 1, states); err != nil {
			p.t.Fatal(err)
		}
	case n == 2 && mayReset:
		if err := p.s.Reset(1, p.r.Key); err != nil {
			p.t.Fatal(err)
		}
		p.ideal = bucket.Bucket{}
	case n < 25:
		p.renew(b)
	default:
		p.spend(b)
	}
	p.now += bucket.Instant(p.rng.Int64N(int64(60 * time.Millisecond)))
}

// The bound holds however many leases are lost, even if the bucket is never full.
func TestLeasesCostAtMostOneSecondOfRefill(t *testing.T) {
	testtier.Slow(t)
	for name, left := range map[string]int64{"often full": 20_000, "never full": 10_000} {
		spent := 0
		for seed := range uint64(20) {
			p := gapTest{leaseTest: newLeaseTest(t, seed, "1000/s burst 20000")}
			for range 2000 {
				if gap := p.takeDownTo(left); gap > 1000 || p.violation != "" {
					t.Fatalf("%s, seed %d: the bucket lacks %d tokens after %v, want 1000 at most; %s",
						name, seed, gap, time.Duration(p.now), p.violation)
				}
				p.step(left == 20_000)
			}
			spent += p.spent
		}
		if spent < 20 {
			t.Errorf("%s: leases were spent only %d times", name, spent)
		}
	}
}

// Lost tokens are lent again once the bucket has been full.
func TestLendAgainAfterLoss(t *testing.T) {
	s, r := newLeaseStore(t), bucket.Request{Key: "k", Limit: mustParse(t, "1000/s burst 20000"), Cost: 5000}
	if _, err := s.Take(0, 1, &r); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		at   time.Duration
		next int64
	}{{0, 500}, {2 * time.Second, 0}, {6 * time.Second, 500}} {
		if ln, _ := lend(t, s, bucket.Instant(step.at), r, fmt.Sprint("client ", i), 1, 0, 0, 1000); ln.SetAside != step.next {
			t.Errorf("after %v: %+v, want %d tokens set aside", step.at, ln, step.next)
		}
	}
}

package bucket

import (
	"testing"
	"time"
)

// outlivesHolder lends tokens for a long time. Then it cuts the holder off from its replica, while the holder continues
// to lend for a while. Finally the replica takes over and takes all its tokens. outlivesHolder reports whether more
// tokens were admitted than an ideal bucket would admit.
func outlivesHolder(t *testing.T, grace time.Duration, cut, goesOn Instant) (over bool) {
	t.Helper()
	const lasts = 8 * time.Second
	p := newLeaseTest(t, 1, "1000/s burst 10000")
	replica, serial, left, until := newLentStore(t), uint64(0), int64(0), Instant(0)
	lend := func() {
		serial++
		ln := Lending{To: "a", Serial: serial, Rest: left, For: lasts, Part: 64, Grace: grace}
		r := p.r
		r.Cost = 100
		if _, err := p.s.Lend(p.now, 1, &r, &ln); err != nil {
			t.Fatal(err)
		}
		left, until = ln.Held, p.now+Instant(lasts)
	}
	begun := p.now
	for step := Instant(500 * time.Millisecond); p.now < begun+cut+goesOn; p.now += step {
		lend()
		if p.now >= begun+cut {
			continue
		}
		for _, c := range p.s.Changes(p.now, 10, nil) {
			if err := replica.Replace(p.now, 1, []State{c.State}); err != nil {
				t.Fatal(err)
			}
			p.s.Arrived(&c)
		}
	}
	if left < 100 {
		t.Fatalf("%d tokens are lent", left)
	}
	p.now = until - 1 // the last moment at which the lent tokens can be spent
	r := p.r
	r.Cost = 0
	d, err := replica.Take(p.now, 1, &r)
	if err != nil {
		t.Fatal(err)
	}
	for _, cost := range []int64{d.Remaining, left} {
		over = over || !p.ideal.Take(p.now, p.plan, cost).Allowed
	}
	return over
}

// A replica that takes over from an unreachable holder counts loans for as long as borrowers can spend them, even if
// the holder has extended them meanwhile. The test detects a grace that is too short.
func TestLongLeaseOutlivesHolder(t *testing.T) {
	const fence = Instant(1250 * time.Millisecond)
	found := 0
	for cut := Instant(time.Second); cut < Instant(20*time.Second); cut += Instant(700 * time.Millisecond) {
		if outlivesHolder(t, 9*time.Second+time.Duration(fence), cut, fence) {
			t.Errorf("cut off after %v: the bucket and the lease have more than there is", time.Duration(cut))
		}
		if outlivesHolder(t, 0, cut, fence) {
			found++
		}
	}
	if found == 0 {
		t.Error("nothing is found where the replica takes the lease to be over when it has heard")
	}
}

// Tokens that are set aside are lent only after a replica has received a Change that includes them.
func TestArrived(t *testing.T) {
	s, now := newLentStore(t), Instant(time.Second)
	r := Request{Key: "k", Limit: mustParse(t, "1/h burst 10000"), Cost: 40}
	held := func(serial uint64) int64 {
		ln := Lending{To: "a", Serial: serial, For: lendFor}
		if _, err := s.Lend(now, 1, &r, &ln); err != nil {
			t.Fatal(err)
		}
		return ln.Held
	}
	s.Take(now, 1, &r)
	early := s.Changes(now, 10, nil)
	held(1)
	s.Arrived(&early[0])
	if n := held(2); n != 0 {
		t.Errorf("%d lent before a replica knows of them, want none", n)
	}
	late := s.Changes(now, 10, nil)
	if n := held(3); n != 0 {
		t.Errorf("%d lent before a replica has answered, want none", n)
	}
	s.Arrived(&late[0])
	if n := held(4); n != 60 {
		t.Errorf("%d lent when it has, want 60", n)
	}
}

// After two copies of a bucket are merged, no borrower gets the tokens that were set aside here. The holder of the
// other copy did not know about them, and may have spent them.
func TestSetAsideIsNotLentAfterMerge(t *testing.T) {
	s, other, now := newLentStore(t), newLentStore(t), Instant(time.Second)
	r := Request{Key: "k", Limit: mustParse(t, "1/h burst 10000"), Cost: 40}
	ln := Lending{To: "a", Serial: 1, For: lendFor}
	if _, err := s.Lend(now, 1, &r, &ln); err != nil || ln.Next != 60 {
		t.Fatalf("%+v, %v; want 60 set aside", ln, err)
	}
	r.Cost = 10_000
	if d, err := other.Take(now, 1, &r); err != nil || !d.Allowed {
		t.Fatalf("%+v, %v", d, err)
	}
	if err := s.Import(now, 1, other.Export(now, 1)); err != nil {
		t.Fatal(err)
	}
	for _, c := range s.Changes(now, 10, nil) {
		s.Arrived(&c)
	}
	r.Cost = 40
	ln = Lending{To: "a", Serial: 2, For: lendFor}
	if d, err := s.Lend(now, 1, &r, &ln); err != nil || ln.Held != 0 || d.Remaining != 0 {
		t.Errorf("%+v, %+v, %v; want nothing lent of an empty bucket", ln, d, err)
	}
}

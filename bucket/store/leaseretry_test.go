package store

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// If leased tokens could cover a denied request, RetryAfter is the lease's end, even under a slower
// limit. Otherwise it is the refill time.
func TestRetryWhenLeaseEnds(t *testing.T) {
	s, now := newLeaseStore(t), bucket.Instant(time.Second)
	r := bucket.Request{Key: "hot", Limit: mustParse(t, "1000/s"), Cost: 64}
	ln := Lending{Borrower: "b", Serial: 1, For: 200 * time.Millisecond}
	if _, err := s.Lend(now, 1, &r, &ln); err != nil || ln.SetAside != 96 {
		t.Fatalf("%+v, %v; want 96 tokens set aside", ln, err)
	}
	r.Limit = mustParse(t, "1000/h")
	for _, test := range []struct {
		cost        int64
		id          string
		least, most time.Duration
	}{
		{1000, "", 1, 225 * time.Millisecond},
		{1000, "1", 1, 225 * time.Millisecond}, // requests with an ID take another path in the code
	} {
		r.Cost, r.ID = test.cost, test.id
		if d, err := s.Take(now, 1, &r); err != nil || d.Allowed || d.RetryAfter < test.least || d.RetryAfter > test.most {
			t.Errorf("%d tokens: %+v, %v; want a denial for %v to %v", test.cost, d, err, test.least, test.most)
		}
	}
	r.Cost, r.ID = 904, ""
	if d, err := s.Take(now, 1, &r); err != nil || !d.Allowed {
		t.Fatalf("%+v, %v; want all that is not lent", d, err)
	}
	r.Cost = 97
	if d, err := s.Take(now, 1, &r); err != nil || d.Allowed || d.RetryAfter < time.Minute {
		t.Errorf("%+v, %v; want a denial until the bucket has 97 tokens", d, err)
	}
}

package bucket

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"
)

// A Plan is a compiled limit. A Bucket stores what it owes (has consumed) as of a tick, the plan's
// unit of time.

type merger func(p *Plan, a, b Bucket) Bucket

func ourMerge(p *Plan, a, b Bucket) Bucket { a.merge(p, b); return a }

// drawBuckets draws copies of a bucket that changed independently.
func drawBuckets(t *rapid.T) (*Plan, []Bucket) {
	l := drawSteady(t)
	if rapid.IntRange(0, 4).Draw(t, "windows") == 0 {
		l = Limit{Burst: 1 + l.Burst%20, Window: rapid.SampledFrom([]Window{Fixed, Hour, Day}).Draw(t, "window")}
		if l.Window == Fixed {
			l.Per = time.Minute
		}
	}
	p, err := NewPlan(l, time.Unix(0, 0))
	if err != nil {
		t.Fatal(err)
	}
	buckets := make([]Bucket, 3)
	for i := range buckets {
		tr := checker{p: p, ideal: newIdeal(l)}
		for range rapid.IntRange(0, 5).Draw(t, "takes") {
			st := drawStep(t)
			tr.advance(st)
			tr.last = buckets[i].Take(Instant(tr.now), p, tr.cost(st))
		}
	}
	return p, buckets
}

// mergeLaws returns the violated law, or "". A merge must also keep the larger debt (consumed tokens).
func mergeLaws(p *Plan, merge merger, a, b, c Bucket) string {
	ab, ba := merge(p, a, b), merge(p, b, a)
	switch {
	case ab != ba:
		return "not commutative"
	case merge(p, ab, c) != merge(p, a, merge(p, b, c)):
		return "not associative"
	case merge(p, a, a) != a || merge(p, ab, b) != ab:
		return "not idempotent"
	}
	for _, now := range []Instant{0, 1, Instant(time.Second), Instant(time.Hour), Instant(year), Instant(100 * year)} {
		now += Instant(max(a.at, b.at) * p.tick % int64(100*year))
		if p.floor(now) < max(a.at, b.at) {
			continue // older than the last charge of one copy
		}
		got := ab.Owed(now, p)
		first := a.Owed(now, p)
		second := b.Owed(now, p)
		if got < max(first, second) {
			return "owes less than one of both"
		}
	}
	return ""
}

func TestMerge(t *testing.T) {
	checkMany(t, 20, func(t *rapid.T) {
		p, b := drawBuckets(t)
		if law := mergeLaws(p, ourMerge, b[0], b[1], b[2]); law != "" {
			t.Fatalf("%v: Merge of %+v: %s", p.limit, b, law)
		}
	})
}

func TestMergeLawsFindBugs(t *testing.T) {
	for name, bug := range map[string]merger{
		"takes the newer": func(_ *Plan, a, b Bucket) Bucket {
			if b.at > a.at {
				return b
			}
			return a
		},
		"takes the larger figure": func(_ *Plan, a, b Bucket) Bucket {
			if b.debt > a.debt {
				return b
			}
			return a
		},
		"adds up": func(_ *Plan, a, b Bucket) Bucket {
			return Bucket{debt: a.debt + b.debt, at: max(a.at, b.at)}
		},
		"keeps the first": func(_ *Plan, a, _ Bucket) Bucket { return a },
	} {
		t.Run(name, func(t *testing.T) {
			type drawn struct {
				p *Plan
				b []Bucket
			}
			gen := rapid.Custom(func(t *rapid.T) drawn { p, b := drawBuckets(t); return drawn{p, b} })
			for seed := range 10_000 {
				d := gen.Example(seed)
				if law := mergeLaws(d.p, bug, d.b[0], d.b[1], d.b[2]); law != "" {
					t.Logf("%v: %s", d.p.limit, law)
					return
				}
			}
			t.Error("the bug was not detected")
		})
	}
}

func TestMergeKeepsCopyWithMoreRequests(t *testing.T) {
	p := planOf(t, Limit{Tokens: 10, Per: time.Second, Burst: 100})
	var b Bucket
	b.Take(0, p, 30)
	old := b
	b.Take(Instant(time.Second), p, 50)
	got := ourMerge(p, b, old)
	if diff := cmp.Diff(got, b, cmp.AllowUnexported(Bucket{}), cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("merged with an older copy (-got +want):\n%s", diff)
	}
	if got := ourMerge(p, old, b); got != b {
		t.Errorf("an older copy merged with the bucket = %+v, want %+v", got, b)
	}
}

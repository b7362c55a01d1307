package bucket

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/internal/ideal"
	"pgregory.net/rapid"
)

// A Plan is a compiled limit, and its epoch is the wall time of Instant 0. Arrive rebuilds another
// node's bucket from its consumed tokens and the time Left in its window.

type windowScenario struct {
	Limit Limit
	Epoch int64
	Steps []windowStep
}

type windowStep struct {
	Gap  int64 // time that passes, in ns
	Set  int64 // ns by which the wall clock is set forward
	Cost int64
}

func windowScenarios() *rapid.Generator[windowScenario] {
	return rapid.Custom(func(t *rapid.T) windowScenario {
		w := windowScenario{Limit: Limit{Burst: rapid.Int64Range(1, 10).Draw(t, "burst")}}
		w.Limit.Window = rapid.SampledFrom([]Window{Fixed, Hour, Day, Week, Month, Year}).Draw(t, "window")
		if w.Limit.Window == Fixed {
			w.Limit.Per = time.Duration(rapid.Int64Range(1, int64(40*day)).Draw(t, "per"))
		} else {
			w.Limit.Zone = rapid.SampledFrom([]string{"", "Europe/Berlin", "Asia/Kathmandu", "Australia/Lord_Howe"}).Draw(t, "zone")
		}
		delta := rapid.OneOf(rapid.Int64Range(0, 10), rapid.Int64Range(0, int64(2*time.Hour)), rapid.Int64Range(0, int64(40*day)))
		w.Epoch = rapid.Int64Range(0, int64(60*year)).Draw(t, "epoch")
		w.Steps = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) windowStep {
			s := windowStep{Gap: delta.Draw(t, "gap"), Cost: rapid.Int64Range(0, w.Limit.Burst).Draw(t, "cost")}
			if rapid.IntRange(0, 4).Draw(t, "sets") == 0 {
				s.Set = delta.Draw(t, "forward") - delta.Draw(t, "back")
			}
			return s
		}), 1, 40).Draw(t, "steps")
		return w
	})
}

func verifyWindow(w windowScenario, take func(b *Bucket, now Instant, p *Plan, cost int64) Decision) error {
	p, err := NewPlan(w.Limit, time.Unix(0, w.Epoch))
	if err != nil {
		return err
	}
	m := ideal.Window{Burst: w.Limit.Burst, Bounds: p.windows}
	var b Bucket
	now, epoch := Instant(0), w.Epoch
	for i, s := range w.Steps {
		now += Instant(s.Gap)
		if s.Set != 0 {
			epoch += s.Set
			p.SetEpoch(time.Unix(0, epoch))
		}
		got := take(&b, now, p, s.Cost)
		a := m.Take(time.Unix(0, epoch+int64(now)), s.Cost)
		want := Decision{Allowed: a.Allowed, Remaining: a.Remaining, RetryAfter: a.RetryAfter, ResetAfter: a.ResetAfter}
		if got != want {
			return fmt.Errorf("%v: step %d: Take of %d = %+v, want %+v", w.Limit, i, s.Cost, got, want)
		}
		if retry := got.RetryAfter; retry > 0 {
			early, late := b, b
			if early.Take(now+Instant(retry)-1, p, s.Cost).Allowed || !late.Take(now+Instant(retry), p, s.Cost).Allowed {
				return fmt.Errorf("%v: step %d: not RetryAfter: %+v", w.Limit, i, got)
			}
		}
		if !b.Full(now+Instant(got.ResetAfter), p) || got.ResetAfter > 0 && b.Full(now+Instant(got.ResetAfter)-1, p) {
			return fmt.Errorf("%v: step %d: not ResetAfter: %+v", w.Limit, i, got)
		}
	}
	return nil
}

// No window begins twice, even if the wall clock is stepped.
func TestWindowMatchesModel(t *testing.T) {
	checkMany(t, 5, func(t *rapid.T) {
		if err := verifyWindow(windowScenarios().Draw(t, "wall"), (*Bucket).Take); err != nil {
			t.Fatal(err)
		}
	})
}

func TestWindowCheckerFindsBugs(t *testing.T) {
	for name, bug := range map[string]func(b *Bucket, now Instant, p *Plan, cost int64) Decision{
		"opens again after the clock is set back": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			if name := p.spanNow(now).id; b.at > name {
				*b = Bucket{}
			}
			return b.Take(now, p, cost)
		},
		"slides": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			b.at = p.epoch.Load() + int64(now)
			return d
		},
		"returns the end of the present window": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			d := b.Take(now, p, cost)
			if d.RetryAfter > 0 {
				d.RetryAfter = p.spanNow(now).end.Sub(now)
			}
			return d
		},
		"forgets that the clock was set": func(b *Bucket, now Instant, p *Plan, cost int64) Decision {
			q, err := NewPlan(p.Limit(), time.Unix(0, 0))
			if err != nil {
				return Decision{}
			}
			return b.Take(now, q, cost)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range 1000 {
				if err := verifyWindow(windowScenarios().Example(seed), bug); err != nil {
					t.Logf("scenario %d: %v", seed, err)
					return
				}
			}
			t.Error("no scenario finds the bug")
		})
	}
}

// An imported debt (consumed tokens) counts in the window that ends nearest to the sender's.
func TestWindowImportWithClockSkew(t *testing.T) {
	l := Limit{Burst: 10, Window: Fixed, Per: time.Minute}
	sender, receiver := planOf(t, l), planOf(t, l)
	for _, c := range []struct {
		name  string
		ahead time.Duration // by how much the receiver's wall clock is ahead
		at    Instant
		want  int64 // the receiver's debt at first
		later int64 // the receiver's debt one minute later
	}{
		{"same clock", 0, Instant(30 * time.Second), 7, 0},
		{"one second ahead, in the same minute", time.Second, Instant(30 * time.Second), 7, 0},
		{"one second ahead, in the next minute", time.Second, Instant(59*time.Second + 500*time.Millisecond), 0, 0},
		{"one second behind, in the minute before", -time.Second, Instant(60*time.Second + 500*time.Millisecond), 7, 7},
		{"hours ahead", 5*time.Hour + 7*time.Second, Instant(30 * time.Second), 7, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			receiver.SetEpoch(time.Unix(0, 0).Add(c.ahead))
			var b Bucket
			b.Take(c.at, sender, 7)
			got := receiver.Arrive(c.at, 7, sender.Left(c.at, b))
			if owed := got.Owed(c.at, receiver); owed != c.want {
				t.Errorf("owes %d, want %d", owed, c.want)
			}
			if owed := got.Owed(c.at+Instant(time.Minute), receiver); owed != c.later {
				t.Errorf("owes %d a minute later, want %d", owed, c.later)
			}
		})
	}
}

func TestSetEpochWhileRead(t *testing.T) {
	p := planOf(t, Limit{Burst: 10, Window: Fixed, Per: time.Minute})
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range 10_000 {
			p.spanNow(Instant(i))
		}
	}()
	for i := range 10_000 {
		p.SetEpoch(time.Unix(int64(i), 0))
	}
	<-done
	if got, want := p.spanNow(0).id, int64(9999/60*60*time.Second); got != want {
		t.Errorf("window = %d, want %d", got, want)
	}
}

func TestCachedWindowOfOldEpochIsIgnored(t *testing.T) {
	p := planOf(t, Limit{Burst: 10, Window: Fixed, Per: time.Minute})
	old := p.spanNow(0)
	p.SetEpoch(time.Unix(3600, 0))
	p.cachedSpan.Store(old)
	if got, want := p.spanNow(0).id, int64(time.Hour); got != want {
		t.Errorf("window = %d, want %d", got, want)
	}
}

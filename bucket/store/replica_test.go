package store

import (
	"errors"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The step "hold" makes a refundable charge, and "freeze" stops and resumes serving the partition,
// which discards unsent updates.

// An applyFunc applies a change to a replica. late means that a newer one has arrived.
type applyFunc func(s *Store, c *Change, late bool) error

func applyChange(s *Store, c *Change, late bool) error {
	if c.Replaces && !late {
		return s.Replace(0, c.Partition, []State{c.State})
	}
	return s.Import(0, c.Partition, []State{c.State})
}

// A resender decides how a lost change is sent again.
type resender func(s *Store, c *Change)

func resendAll(s *Store, c *Change) { s.touch(c.Partition, c.Key, c.Replaces) }

// A lossyHistory is a random history of a holder's bucket of 20 tokens, and of the messages about it.
type lossyHistory struct {
	Steps []string
	Costs []int64
}

func lossyHistories() *rapid.Generator[lossyHistory] {
	return rapid.Custom(func(t *rapid.T) lossyHistory {
		often := rapid.SampledFrom([]string{"take", "send", "deliver", "reset", "lose"})
		seldom := rapid.SampledFrom([]string{"hold", "refund", "charge", "other limit", "deliver late", "sweep", "freeze"})
		steps := rapid.OneOf(often, often, often, often, seldom)
		r := lossyHistory{Steps: rapid.SliceOfN(steps, 1, 30).Draw(t, "steps")}
		r.Costs = rapid.SliceOfN(rapid.Int64Range(1, 9), len(r.Steps), len(r.Steps)).Draw(t, "costs")
		return r
	})
}

type historyPlayer struct {
	holder, heir *Store
	apply        applyFunc
	lose         resender
	limit        bucket.Limit
	holds        []Hold
	sent         []Change
	kept         []Change // messages that will arrive late
	late         bool     // whether any message was late
}

func (tr *historyPlayer) step(step string, cost int64) error {
	r := &bucket.Request{Key: "k", Limit: tr.limit, Cost: cost}
	var err error
	switch step {
	case "take":
		_, err = tr.holder.Take(0, 0, r)
	case "hold":
		var holds []Hold
		holds, err = tr.holder.TakeAll(0, []Item{{Request: r}}, true)
		tr.holds = append(tr.holds, holds...)
	case "refund":
		tr.holder.Refund(0, tr.holds)
		tr.holds = nil
	case "charge":
		err = tr.holder.Charge(0, 0, r)
	case "reset":
		err = tr.holder.Reset(0, "k")
	case "other limit":
		tr.limit.Burst ^= 1
	case "send":
		tr.sent = tr.holder.Changes(0, 10, tr.sent)
	case "sweep":
		tr.holder.Sweep(0, 1)
	case "freeze":
		tr.holder.Freeze(0)
		tr.holder.Hold(0)
		tr.holder.touchAll(0)
		tr.late = true // the lost message reported that the debt was lowered
	default:
		err = tr.message(step)
	}
	return err
}

func (tr *historyPlayer) message(step string) error {
	if len(tr.sent) == 0 {
		return nil
	}
	c := tr.sent[0]
	tr.sent = tr.sent[1:]
	switch step {
	case "deliver":
		return tr.apply(tr.heir, &c, false)
	case "deliver late":
		tr.kept, tr.late = append(tr.kept, c), true
	case "lose":
		tr.lose(tr.holder, &c)
		tr.late = tr.late || find(tr.holder, 0, "k") == nil // the bucket was swept, so it cannot be sent again
	}
	return nil
}

// playHistory verifies that the replica's final debt is at least the holder's, and equal if no
// message was late.
func playHistory(r lossyHistory, apply applyFunc, lose resender) error {
	holder, err := New(Config{Partitions: 1})
	if err != nil {
		return err
	}
	heir, err := New(Config{Partitions: 1})
	if err != nil {
		return err
	}
	holder.Track(true)
	heir.Freeze(0)
	tr := &historyPlayer{holder: holder, heir: heir, apply: apply, lose: lose, limit: bucket.Limit{Burst: 20}}
	for i, step := range r.Steps {
		if err := tr.step(step, r.Costs[i]); err != nil {
			return err
		}
	}
	for tr.sent = holder.Changes(0, 10, tr.sent); len(tr.sent) > 0; {
		if err := tr.message("deliver"); err != nil {
			return err
		}
	}
	for i := range tr.kept {
		if err := apply(heir, &tr.kept[i], true); err != nil {
			return err
		}
	}
	want, _ := holder.State(0, 0, "k")
	got, _ := heir.State(0, 0, "k")
	if got.Debt < want.Debt || got.Debt != want.Debt && !tr.late {
		return fmt.Errorf("replica owes %d, its holder %d; late is %v", got.Debt, want.Debt, tr.late)
	}
	return nil
}

func TestReplicaNeverUndercounts(t *testing.T) {
	checkMany(t, 10, func(t *rapid.T) {
		if err := playHistory(lossyHistories().Draw(t, "history"), applyChange, resendAll); err != nil {
			t.Fatal(err)
		}
	})
}

func TestReplaceIsReplicatedAndVoidsRefunds(t *testing.T) {
	s := storeOf(t, Config{Partitions: 1})
	s.Track(true)
	l := bucket.Limit{Burst: 10}
	holds, err := s.TakeAll(0, []Item{{Request: &bucket.Request{Key: "k", Limit: l, Cost: 6}}}, true)
	if err != nil {
		t.Fatal(err)
	}
	s.Changes(0, 1, nil)
	st := State{Key: "k", Limit: l, Debt: 4}
	if err := s.Replace(0, 0, []State{st}); err != nil {
		t.Fatal(err)
	}
	s.Refund(0, holds)
	if got, want := s.Changes(0, 10, nil), (Change{State: st, Replaces: true}); len(got) != 1 || !cmp.Equal(got[0], want) {
		t.Errorf("Changes = %+v, want %+v", got, want)
	}
	if err := s.Replace(0, 1, nil); !errors.Is(err, ErrMoved) {
		t.Errorf("Replace in partition 1: %v, want ErrMoved", err)
	}
}

func TestReplicaFindsBugs(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	merge := func(s *Store, c *Change, _ bool) error { return s.Import(0, 0, []State{c.State}) }
	replace := func(s *Store, c *Change, _ bool) error { return s.Replace(0, 0, []State{c.State}) }
	for name, bug := range map[string]struct {
		apply applyFunc
		lose  resender
	}{
		"never replaces":           {merge, resendAll},
		"replaces in any order":    {replace, resendAll},
		"loses changes":            {applyChange, func(*Store, *Change) {}},
		"resends without Replaces": {applyChange, func(s *Store, c *Change) { s.touch(0, c.Key, false) }},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range 10_000 {
				if err := playHistory(lossyHistories().Example(seed), bug.apply, bug.lose); err != nil {
					t.Logf("%+v: %v", lossyHistories().Example(seed), err)
					return
				}
			}
			t.Error("no history finds the bug")
		})
	}
}

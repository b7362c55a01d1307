package core

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// This file generates the history of one partition, takes copies of it, and says what merging two must
// give. The model knows which changes each copy has, and never compares versions.

// historyNow is when all buckets change, so that none refills. Events are ordered by earlier times.
const historyNow = bucket.Instant(1000 * time.Second)

// The keys of a history.
const (
	ofQuota = iota
	ofRate
	ofSliding
	historyKeys
)

func historyRequest(key int, cost int64) *bucket.Request {
	limit := [...]string{"quota 1000", "1/h burst 1000", "sliding 1000 per 1h"}[key]
	return &bucket.Request{Key: limit, Limit: bucket.MustParseLimit(limit), Cost: cost}
}

// A knownChange is a charge or, with a negative cost, a refund.
type knownChange struct {
	key, branch int
	cost        int64
}

// A knownLoss is a cold start. It lacks what its holder had, whose last full replica began at fill.
type knownLoss struct {
	holder, fill, at int
	term             Term
}

// A knownCopy is a copy together with the truth about it.
type knownCopy struct {
	store       *store.Store
	description description

	changes      map[int]knownChange // by time
	unreplicated []int               // the times of those that only this copy has
	loss         *knownLoss

	holder, era int // numbered in order
	fill, at    int // when its last full replica was taken, and when it was last served
	wasFenced   bool
	inherited   map[int]int // by era: the last holder whose replicated changes it has
}

func (c *knownCopy) clone() *knownCopy {
	o := *c
	o.store, o.changes, o.inherited = simStore(), maps.Clone(c.changes), maps.Clone(c.inherited)
	since, isCold := c.store.Cold(0)
	o.store.SetCold(0, since, isCold)
	_ = o.store.Import(historyNow, 0, c.store.Export(historyNow, 0))
	return &o
}

type history struct {
	rng    *rand.Rand
	clock  int
	copies []*knownCopy
}

func (h *history) tick() int {
	h.clock++
	return h.clock
}

func instantOf(clock int) bucket.Instant { return bucket.Instant(time.Duration(clock) * time.Second) }

// change charges every key, or refunds part of what the present branch has spent of the quota and the rate.
func (h *history) change(c *knownCopy) (times []int) {
	c.store.Hold(0)
	isRefund := h.rng.IntN(2) == 0
	for key := range historyKeys {
		cost := 1 + h.rng.Int64N(9)
		if own := c.spendByBranch(key)[c.era]; isRefund && key != ofSliding && own > 1 {
			cost = -1 - h.rng.Int64N(own-1)
			_, _, _ = c.store.Credit(historyNow, 0, historyRequest(key, -cost))
		} else {
			_, _ = c.store.Take(historyNow, 0, historyRequest(key, cost))
		}
		times = append(times, h.tick())
		c.changes[h.clock] = knownChange{key, c.era, cost}
	}
	return times
}

// newHistory returns the copies that a few holders leave behind.
func newHistory(seed uint64) []*knownCopy {
	h := &history{rng: rand.New(rand.NewPCG(seed, 99))}
	c, term := &knownCopy{store: simStore(), changes: map[int]knownChange{}, inherited: map[int]int{}}, Term(1<<copies.EraBits)
	_ = c.store.Branch(historyNow, 0, uint64(term))
	for range 2 + h.rng.IntN(3) {
		for round := range 1 + h.rng.IntN(2) {
			if round == 0 || h.rng.IntN(2) == 0 {
				c.fill = h.tick()
			}
			h.change(c)
			c.description = description{Last: versionAt(term, uint64(h.clock)), Full: versionAt(term, uint64(c.fill))}
			h.copies = append(h.copies, c.clone())
		}
		c, term = h.succeed(c, term)
	}
	return h.copies
}

// succeed stops the holder whose heir has replica, and returns the next holder's buckets and term.
func (h *history) succeed(replica *knownCopy, term Term) (*knownCopy, Term) {
	own, next := replica.clone(), replica.clone()
	own.at, own.wasFenced, own.fill = h.tick(), true, h.clock
	next.holder++
	nextTerm, kind := term.next(), h.rng.IntN(4)
	if kind > 1 {
		next.era++
		nextTerm = (term.era() + 1) << copies.EraBits
	}
	switch kind {
	case 2: // the heir's side is a minority
		_ = next.store.Branch(historyNow, 0, uint64(nextTerm))
		copies.In(next.store, 0, description{}).AddAncestor(historyNow, replica.description.Last)
	case 3: // the heir is lost too
		clear(next.inherited)
		next.store, next.changes, next.loss = simStore(), map[int]knownChange{}, &knownLoss{own.holder, replica.fill, h.tick(), term}
		_ = next.store.Branch(historyNow, 0, uint64(nextTerm))
		_ = next.store.SetUnknown(instantOf(h.clock), 0, store.Loss{Term: uint64(term), Round: uint64(replica.fill)})
	}
	next.inherited[next.era] = next.holder
	own.description.Full.Seq = copies.Final
	if h.rng.IntN(2) == 0 {
		own.unreplicated, own.description.Last.Seq = h.change(own), copies.Final
		if kind > 1 && h.rng.IntN(2) == 0 { // a split brain, which outlasts the history
			own.at, own.wasFenced = 900, false
		}
	}
	own.description.ServedUntil, own.description.WasFenced = instantOf(own.at), own.wasFenced
	h.copies = append(h.copies, own)
	return next, nextTerm
}

func (c *knownCopy) spendByBranch(key int) map[int]int64 { return spendByBranch(c.changes, key) }

func spendByBranch(changes map[int]knownChange, key int) map[int]int64 {
	spend := map[int]int64{}
	for _, c := range changes {
		if c.key == key {
			spend[c.branch] += c.cost
		}
	}
	return spend
}

func total(spend map[int]int64) (sum int64) {
	for _, cost := range spend {
		sum += cost
	}
	return sum
}

// An outcome is what a holder counts, and the term whose buckets it still lacks.
type outcome struct {
	spend [historyKeys]int64
	lost  Term
}

func (c *knownCopy) outcome() (o outcome) {
	for key := range historyKeys {
		o.spend[key] = total(c.spendByBranch(key))
	}
	if c.loss != nil {
		o.lost = c.loss.term
	}
	return o
}

// isWithin reports whether o has all changes of c. A restart forfeits those that a successor never got.
func (c *knownCopy) isWithin(o *knownCopy, hasRestarted bool) bool {
	for at := range c.changes {
		_, has := o.changes[at]
		if !has && (!hasRestarted || !slices.Contains(c.unreplicated, at) || !o.succeeds(c)) {
			return false
		}
	}
	return true
}

// succeeds reports whether c descends from a holder that took over from o's with all it had confirmed.
func (c *knownCopy) succeeds(o *knownCopy) bool { return c.inherited[o.era] > o.holder }

// has reports whether c has the buckets that were lost.
func (c *knownCopy) has(l *knownLoss) bool {
	return l != nil && c.holder == l.holder && c.fill >= l.fill
}

func (c *knownCopy) predates(l *knownLoss) bool {
	return l != nil && c.holder <= l.holder && !c.has(l) && c.at < l.at
}

// expectMerged returns the outcome of merging a and b. hasRestarted tells which have been read from disk.
func expectMerged(a, b *knownCopy, hasRestarted [2]bool) (want outcome) {
	switch {
	case a.isWithin(b, hasRestarted[0]):
		return b.outcome()
	case b.isWithin(a, hasRestarted[1]):
		return a.outcome()
	}
	quota, steps := map[int]int64{}, map[int]knownChange{}
	for _, pair := range [][2]*knownCopy{{a, b}, {b, a}} {
		c, o := pair[0], pair[1]
		for branch, spend := range c.spendByBranch(ofQuota) {
			quota[branch] = max(quota[branch], spend)
		}
		if c.loss != nil && !o.has(c.loss) {
			want.lost = max(want.lost, c.loss.term)
		}
		if c.predates(o.loss) {
			continue
		}
		want.spend[ofRate] = max(want.spend[ofRate], c.outcome().spend[ofRate])
		if !c.wasFenced || !o.succeeds(c) {
			maps.Copy(steps, c.changes)
		}
	}
	want.spend[ofQuota], want.spend[ofSliding] = total(quota), total(spendByBranch(steps, ofSliding))
	return want
}

func (c *knownCopy) String() string {
	return fmt.Sprintf("%+v with %+v", c.description, c.outcome())
}

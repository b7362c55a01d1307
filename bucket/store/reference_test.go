package store

import (
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/ideal"
)

// reference models a Store as a map of arbitrary-precision buckets with nanosecond ticks.
type reference struct {
	buckets map[string]*refBucket
	ids     map[idKey]refIDEntry
	cold    map[int]bucket.Instant // when each partition's buckets were lost
	idAge   time.Duration
	plans   map[bucket.Limit]*bucket.Plan
	waived  map[string]int64 // units beyond a lowered burst, copied from the store; see TestAlternatingLimits
}

type refBucket struct {
	limit bucket.Limit
	ideal ideal.Bucket
	win   ideal.Window
}

type refIDEntry struct {
	decision bucket.Decision
	at       bucket.Instant
}

func newReference(limits []bucket.Limit, idAge time.Duration) (*reference, error) {
	r := &reference{
		buckets: make(map[string]*refBucket), idAge: idAge, plans: make(map[bucket.Limit]*bucket.Plan),
		ids: make(map[idKey]refIDEntry), cold: make(map[int]bucket.Instant), waived: make(map[string]int64),
	}
	for _, l := range limits {
		p, err := bucket.NewPlan(l, time.Unix(0, 0))
		if err != nil || p.Lag() != 0 {
			return nil, fmt.Errorf("%v: %w", l, err)
		}
		r.plans[l] = p
	}
	return r, nil
}

func (r *reference) newBucket(l bucket.Limit) *refBucket {
	return &refBucket{limit: l, ideal: *newIdeal(l), win: ideal.Window{Burst: l.Burst, Bounds: windowsOf(l)}}
}

func (b *refBucket) clone() *refBucket {
	c := *b
	c.ideal = *b.ideal.Clone()
	return &c
}

func wallAt(now bucket.Instant) time.Time { return time.Unix(0, int64(now)) }

func (b *refBucket) take(now bucket.Instant, cost int64) bucket.Decision {
	if b.limit.Window != bucket.None {
		a := b.win.Take(wallAt(now), cost)
		return bucket.Decision{Allowed: a.Allowed, Remaining: a.Remaining, RetryAfter: a.RetryAfter, ResetAfter: a.ResetAfter}
	}
	m, l := &b.ideal, b.limit
	at := max(int64(now), m.Last)
	line := m.Units(l.Burst + l.Queue)
	wait := func(debt *big.Int) time.Duration {
		if d := m.Wait(debt); d != 0 && d != bucket.Never {
			return d + time.Duration(at-int64(now))
		}
		return m.Wait(debt)
	}
	over := new(big.Int).Sub(m.After(at, cost), line)
	if over.Sign() > 0 && cost > 0 {
		return bucket.Decision{Remaining: m.Remaining(m.Owed(at)), RetryAfter: wait(over), ResetAfter: wait(m.Owed(at))}
	}
	d := bucket.Decision{Allowed: true}
	if cost > 0 {
		turn := at
		if late := m.Wait(new(big.Int).Sub(m.After(at, cost), m.Units(l.Burst))); late > 0 {
			turn += int64(late)
			d.Delay = time.Duration(turn - int64(now))
		}
		m.Full = new(big.Int).Add(ideal.Max(m.Full, m.Gain(turn)), m.Units(cost))
		m.Last = at
	}
	d.Remaining, d.ResetAfter = m.Remaining(m.Owed(at)), wait(m.Owed(at))
	return d
}

// debt returns b's consumed units, rounded up.
func (b *refBucket) debt(now bucket.Instant, p *bucket.Plan) int64 {
	if b.limit.Window != bucket.None {
		if start, _ := b.win.Bounds(wallAt(now)); b.win.Start.Before(start) {
			return 0
		}
		return b.win.Taken
	}
	owed := b.ideal.Owed(int64(now))
	return ideal.CeilDiv(owed.Mul(owed, big.NewInt(p.Units(1))), b.ideal.Units(1)).Int64()
}

// windowsOf supports only the windows of machineLimits.
func windowsOf(l bucket.Limit) func(time.Time) (start, end time.Time) {
	length := l.Per
	if l.Window == bucket.Hour {
		length = time.Hour
	}
	return func(wall time.Time) (start, end time.Time) {
		start = wall.Truncate(length)
		return start, start.Add(length)
	}
}

func (b *refBucket) set(now bucket.Instant, p *bucket.Plan, debt int64) {
	if b.limit.Window != bucket.None {
		b.win.Start, b.win.End = b.win.Bounds(wallAt(now))
		b.win.Taken = debt
		return
	}
	owed := new(big.Int).Mul(big.NewInt(debt), b.ideal.Units(1))
	b.ideal.Full = owed.Div(owed, big.NewInt(p.Units(1))).Add(owed, b.ideal.Gain(int64(now)))
	b.ideal.Last = int64(now)
}

func (r *reference) bucketUnder(now bucket.Instant, key string, l bucket.Limit) *refBucket {
	have := r.buckets[key]
	switch {
	case have == nil:
		return r.newBucket(l)
	case have.limit == l:
		return have.clone()
	}
	if have.limit.Window == bucket.None {
		now = max(now, bucket.Instant(have.ideal.Last))
	}
	from, to := r.plans[have.limit], r.plans[l]
	b := r.newBucket(l)
	under := func(units int64) int64 {
		return ideal.CeilDiv(new(big.Int).Mul(big.NewInt(units), big.NewInt(to.Units(1))), big.NewInt(from.Units(1))).Int64()
	}
	debt := have.debt(now, from)
	if debt, _ := to.Waive(from, under(debt), under(debt+r.waived[key])-under(debt)); debt > 0 {
		b.set(now, to, debt)
	}
	return b
}

// parkedDebt returns the debt that key saved when it left l's current period, or nil.
func (r *reference) parkedDebt(now bucket.Instant, key string, l bucket.Limit) *refBucket {
	if p := r.buckets[parkedKey(key, &l)]; l.Tokens == 0 && p != nil && p.debt(now, r.plans[l]) > 0 {
		return p
	}
	return nil
}

func (r *reference) merge(now bucket.Instant, a, b *refBucket) *refBucket {
	if !r.owesMore(a, b) {
		return a
	}
	b = b.clone()
	if a.limit.Window != bucket.None { // even if the debt of b belongs to a future window
		b.win.Taken = max(b.win.Taken, a.debt(now, r.plans[a.limit]))
	}
	return b
}

// park parks the debt of key, if it leaves a quota or a window for l. No two limits of a reference
// have the same period.
func (r *reference) park(now bucket.Instant, key string, l bucket.Limit) {
	b := r.buckets[key]
	if b == nil || b.limit == l || b.limit.Tokens != 0 || b.debt(now, r.plans[b.limit]) == 0 {
		return
	}
	at := parkedKey(key, &b.limit)
	if old := r.buckets[at]; old != nil {
		b = r.merge(now, old, b)
	}
	r.buckets[at] = b.clone()
}

func (r *reference) resumedDebt(now bucket.Instant, key string, l bucket.Limit) *refBucket {
	if b := r.buckets[key]; b != nil && b.limit == l {
		return nil
	}
	return r.parkedDebt(now, key, l)
}

func (r *reference) write(now bucket.Instant, key string, b *refBucket) {
	if r.resumedDebt(now, key, b.limit) != nil {
		r.buckets[parkedKey(key, &b.limit)] = r.newBucket(b.limit)
	}
	r.park(now, key, b.limit)
	r.buckets[key] = b
}

func (r *reference) mergeParked(now bucket.Instant, key string) {
	if b := r.buckets[key]; b != nil {
		if p := r.parkedDebt(now, key, b.limit); p != nil {
			r.buckets[key], r.buckets[parkedKey(key, &b.limit)] = r.merge(now, b, p), r.newBucket(b.limit)
		}
	}
}

func (r *reference) bucketFor(now bucket.Instant, q *bucket.Request) *refBucket {
	if p := r.resumedDebt(now, q.Key, q.Limit); p != nil {
		return r.merge(now, r.bucketUnder(now, q.Key, q.Limit), p)
	}
	since, cold := r.cold[partOf(q.Key)]
	if r.buckets[q.Key] != nil || !cold || q.ColdStart != bucket.Empty {
		return r.bucketUnder(now, q.Key, q.Limit)
	}
	b := r.newBucket(q.Limit)
	if q.Limit.Window == bucket.None {
		b.ideal.Full, b.ideal.Last = new(big.Int).Add(b.ideal.Gain(int64(since)), b.ideal.Units(q.Limit.Burst)), int64(since)
		if b.debt(now, r.plans[q.Limit]) == 0 {
			return r.newBucket(q.Limit)
		}
	} else if start, end := b.win.Bounds(wallAt(now)); !wallAt(since).Before(start) {
		b.win.Start, b.win.End, b.win.Taken = start, end, q.Limit.Burst
	}
	return b
}

func (r *reference) charge(now bucket.Instant, q *bucket.Request) {
	if q.Cost == 0 {
		return
	}
	b := r.bucketFor(now, q)
	if q.Limit.Window != bucket.None {
		if start, end := b.win.Bounds(wallAt(now)); b.win.Taken == 0 || b.win.Start.Before(start) {
			b.win.Start, b.win.End, b.win.Taken = start, end, 0
		}
		b.win.Taken += q.Cost
	} else {
		at := max(int64(now), b.ideal.Last)
		b.ideal.Full = new(big.Int).Add(ideal.Max(b.ideal.Full, b.ideal.Gain(at)), b.ideal.Units(q.Cost))
		b.ideal.Last = at
	}
	r.write(now, q.Key, b)
}

func (r *reference) takeAll(now bucket.Instant, requests []*bucket.Request) ([]bucket.Decision, error) {
	work, requested, begun := make(map[string]*refBucket), make(map[string]bool), make(map[string]*refBucket)
	for _, q := range requests {
		if b := work[q.Key]; b != nil && b.limit != q.Limit {
			return nil, bucket.ErrConflict
		}
		if work[q.Key] == nil {
			work[q.Key] = r.bucketFor(now, q)
			begun[q.Key] = work[q.Key].clone()
		}
		requested[q.Key] = requested[q.Key] || q.Cost > 0
	}
	decisions, all := make([]bucket.Decision, len(requests)), true
	for i, q := range requests {
		if d, ok := r.recall(now, requests[:i], decisions, q); ok {
			decisions[i] = d
		} else {
			decisions[i] = work[q.Key].take(now, q.Cost)
		}
		all = all && decisions[i].Allowed
	}
	for i, q := range requests {
		if !all && decisions[i].Allowed && q.Cost > 0 { // nothing is taken
			level := begun[q.Key].take(now, 0)
			decisions[i].Remaining, decisions[i].ResetAfter = level.Remaining, level.ResetAfter
		}
	}
	for key, b := range work {
		switch {
		case !requested[key]:
		case all:
			r.write(now, key, b)
		case r.buckets[key] != nil || begun[key].debt(now, r.plans[b.limit]) > 0:
			r.write(now, key, begun[key])
		}
	}
	if all {
		r.remember(now, requests, decisions)
	}
	return decisions, nil
}

func (r *reference) recall(now bucket.Instant, before []*bucket.Request, decisions []bucket.Decision, q *bucket.Request) (bucket.Decision, bool) {
	if q.ID == "" {
		return bucket.Decision{}, false
	}
	for i, b := range before {
		if b.Cost > 0 && b.ID == q.ID && b.Key == q.Key {
			return decisions[i], true
		}
	}
	m, ok := r.ids[idKey{partOf(q.Key), q.ID, q.Key}]
	return m.decision, ok && now.Sub(m.at) <= r.idAge
}

func (r *reference) remember(now bucket.Instant, requests []*bucket.Request, decisions []bucket.Decision) {
	for i, q := range requests {
		k := idKey{partOf(q.Key), q.ID, q.Key}
		if m, ok := r.ids[k]; q.ID != "" && q.Cost > 0 && (!ok || now.Sub(m.at) > r.idAge) {
			r.ids[k] = refIDEntry{decisions[i], now}
		}
	}
}

func compareDecisions(got []bucket.Decision, gotErr error, want []bucket.Decision, wantErr error) error {
	if (gotErr == nil) != (wantErr == nil) || wantErr != nil && !errors.Is(gotErr, wantErr) {
		return fmt.Errorf("error %w, want %w", gotErr, wantErr)
	}
	for i := range want {
		if gotErr == nil && got[i] != want[i] {
			return fmt.Errorf("decision %d is %+v, want %+v", i, got[i], want[i])
		}
	}
	return nil
}

package cluster

import (
	"context"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// denials caches the denials of holders, so that callers that ask too often cost the holder nothing. This node repeats a denial
// until its RetryAfter has passed. Then one request asks the holder again, and other requests for the same key wait for its
// answer.
//
// The cache is a table of sets with room for four denials each. The hash of a key selects its set. Reading takes no lock. If the
// set is full, a new denial replaces the one that expires first.
type denials struct {
	self   *self
	peers  *peers.Directory
	driver *driver.Driver

	hot      *telemetry.HotKeys
	sets     atomic.Pointer[[denialSets]denialSet] // nil until the first denial is cached or dropped
	repeated atomic.Uint64                         // checks that cached denials have denied
	awake    atomic.Int64                          // the Instant at which this node last resumed after a pause
	plant    int                                   // a planted bug, in tests
}

// The bugs that tests plant.
const (
	_         = iota
	denyLong  // a denial is repeated for twice its time
	denyKept  // a denial is kept although it has to be dropped
	denyMoved // a denial is repeated although the key has another holder
)

type denialSet struct {
	ways [denialWays]atomic.Pointer[denial]

	mu        sync.Mutex     // held by writers
	forgotten bucket.Instant // denials from asks before this Instant are not cached: tokens were given back at that time; guarded by mu
}

const (
	denialSets = 1 << 13
	denialWays = 4

	// maxRepeat is the longest time for which this node repeats a denial before it asks the holder again. Refill and requests at
	// other nodes change the level meanwhile, and an answer has to have been true within the last second.
	maxRepeat = time.Second

	// maxDenial is the longest time for which a holder expects any node to repeat a denial. Older releases do so for that long.
	maxDenial = 10 * time.Second
)

// A denial is a cached answer of a holder. All fields but the last group are immutable.
type denial struct {
	key      string
	limit    bucket.Limit
	cost     int64         // requests that cost as much or more are denied
	maxDelay time.Duration // requests that accept a longer delay are not denied
	part     ring.Partition
	holder   ring.Member
	from     *peers.Member // the holder as a member of the view
	term     Term
	table    *ring.Table    // the ring when the denial was cached; its target is the holder
	made     bucket.Instant // when the holder was asked
	until    bucket.Instant // the earliest time at which the denial may have expired, counted from made
	sure     bucket.Instant // when the denial has surely expired, so that it is useful to ask again
	decision bucket.Decision

	turns     atomic.Int64  // how many more callers may ask the holder again
	waiting   atomic.Int64  // how many callers wait for the answer to the first caller that asks
	hasAnswer atomic.Bool   // there is an answer
	renewed   chan struct{} // closed when there is an answer
	next      *denial       // the answer if it is a denial, otherwise nil; valid once renewed is closed
}

// setOf returns the set for keys with the hash h. It uses high bits of h, because the low bits select the partition.
func (d *denials) setOf(h uint64) *denialSet {
	if d.sets.Load() == nil {
		d.sets.CompareAndSwap(nil, new([denialSets]denialSet))
	}
	return &d.sets.Load()[h>>40%denialSets]
}

// find returns the cached denial that applies to r, or nil if there is none.
func (d *denials) find(h uint64, r *bucket.Request) *denial {
	e := d.findKey(h, r.Key)
	if e == nil || r.Limit != e.limit || !e.covers(r) {
		return nil
	}
	return e
}

// covers reports whether the holder would also have denied r, which has the key and the limit of e.
func (e *denial) covers(r *bucket.Request) bool {
	return r.Cost >= e.cost && (r.Limit.Queue == 0 || longestDelay(r) <= e.maxDelay)
}

// longestDelay returns the longest delay that both r and the queue of its limit allow.
func longestDelay(r *bucket.Request) time.Duration {
	if r.Limit.Queue == 0 {
		return 0
	}
	longest := r.Limit.Refill(r.Limit.Queue)
	if r.HasMaxDelay {
		return min(longest, max(r.MaxDelay, 0))
	}
	return longest
}

// findKey returns the denial of key, for any request, or nil if there is none.
func (d *denials) findKey(h uint64, key string) *denial {
	if d.sets.Load() == nil {
		return nil
	}
	s := d.setOf(h)
	for i := range s.ways {
		if e := s.ways[i].Load(); e != nil && e.key == key {
			return e
		}
	}
	return nil
}

// put caches the denial e, unless the key may have been given tokens since the ask was sent. If the argument old is not nil, put
// replaces only that denial. If e is nil, put drops the cached denial.
func (d *denials) put(h uint64, key string, e, old *denial, sent bucket.Instant) {
	s := d.setOf(h)
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.place(key)
	if old != nil && at.Load() != old {
		return
	}
	if sent < s.forgotten {
		e = nil
	}
	if was := at.Load(); e != nil || was != nil && was.key == key {
		at.Store(e)
	}
}

// place returns the entry of s to use for key. It prefers the key's own denial, then a free entry, then the denial that expires
// first.
func (s *denialSet) place(key string) *atomic.Pointer[denial] {
	best := &s.ways[0]
	for i := range s.ways {
		at := &s.ways[i]
		switch e, b := at.Load(), best.Load(); {
		case e != nil && e.key == key:
			return at
		case b != nil && (e == nil || e.until < b.until):
			best = at
		}
	}
	return best
}

// forget drops the denial of key, and makes put ignore denials in answers that are still on their way.
func (d *denials) forget(now bucket.Instant, key string) {
	if d.plant == denyKept {
		return
	}
	s := d.setOf(ring.Hash(key))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgotten = now + 1
	for i := range s.ways {
		if e := s.ways[i].Load(); e != nil && e.key == key {
			s.ways[i].Store(nil)
		}
	}
}

// denialTime returns how long other nodes may repeat a denial of r, given the holder's decision d. If d allowed r and took the
// last tokens, that is how long the next such request would be denied.
func denialTime(r *bucket.Request, d *bucket.Decision) time.Duration {
	wait := d.RetryAfter
	switch {
	case r.Cost == 0 || r.ID != "" || d.Degraded || d.Source != bucket.FromHolder: // a request with an ID may have been allowed before
		return 0
	case d.Allowed:
		wait = d.Short(&r.Limit, r.Cost)
	}
	return min(wait, maxDenial)
}

// newDenial returns the denial to cache for dec, the decision on r. It returns nil if there is nothing to cache. The last
// argument is the holder's answer, and sent is when the holder was asked.
func (d *denials) newDenial(sent bucket.Instant, p ring.Partition, r *bucket.Request, dec *bucket.Decision, a *Answer) *denial {
	wait := min(denialTime(r, dec), maxRepeat)
	if wait <= 0 || a.Ticket != 0 {
		return nil
	}
	v := d.peers.View()
	holder, term := d.driver.Route(p)
	if v == nil || holder != a.Holder || term > a.Term || v.Table.Target(p) != holder {
		return nil // the partition moves, and its next holder would not tell this node when tokens are given back
	}
	e := &denial{
		key: strings.Clone(r.Key), limit: r.Limit, cost: r.Cost, part: p, holder: holder, from: v.Member(holder), term: a.Term, table: v.Table, made: sent,
		until: sent + bucket.Instant(wait), sure: d.self.now() + bucket.Instant(wait), decision: *dec, renewed: make(chan struct{}),
		maxDelay: longestDelay(r),
	}
	e.turns.Store(1)
	e.limit.Zone = strings.Clone(r.Limit.Zone)
	if d.plant == denyLong {
		e.until += bucket.Instant(wait)
	}
	if e.decision.Node = string(holder); dec.Allowed {
		e.decision.Allowed, e.decision.RetryAfter, e.decision.Delay = false, dec.Short(&r.Limit, r.Cost), 0
	}
	return e
}

// isCurrent reports whether e may be repeated at now. The partition must still have the same holder, as far as this node knows.
// And contact with that holder must have been unbroken since e was made, or this node may have missed that the key was given
// tokens.
func (d *denials) isCurrent(now bucket.Instant, e *denial) bool {
	holder, term := d.driver.Route(e.part)
	v := d.peers.View()
	if d.plant == denyMoved {
		return true
	}
	if holder != e.holder || term > e.term || v == nil || v.Table != e.table {
		return false
	}
	return !d.driver.IsLate(now) && int64(e.made) >= max(d.awake.Load(), int64(e.from.BackFrom()))
}

// onPause drops all denials, because this node stood still until now.
func (d *denials) onPause(now bucket.Instant) { d.awake.Store(int64(now)) }

// repeatDenial denies r, whose key has the hash h, if a cached denial applies to it.
//
// If the denial has expired, repeatDenial may wait for Config.PeerWait, but not beyond the deadline. One caller waits until the denial has surely
// expired, and gets the denial in the result turn. That caller asks the holder again, and passes the denial to onAnswer, whatever
// the answer is. The other callers wait for that answer. If hasTurn is true, repeatDenial does not wait.
func (d *denials) repeatDenial(ctx context.Context, h uint64, r *bucket.Request, end bucket.Instant, hasTurn bool) (dec bucket.Decision, isDenied bool, turn *denial) {
	if r.Cost == 0 || r.ID != "" {
		return dec, false, nil
	}
	for e := d.find(h, r); e != nil; e = d.find(h, r) {
		now := d.self.now()
		end = min(end, now+bucket.Instant(d.self.config.PeerWait))
		if !d.isCurrent(now, e) {
			break
		}
		if now < e.until {
			d.countRepeated(r.Key)
			return e.decisionOn(now, r), true, nil
		}
		if hasTurn || now >= end {
			break
		}
		if e.turns.Add(-1) >= 0 {
			_ = d.self.sleep(ctx, min(e.sure, end).Sub(now)) // if ctx has ended, the ask will return its error
			return dec, false, e
		}
		e.waiting.Add(1)
		if !e.awaitRenewal(ctx, end.Sub(now)) {
			break // no answer came in time, so this caller asks the holder itself
		}
		if e.next != nil && e.next.covers(r) {
			d.countRepeated(r.Key) // the holder denied it while r waited
			return e.next.decisionOn(d.self.now(), r), true, nil
		}
	}
	return dec, false, nil
}

// countRepeated counts a check of key that a cached denial has denied.
func (d *denials) countRepeated(key string) {
	if d.repeated.Add(1)%telemetry.SampleEvery == 0 {
		d.hot.AddDenied(key)
	}
}

// decisionOn returns the denial of r at now, with the times of e adjusted.
func (e *denial) decisionOn(now bucket.Instant, r *bucket.Request) bucket.Decision {
	dec := e.decision
	passed := max(now.Sub(e.made), 0)
	if more := r.Limit.Refill(r.Cost - e.cost); dec.RetryAfter != bucket.Never && more != bucket.Never {
		dec.RetryAfter = max(dec.RetryAfter-passed+more, 1)
	}
	if r.Limit.Queue > 0 && dec.RetryAfter < bucket.Never-e.maxDelay {
		delay := dec.RetryAfter + e.maxDelay // until the turn that r would get
		dec.RetryAfter, dec.TooLate = delay-longestDelay(r), r.HasMaxDelay && delay > r.MaxDelay
	}
	if dec.ResetAfter != bucket.Never {
		dec.ResetAfter = max(dec.ResetAfter-passed, dec.RetryAfter)
	}
	dec.Source = bucket.FromDenial
	return dec
}

// awaitRenewal waits until the holder has answered again, or the given time has passed. It reports whether there is an
// answer.
func (e *denial) awaitRenewal(ctx context.Context, most time.Duration) bool {
	timer := time.NewTimer(most)
	defer timer.Stop()
	select {
	case <-e.renewed:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// onAnswer records the holder's answer to an ask for key. The argument sent is when the holder was asked. The argument next is
// the new denial to cache, or nil. The argument turn is the expired denial that gave the caller its turn to ask, or nil. The
// number of tokens left determines how many of the waiting callers may ask next.
func (d *denials) onAnswer(h uint64, key string, sent bucket.Instant, turn, next *denial, left int64) {
	keep := next
	if now := d.self.now(); next != nil && next.until <= now && next.limit.Refill(next.cost) < now.Sub(sent) {
		keep = nil // tokens come faster than answers, so let all callers ask
	}
	if turn == nil || !turn.hasAnswer.CompareAndSwap(false, true) {
		if keep != nil {
			d.put(h, key, keep, nil, sent)
		}
		return
	}
	turn.next = next
	if next == nil && turn.cost > 0 && left/turn.cost <= turn.waiting.Load() { // the tokens are not enough for all waiting callers, so only some may ask next
		keep = turn.withTurns(max(left/turn.cost, 1))
	}
	d.put(h, key, keep, turn, sent)
	close(turn.renewed)
}

// withTurns returns a denial that replaces e, which has expired. It lets the given number of callers ask the holder.
func (e *denial) withTurns(turns int64) *denial {
	f := &denial{
		key: e.key, limit: e.limit, cost: e.cost, part: e.part, holder: e.holder, from: e.from, term: e.term, table: e.table,
		made: e.made, until: e.until, maxDelay: e.maxDelay, decision: e.decision, renewed: make(chan struct{}),
	}
	f.turns.Store(turns)
	return f
}

// repeatAny denies reqs if a cached denial applies to one of them. The decisions on the others are then Allowed, as no holder is
// asked. If no denial applies, the caller may get the turn to ask a holder again, as in repeatDenial. It never takes a second
// turn, because callers with turns for several keys could wait for each other.
func (d *denials) repeatAny(ctx context.Context, reqs []bucket.Request, end bucket.Instant) (ds bucket.Decisions, turn *denial) {
	v := d.peers.View()
	for i := range reqs {
		h := ring.Hash(reqs[i].Key)
		if v == nil || d.driver.Holds(v.Table.Partition(h)) {
			continue
		}
		dec, isDenied, mine := d.repeatDenial(ctx, h, &reqs[i], end, turn != nil)
		if mine != nil {
			turn = mine
		}
		if !isDenied {
			continue
		}
		d.passTurn(turn)
		ds = make(bucket.Decisions, len(reqs))
		for k := range ds {
			ds[k].Allowed = true
		}
		ds[i] = dec
		return ds, nil
	}
	return nil, turn
}

// passTurn ends the turn of a caller that will not ask, so that the next waiting caller can. turn may be nil.
func (d *denials) passTurn(turn *denial) {
	if turn != nil {
		d.onAnswer(ring.Hash(turn.key), turn.key, d.self.now(), turn, nil, 0)
	}
}

// releaseTurn ends the turn of a caller that has got no decision from the holder. All waiting callers may then ask at once: one by
// one, each would wait for the same answer. turn may be nil.
func (d *denials) releaseTurn(turn *denial) {
	if turn != nil {
		d.onAnswer(ring.Hash(turn.key), turn.key, d.self.now(), turn, nil, math.MaxInt64)
	}
}

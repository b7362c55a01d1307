package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// CheckAll decides on reqs together: it takes all their costs or none. It asks all holders at once. If one denies, the others
// give back the tokens that they took, before CheckAll returns or as soon as they can be reached. If a holder is late and all
// others allow, CheckAll waits for it as Check does. Leases and cached denials answer as in Check.
//
// If a request is denied, nothing is taken. The Decisions on the other requests are then Allowed and show the levels of their
// buckets. If a cached denial decides, no holder is asked, and these Decisions are only marked as Allowed, without levels.
//
// If ctx ends first, CheckAll returns its error at once, and nothing stays charged for it. A caller that sends the requests again
// with the same IDs, to any node, is charged once, even if the two calls overlap. CheckAll takes at most MaxChecks requests.
// Other errors are those of Check, and bucket.ErrConflict.
func (n *Node) CheckAll(ctx context.Context, reqs []bucket.Request) (_ bucket.Decisions, err error) {
	defer n.guard.Catch(&err)
	if len(reqs) > MaxChecks {
		return nil, fmt.Errorf("%w: %d requests in one check, expected at most %d", bucket.ErrConflict, len(reqs), MaxChecks)
	}
	return n.checker.checkAll(ctx, reqs, nil)
}

// checkAll is CheckAll within the search s. If s is nil, a new search begins.
func (c *checker) checkAll(ctx context.Context, reqs []bucket.Request, s *search) (bucket.Decisions, error) {
	if ds, err := c.holder.takeAllHere(reqs); ds != nil || err != nil {
		c.countAll(reqs, ds)
		return ds, err
	}
	for i := range reqs {
		if err := c.store.Check(&reqs[i]); err != nil {
			return nil, err
		}
	}
	if ds := bucket.Denial(reqs); ds != nil {
		return ds, nil
	}
	if s == nil {
		began := c.asker.searchAt(ctx, c.self.now())
		s = &began
	}
	ds, turn := c.denials.RepeatAny(ctx, reqs, s.until)
	if ds != nil {
		c.countAll(reqs, ds)
		return ds, nil
	}
	if i := slices.IndexFunc(reqs, isNewSyncWork); i >= 0 {
		return c.decideInTurn(ctx, reqs, i, s, turn)
	}
	return c.decideJointly(ctx, c.newJointCheck(reqs, s), turn)
}

// isNewSyncWork reports whether r will wait for a replica, and may be shed. The records of calls that were served may not.
func isNewSyncWork(r bucket.Request) bool {
	return r.Durability == bucket.Sync && r.Cost > 0 && !r.Continues && !bucket.IsBookkeeping(r.Key)
}

// decideInTurn is decideJointly behind the backlog of sync checks. If the check is shed, the request with index i is rejected.
func (c *checker) decideInTurn(ctx context.Context, reqs []bucket.Request, i int, s *search, turn *denials.Denial) (bucket.Decisions, error) {
	arrived := c.self.now()
	slot, ok := c.backlog.Enter(ctx, s.until.Sub(arrived)*3/4) // the rest is for the holders
	if !ok {
		if c.denials.PassTurn(turn); ctx.Err() != nil {
			return nil, ctx.Err()
		}
		ds := slices.Repeat(bucket.Decisions{{Allowed: true}}, len(reqs))
		ds[i] = bucket.Decision{Undecided: true, Shed: true, RetryAfter: timing.MinLostRetry + rand.N(timing.MinLostRetry)}
		c.fallback.markDegraded(&ds[i])
		return ds, nil
	}
	j := c.newJointCheck(reqs, s)
	if slot.WasQueued { // that time counts against MaxDelay, but does not make a holder late
		j.original, j.firstRound = reqs, arrived
		j.search.movingUntil = min(s.movingUntil+c.self.now()-arrived, s.until)
	}
	ds, err := c.decideJointly(ctx, j, turn)
	c.backlog.Leave(slot, err == nil && ds.Allowed() && !ds[i].Degraded)
	return ds, err
}

// decideJointly makes attempts at j until one decides, and releases j. It counts the decisions. The argument turn is the expired
// denial that has given the caller its turn to ask, or nil.
func (c *checker) decideJointly(ctx context.Context, j *jointCheck, turn *denials.Denial) (bucket.Decisions, error) {
	defer j.release()
	for {
		again, err := j.attempt(ctx)
		if err == nil && !again && j.hasEarlyDenial() {
			err = ErrNotReady
		}
		if err != nil {
			c.denials.PassTurn(turn)
			return nil, err
		}
		if !again {
			break
		}
		j.reset()
	}
	j.cacheDenials(turn)
	j.restoreRetryAfters()
	j.recordDemands()
	c.countAll(j.reqs, j.decisions)
	return j.decisions, nil
}

// countAll counts the decisions on reqs, an all-or-nothing check.
func (c *checker) countAll(reqs []bucket.Request, ds bucket.Decisions) {
	if len(reqs) > 0 && bucket.IsBookkeeping(reqs[0].Key) {
		return
	}
	all := true
	for i := range ds {
		all = all && ds[i].Allowed
	}
	for i := range ds {
		d := &ds[i]
		if all || !d.Allowed {
			c.recordWatched(ring.Hash(reqs[i].Key), &reqs[i], d)
		}
		if !all && d.Allowed || d.Source != bucket.FromHolder {
			continue // the request took nothing, or a lease, cached denial or fallback has counted it
		}
		if d.Node == string(c.self.name) {
			c.counts.here.Add(d.Allowed)
		} else {
			c.counts.asked.Add(d.Allowed)
		}
	}
}

// hasEarlyDenial reports whether this node denied one of the requests only because it is still starting: see isTooEarly.
func (j *jointCheck) hasEarlyDenial() bool {
	for k := range j.decisions {
		if d := &j.decisions[k]; d.Degraded && j.checker.asker.isTooEarly(j.partition(k), d) {
			return true
		}
	}
	return false
}

// hasKeyTwice reports whether more than one request is for key. A request may then be denied only because of the other one, so
// its denial must not be cached.
func (j *jointCheck) hasKeyTwice(key string) bool {
	count := 0
	for i := range j.reqs {
		if j.reqs[i].Key == key {
			count++
		}
	}
	return count > 1
}

// recordDemands records the requests that other nodes have allowed, so that hot keys get leases.
func (j *jointCheck) recordDemands() {
	now := j.checker.self.now()
	for i := range j.groups {
		g := &j.groups[i]
		if g.ask == nil || g.state != stateTaken {
			continue
		}
		for _, k := range g.reqs {
			j.checker.recordDemand(now, ring.Hash(j.reqs[k].Key), j.partition(k), &j.reqs[k], &j.decisions[k])
		}
	}
}

// cacheDenials caches the denials from other members, and ends the given turn.
func (j *jointCheck) cacheDenials(turn *denials.Denial) {
	for i := range j.groups {
		g := &j.groups[i]
		if g.ask == nil || g.state != stateDenied && g.state != stateTaken {
			continue
		}
		for _, k := range g.reqs {
			r, d := &j.reqs[k], &j.decisions[k]
			j.checker.fallback.blocks.OnDecision(g.sent, r, d)
			isTurn := turn != nil && turn.Key() == r.Key
			if !isTurn && d.Allowed || j.hasKeyTwice(r.Key) {
				continue
			}
			h := ring.Hash(r.Key)
			var next *denials.Denial
			if !d.Allowed {
				next = j.checker.denials.FromAnswer(g.sent, j.partition(k), r, d, &g.ask.Answer)
			}
			if isTurn {
				j.checker.denials.OnAnswer(h, r.Key, g.sent, turn, next, d.Remaining)
				turn = nil
				continue
			}
			j.checker.denials.OnAnswer(h, r.Key, g.sent, nil, next, 0)
		}
	}
	if j.hasState(stateDenied) { // another limit has denied
		j.checker.denials.PassTurn(turn)
		return
	}
	j.checker.denials.ReleaseTurn(turn)
}

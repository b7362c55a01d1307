package store

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

// maxStrikes is enough to double any ban to MaxBan.
const maxStrikes = 64

// A Penalty describes a key's ban and its strikes. Each ban is a strike, which doubles the length
// of the next: see bucket.Ban. The zero Penalty means none. Copies merge by the maximum of each
// field.
type Penalty struct {
	BannedFor  time.Duration `json:"banned_ns,omitempty"`  // the time until the ban or block ends
	Strikes    int           `json:"strikes,omitempty"`    // the number of recent bans
	StrikesFor time.Duration `json:"strikes_ns,omitempty"` // the time until they expire

	// ExemptFor is the time until the limit has room again. Denials until then belong to the last
	// ban, and begin no new one.
	ExemptFor time.Duration `json:"exempt_ns,omitempty"`
}

// A penalty is a Penalty on this node's clock.
type penalty struct {
	banned                    bool
	isSyncBlock               bool // the ban is from a block that this store confirms only once a replica has it
	bannedUntil               bucket.Instant
	strikes                   int
	strikesUntil, exemptUntil bucket.Instant // valid if there are strikes
	limitID                   limitID
}

func (p Penalty) at(now bucket.Instant) penalty {
	until := func(d time.Duration) bucket.Instant { return now + bucket.Instant(min(max(d, 0), 2*bucket.MaxBan)) }
	return penalty{
		banned: p.BannedFor > 0, bannedUntil: until(p.BannedFor),
		strikes: min(max(p.Strikes, 0), maxStrikes), strikesUntil: until(p.StrikesFor), exemptUntil: until(p.ExemptFor),
	}
}

// export returns what remains of p, which may be nil.
func (p *penalty) export(now bucket.Instant) (left Penalty) {
	if p.isBanned() {
		left.BannedFor = max(p.bannedUntil.Sub(now), 0)
	}
	if p != nil && p.strikes > 0 && p.strikesUntil > now {
		left.Strikes, left.StrikesFor, left.ExemptFor = p.strikes, p.strikesUntil.Sub(now), max(p.exemptUntil.Sub(now), 0)
	}
	return left
}

func (p *penalty) isBanned() bool { return p != nil && p.banned }

func (p *penalty) deny(now bucket.Instant, d *bucket.Decision) {
	if p.isBanned() {
		left := p.bannedUntil.Sub(now)
		*d = bucket.Decision{Banned: true, RetryAfter: max(d.RetryAfter, left), ResetAfter: max(d.ResetAfter, left)}
	}
}

// banCounts counts the bans of a Store, and bounds them. A ban counts until its key is next used or swept.
type banCounts struct {
	capacity *capacity

	penalties atomic.Int64  // keys with a ban or strikes
	active    atomic.Int64  // keys with a ban
	started   atomic.Uint64 // bans that limits began here

	mu      sync.Mutex
	byLimit map[limitID]int64 // active bans; guarded by mu
}

func (c *banCounts) add(p *penalty, n int64) {
	if p != nil {
		c.penalties.Add(n)
	}
	if !p.isBanned() {
		return
	}
	c.active.Add(n)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byLimit[p.limitID] += n
	if c.byLimit[p.limitID] == 0 {
		delete(c.byLimit, p.limitID)
	}
}

// checkRoom returns ErrBansFull if r's key, which is not banned, must be rejected.
func (c *banCounts) checkRoom(number planNumber, r *bucket.Request, isNew bool) error {
	keys, running := c.capacity.maxKeys, c.active.Load()
	if most := max(keys/2, 1); running >= most {
		return fmt.Errorf("%w: %w: this node has its maximum of %d; raise MaxKeys (--max-keys), currently %d",
			bucket.ErrFull, bucket.ErrBansFull, most, keys)
	}
	most := max(keys/8, 1)
	if !isNew || running < most {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byLimit[c.capacity.limitIDOf(number, r.Key)] < most {
		return nil
	}
	return fmt.Errorf("%w: %w: limit %q has its maximum of %d on this node, so new keys are rejected; raise MaxKeys (--max-keys), currently %d",
		bucket.ErrFull, bucket.ErrBansFull, r.Limit, most, keys)
}

// Block denies all requests for r's key for d, or until Reset. It never shortens a ban and adds no
// strike. It reads only r's Key, Limit, Durability and ColdStart, and returns the errors of
// r.CheckBlock, ErrMoved and ErrFull.
func (s *Store) Block(now bucket.Instant, part int, r *bucket.Request, d time.Duration) error {
	if err := r.CheckBlock(d); err != nil {
		return err
	}
	r = &bucket.Request{Key: r.Key, Limit: r.Limit, Durability: r.Durability, ColdStart: r.ColdStart}
	return s.adjust(now, part, r, func(number planNumber) (done bool, err error) {
		sh, now, err := s.lockHeld(now, part)
		if err != nil {
			return false, err
		}
		defer sh.mu.Unlock()
		i, rec := s.table.shardIndex(part), s.table.find(part, r.Key)
		if err := s.extras.checkBanRoom(i, rec, number, r); err != nil {
			return false, err
		}
		if rec == nil {
			if rec = s.openRecord(now, part, number, r); rec == nil {
				return false, nil
			}
		}
		s.extras.mergePenalty(now, i, rec, Penalty{BannedFor: d})
		if p := s.extras.penaltyOf(i, rec); p != nil && r.Durability == bucket.Sync {
			p.isSyncBlock = true
		}
		if r.Durability != bucket.Ephemeral {
			s.tracker.markChanged(part, rec, 0)
		}
		return true, nil
	})
}

// The methods below require the shard lock and a refreshed record.

func (xs *extraTable) penaltyOf(i int, r *record) *penalty {
	if r == nil || r.bits&hasExtras == 0 || xs.bans.penalties.Load() == 0 {
		return nil
	}
	return xs.find(i, r).penalty
}

func (xs *extraTable) isBanned(i int, r *record) bool { return xs.penaltyOf(i, r).isBanned() }

func (xs *extraTable) checkBanRoom(i int, rec *record, number planNumber, r *bucket.Request) error {
	if xs.isBanned(i, rec) {
		return nil
	}
	return xs.bans.checkRoom(number, r, rec == nil)
}

func (xs *extraTable) setPenalty(now bucket.Instant, i int, r *record, p penalty) {
	if p.bannedUntil <= now {
		p.banned = false
	}
	if p.strikesUntil <= now {
		p.strikes = 0
	}
	old, isOver := xs.penaltyOf(i, r), !p.banned && p.strikes == 0
	if old == nil && isOver || old != nil && *old == p {
		return
	}
	x := xs.ensure(i, r)
	x.penalty = nil
	if !isOver {
		kept := p
		kept.limitID, x.penalty = xs.bans.capacity.limitIDOf(r.plan(), r.key()), &kept
	}
	xs.bans.add(x.penalty, 1)
	xs.bans.add(old, -1)
}

func (xs *extraTable) mergePenalty(now bucket.Instant, i int, r *record, p Penalty) {
	has := xs.penaltyOf(i, r).export(now)
	p.BannedFor, p.ExemptFor = max(p.BannedFor, has.BannedFor), max(p.ExemptFor, has.ExemptFor)
	p.Strikes, p.StrikesFor = max(p.Strikes, has.Strikes), max(p.StrikesFor, has.StrikesFor)
	xs.setPenalty(now, i, r, p.at(now))
}

// banIfSpent bans r if its limit has a Ban and no settlement can make room for cost. It reports
// whether it did.
func (xs *extraTable) banIfSpent(now bucket.Instant, i int, r *record, cost int64) bool {
	plan := xs.plans.at(r.plan())
	l := plan.Limit()
	if !l.HasBan() || xs.isBanned(i, r) || plan.Level(xs.spentUnits(now, i, r)) >= cost {
		return false
	}
	strikes := xs.penaltyOf(i, r).export(now).Strikes
	length, wait := l.Ban.Length(strikes), xs.probe(now, i, r, plan, r.bucket, cost).RetryAfter
	if plan.Slides() && wait <= plan.Resolution() { // the window rounds up by that much, so the key may be within its limit
		return false
	}
	strikesFor := length + l.Ban.Max
	if wait != bucket.Never {
		strikesFor = max(strikesFor, wait) // the exemption ends with the strikes
	}
	xs.setPenalty(now, i, r, Penalty{BannedFor: length, Strikes: strikes + 1, StrikesFor: strikesFor, ExemptFor: wait}.at(now))
	xs.bans.started.Add(1)
	return true
}

// banDenied starts the ban that d triggers, if any, and updates d.
func (s *Store) banDenied(now bucket.Instant, part int, r *bucket.Request, d *bucket.Decision) {
	if !r.Limit.HasBan() || d.Allowed || d.Degraded || r.Tentative || r.Reserve > 0 {
		return
	}
	i, rec := s.table.shardIndex(part), s.table.find(part, r.Key)
	if rec == nil || r.ColdStart == bucket.Empty && s.isCold(now, i, rec) { // the key may have spent nothing
		return
	}
	if s.extras.penaltyOf(i, rec).export(now).ExemptFor > 0 || !s.extras.banIfSpent(now, i, rec, r.Cost) {
		return
	}
	s.extras.penaltyOf(i, rec).deny(now, d)
	d.BanBegan = true
	if r.Durability != bucket.Ephemeral {
		s.tracker.markChanged(part, rec, 0)
	}
}

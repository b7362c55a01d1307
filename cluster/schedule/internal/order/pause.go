package order

import (
	"iter"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	maxPause   = time.Minute // so that one wrong Retry-After cannot stop the cluster for long
	minBackoff = 100 * time.Millisecond
	maxBackoff = 3 * time.Second // the longest pause without Retry-After

	// A probe, the one call that tests an upstream after an outage, has twice as long to fail as
	// the last failure took, within these bounds. Waiting for its success instead would idle a
	// healthy upstream for a whole LLM call.
	minProbeTime   = 250 * time.Millisecond
	maxProbeTime   = time.Second
	maxConnectTime = 10 * time.Second // replaces maxProbeTime if the upstream is certainly down

	// While another upstream can serve, only a success ends an outage. A probe may hang, so the next
	// one follows after this time.
	probeSpacing = 30 * time.Second
	hungProbe    = 3 * time.Second // a probe that fails after this long has hung too

	evidenceLasts = 10 * time.Second // after a tenant's pause, another's rejection still confirms it
	sweepEvery    = 10 * time.Second
)

// pauses has the reasons not to send calls: rate limit rejections by account, and outages by
// upstream and model. One caller can provoke either, so each pauses only its own tenant until a second tenant
// is affected with no success in between.
type pauses struct {
	byKey     map[pauseKey]*pause
	changed   bool // waiters must be reviewed
	changes   []Change
	nextSweep bucket.Instant
}

type pauseKey struct {
	isOutage bool
	name     string // of the upstream in an outage, and otherwise of the account
	tenant   string // "" for all
	model    string // likewise
}

func (k pauseKey) change(kind ChangeKind, cause string, length time.Duration) Change {
	return Change{Kind: kind, Name: k.name, Tenant: k.tenant, Model: k.model, Cause: cause, Duration: length}
}

// A pause lasts from a rejection until a later call succeeds. Turns, the permissions for calls to
// proceed, are numbered in order.
type pause struct {
	until   bucket.Instant // no calls before it
	backoff time.Duration  // doubles while the upstream keeps rejecting; 0 if only witness is set
	covered uint64         // the last turn that was under way when backoff grew

	probe     *call          // the only call under way after an outage, or nil
	probeTime time.Duration  // 0 unless this is an outage
	nextProbe bucket.Instant // after one that has hung, for calls that have an alternative

	witness witness // only in the entry for all tenants
}

// A witness is the latest rejection that paused a tenant.
type witness struct {
	tenant     string
	retryAfter time.Duration
	expires    bucket.Instant
}

// of yields the pauses that concern c at o.
func (ps *pauses) of(c *call, o *option) iter.Seq2[pauseKey, *pause] {
	return func(yield func(pauseKey, *pause) bool) {
		if len(ps.byKey) == 0 {
			return
		}
		for _, key := range [...]pauseKey{
			{false, o.Account, "", ""},
			{true, o.Name, "", ""},
			{true, o.Name, "", c.Model},
			{false, o.Account, c.Tenant, ""},
			{true, o.Name, c.Tenant, c.Model},
		} {
			if p := ps.byKey[key]; p != nil && !yield(key, p) {
				return
			}
		}
	}
}

// An availability is when a call may use an upstream.
type availability struct {
	next     bucket.Instant
	earliest bucket.Instant // if a running probe succeeds
	isDown   bool
}

func (ps *pauses) availability(c *call, o *option) availability {
	a := availability{next: o.notBefore, earliest: o.notBefore}
	for key, p := range ps.of(c, o) {
		a.next, a.earliest = max(a.next, p.until), max(a.earliest, p.until)
		a.isDown = a.isDown || key.isOutage && p.backoff > 0
		if p.nextProbe > a.next && ps.hasAlternative(c, o) {
			a.next = p.nextProbe
		}
		if p.probe != nil {
			wait := p.probeTime
			if ps.hasAlternative(c, o) {
				wait = probeSpacing
			}
			a.next = max(a.next, after(p.probe.given, wait))
		}
	}
	if c.SkipsDown && a.isDown || o.IsStandby && ps.hasPrimary(c) {
		a.next, a.earliest = math.MaxInt64, math.MaxInt64
	}
	return a
}

func (ps *pauses) isDown(c *call, o *option) bool {
	for key, p := range ps.of(c, o) {
		if key.isOutage && p.backoff > 0 {
			return true
		}
	}
	return false
}

// hasPrimary reports whether c has an upstream that is neither a standby nor known to be down.
func (ps *pauses) hasPrimary(c *call) bool {
	return slices.ContainsFunc(c.options, func(o option) bool { return !o.IsStandby && !ps.isDown(c, &o) })
}

// hasAlternative reports whether c has an upstream besides o that is not known to be down.
func (ps *pauses) hasAlternative(c *call, o *option) bool {
	return slices.ContainsFunc(c.options, func(other option) bool {
		return other.index != o.index && other.Delay <= 0 && !ps.isDown(c, &other)
	})
}

// anyAvailability returns when c may use any of its upstreams.
func (ps *pauses) anyAvailability(c *call) availability {
	best := availability{next: math.MaxInt64, earliest: math.MaxInt64, isDown: true}
	for i := range c.options {
		a := ps.availability(c, &c.options[i])
		best = availability{min(best.next, a.next), min(best.earliest, a.earliest), best.isDown && a.isDown}
	}
	return best
}

func (ps *pauses) ofAllTenants(upstream, account string) availability {
	return ps.availability(&call{}, &option{Name: upstream, Account: account})
}

// ofAnyModel is ofAllTenants, but includes the outages of single models. It scans all pauses.
func (ps *pauses) ofAnyModel(upstream, account string) availability {
	a := ps.ofAllTenants(upstream, account)
	for key, p := range ps.byKey {
		if key.isOutage && key.name == upstream && key.tenant == "" && p.backoff > 0 {
			a.earliest, a.isDown = max(a.earliest, p.until), true
		}
	}
	return a
}

func (ps *pauses) entry(key pauseKey) *pause {
	p := ps.byKey[key]
	if p == nil {
		p = &pause{}
		if key.tenant == "" && key.model == "" || len(ps.byKey) < maxTenants { // beyond that, each call still waits for its own retry time
			ps.byKey[key] = p
		}
	}
	return p
}

// onRejection pauses c's tenant or all tenants, and reports whether it paused all.
func (ps *pauses) onRejection(now bucket.Instant, c *call, f Feedback, lastTurn uint64) bool {
	for _, p := range ps.of(c, c.chosen) {
		if p.probe == c && f.Failed && now.Sub(c.given) >= hungProbe {
			p.nextProbe = after(c.given, probeSpacing)
		}
	}
	key := pauseKey{name: c.chosen.Account}
	if f.Failed && c.chosen.Name != "" {
		key = pauseKey{isOutage: true, name: c.chosen.Name}
		if f.Scope != AllTenants {
			key.model = c.Model
		}
	}
	if all := ps.entry(key); f.Scope == OwnTenant && c.Tenant != "" {
		own := ps.extend(now, pauseKey{key.isOutage, key.name, c.Tenant, key.model}, c, f, lastTurn)
		other := all.witness
		all.witness = witness{c.Tenant, f.RetryAfter, after(own.until, evidenceLasts)}
		if all.backoff == 0 {
			all.covered, all.until = lastTurn, now
		}
		if other.tenant == c.Tenant || other.expires <= now {
			return false
		}
		f.RetryAfter = min(f.RetryAfter, other.retryAfter) // or one tenant could choose the length
		f.Cause += " for several tenants"
	}
	ps.extend(now, key, c, f, lastTurn)
	return true
}

func (ps *pauses) extend(now bucket.Instant, key pauseKey, c *call, f Feedback, lastTurn uint64) *pause {
	p := ps.entry(key)
	isNew := p.backoff == 0
	if isNew || c.turn > p.covered {
		p.backoff, p.covered, p.probe = min(max(2*p.backoff, minBackoff), maxBackoff), lastTurn, nil
	}
	if key.isOutage {
		p.probeTime = min(max(2*now.Sub(c.given), minProbeTime), maxConnectTime)
		if f.Scope != AllTenants {
			p.probeTime = min(p.probeTime, maxProbeTime)
		}
	} else {
		for _, i := range c.chosen.Demands {
			p.backoff = max(p.backoff, min(c.Demands[i].Limit.Per/20, maxBackoff))
		}
	}
	length := p.backoff
	if f.RetryAfter > 0 {
		length = min(f.RetryAfter, maxPause)
	}
	p.until, ps.changed = max(p.until, after(now, length)), true
	if isNew {
		ps.changes = append(ps.changes, key.change(PauseBegan, f.Cause, length))
	}
	return p
}

// onSuccess ends the pauses that began before c's turn.
func (ps *pauses) onSuccess(now bucket.Instant, c *call) {
	for key, p := range ps.of(c, c.chosen) {
		if c.turn > p.covered && p.until <= now {
			ps.remove(key, "a call succeeded")
		}
	}
}

func (ps *pauses) remove(key pauseKey, cause string) {
	if ps.byKey[key].backoff > 0 {
		ps.changed = true
		ps.changes = append(ps.changes, key.change(PauseEnded, cause, 0))
	}
	delete(ps.byKey, key)
}

// beginProbe makes c, which has just got its turn, the probe of any outage that lacks a recent one.
func (ps *pauses) beginProbe(now bucket.Instant, c *call) {
	for _, p := range ps.of(c, c.chosen) {
		if p.probeTime > 0 && (p.probe == nil || now.Sub(p.probe.given) >= probeSpacing) {
			p.probe = c
		}
	}
}

// endProbe lets another call probe instead of c.
func (ps *pauses) endProbe(c *call) {
	for _, p := range ps.of(c, c.chosen) {
		if p.probe == c {
			p.probe, ps.changed = nil, true
		}
	}
}

func (ps *pauses) expire(now bucket.Instant) {
	if now < ps.nextSweep {
		return
	}
	ps.nextSweep = after(now, sweepEvery)
	for key, p := range ps.byKey {
		if now.Sub(p.until) >= retention-maxPause {
			ps.remove(key, "no further rejections")
		}
	}
}

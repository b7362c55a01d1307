package scenario

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

const (
	// raceTwins is the prefix of the load's keys whose settings and partitions the races use.
	raceTwins = "sync-budget/"

	// A client starts its second call after repeatAfter, whatever became of the first. By then, the
	// slot of an acquire has expired, and an operator has disconnected.
	shortTTL, operatorTimeout, repeatAfter = 200 * time.Millisecond, 300 * time.Millisecond, 450 * time.Millisecond

	// A client repeats a failed call after raceBackoff, and ends its race after raceTime.
	raceBackoff, raceTime = 500 * time.Millisecond, 10 * time.Second

	raceQuota, raceSpend = 100, 70
)

// A Race is one client's calls on a key of its own. The client abandons the first, which may still
// take effect late, and makes the others in turn, each until it succeeds.
type Race struct {
	Key   string
	Twin  string // a key of the load with the same partition and settings
	Calls []RaceCall
	Read  *RaceCall // the final one; nil unless all calls but the first have succeeded

	plan     racePlan
	began    time.Duration
	next     int           // index in plan.calls; guarded by load.mu, like Calls and due
	due      time.Duration // when the next call starts; forever while one is in flight
	firstVia *process
}

// A RaceCall is one call of a Race.
type RaceCall struct {
	span
	Name, Node string
	Decision   bucket.Decision
	Err        error
}

// A raceOp is a call that a race can make. Decision.Allowed reports its success.
type raceOp struct {
	name string
	call func(ctx context.Context, p *process, r bucket.Request) (bucket.Decision, error)
}

// A racePlan is a kind of race.
type racePlan struct {
	limit   bucket.Limit
	first   raceOp
	timeout time.Duration // of first
	calls   []raceOp

	read     raceOp
	isUndone func(read bucket.Decision) bool
	rule     Rule // that a late first call would violate
}

// racePlans returns the races that a command starts.
func racePlans(v Verb) []racePlan {
	check := func(name, id string, cost int64, ttl time.Duration) raceOp {
		return raceOp{name, func(ctx context.Context, p *process, r bucket.Request) (bucket.Decision, error) {
			r.ID, r.Cost, r.Reserve = id, cost, ttl
			return p.node.Check(ctx, r)
		}}
	}
	isAllowed := func(d bucket.Decision) bool { return d.Allowed }
	if v == Acquire {
		return []racePlan{{
			limit: bucket.Limit{Window: bucket.Concurrency, Burst: 1},
			first: check("short acquire", "owner", 1, shortTTL), timeout: shortTimeout,
			calls: []raceOp{check("acquire", "owner", 1, time.Hour)},
			read:  check("rival's acquire", "rival", 1, time.Hour), isUndone: isAllowed, rule: OverAdmission,
		}}
	}
	reset := raceOp{"reset", func(ctx context.Context, p *process, r bucket.Request) (bucket.Decision, error) {
		return bucket.Decision{Allowed: true}, p.node.Reset(ctx, r.Key)
	}}
	block := raceOp{"block", func(ctx context.Context, p *process, r bucket.Request) (bucket.Decision, error) {
		return bucket.Decision{Allowed: true}, p.node.Block(ctx, r, time.Hour)
	}}
	quota, probe := bucket.Limit{Burst: raceQuota}, check("check", "", 1, 0)
	spends := racePlan{
		limit: quota, first: reset, timeout: operatorTimeout, calls: []raceOp{reset, check("spend", "spend", raceSpend, 0)},
		read: probe, isUndone: func(d bucket.Decision) bool { return d.Remaining >= raceQuota-raceSpend }, rule: ForgottenSpend,
	}
	blocks := racePlan{
		limit: quota, first: reset, timeout: operatorTimeout, calls: []raceOp{reset, block},
		read: probe, isUndone: isAllowed, rule: OverAdmission,
	}
	unblocks := racePlan{
		limit: quota, first: block, timeout: operatorTimeout, calls: []raceOp{block, reset},
		read: probe, isUndone: func(d bucket.Decision) bool { return !d.Allowed }, rule: FalseRejection,
	}
	return []racePlan{spends, spends, blocks, unblocks}
}

// startRaces starts a race for each twin. Their first calls also go to nodes that have just been paused.
func (l *load) startRaces(v Verb, alive []*process) {
	ready := filter(alive, func(p *process) bool { return isClosed(p.node.Ready()) && !p.isLeaving() })
	if len(ready) == 0 {
		return
	}
	plans, table := racePlans(v), emptyTable()
	for _, twin := range slices.Concat(l.classes...) {
		if !strings.HasPrefix(twin.Key, raceTwins) {
			continue
		}
		now := time.Since(l.began)
		r := &Race{Twin: twin.Key, plan: oneOf(l.raceRNG, plans...), firstVia: oneOf(l.raceRNG, ready...), began: now, due: now + repeatAfter}
		for i := 0; r.Key == "" || table.Partition(ring.Hash(r.Key)) != table.Partition(ring.Hash(r.Twin)); i++ {
			r.Key = fmt.Sprintf("race/%d/%d", len(l.races), i)
		}
		l.races = append(l.races, r)
		l.sendRaceCall(r, r.firstVia, r.plan.first, r.plan.timeout, func(c RaceCall) { r.Calls = append(r.Calls, c) })
	}
}

// advanceRaces starts the calls that are due.
func (l *load) advanceRaces(serving []*process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Since(l.began)
	for _, r := range l.races {
		if len(serving) == 0 || now < r.due || now > r.began+raceTime || r.next == len(r.plan.calls) {
			continue
		}
		r.due = forever
		l.sendRaceCall(r, r.pickNode(l.raceRNG, serving), r.plan.calls[r.next], time.Minute, func(c RaceCall) {
			r.Calls, r.due = append(r.Calls, c), c.to+raceBackoff
			if c.isDecided() && c.Decision.Allowed {
				r.next, r.due = r.next+1, c.to
			}
		})
	}
}

// pickNode prefers another node than the one that the client has abandoned.
func (r *Race) pickNode(rng *rand.Rand, serving []*process) *process {
	if others := filter(serving, func(p *process) bool { return p != r.firstVia }); len(others) > 0 {
		serving = others
	}
	return oneOf(rng, serving...)
}

// readRaces reads the keys of the races that have succeeded, and waits for the responses.
func (l *load) readRaces(serving []*process) {
	for _, r := range l.races {
		if r.next == len(r.plan.calls) && len(serving) > 0 {
			l.sendRaceCall(r, oneOf(l.raceRNG, serving...), r.plan.read, time.Minute, func(c RaceCall) { r.Read = &c })
		}
	}
	l.pending.Wait()
}

// sendRaceCall calls onEnd under l.mu. The node gets no deadline: as over HTTP, the client disconnects.
func (l *load) sendRaceCall(r *Race, p *process, op raceOp, timeout time.Duration, onEnd func(RaceCall)) {
	c := RaceCall{Name: op.name, Node: p.name, from: time.Since(l.began)}
	request := bucket.Request{Key: r.Key, Limit: r.plan.limit, Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Full}
	p.calls.Add(1)
	l.pending.Go(func() {
		defer p.calls.Done()
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		defer time.AfterFunc(timeout, cancel).Stop()
		c.Decision, c.Err = op.call(ctx, p, request)
		if isClosed(p.killed) {
			c.Err = errKilled
		}
		c.to = time.Since(l.began)
		l.mu.Lock()
		defer l.mu.Unlock()
		onEnd(c)
	})
}

func (c *RaceCall) isDecided() bool { return c.Err == nil && !c.Decision.Degraded }

// String describes the race's calls.
func (r *Race) String() string {
	var b strings.Builder
	for _, c := range append(slices.Clone(r.Calls), *r.Read) {
		fmt.Fprintf(&b, "\n\t%s at %s from %v to %v: ", c.Name, c.Node, c.from, c.to)
		if d := c.Decision; c.Err == nil {
			fmt.Fprintf(&b, "allowed=%t degraded=%t remaining=%d by=%s", d.Allowed, d.Degraded, d.Remaining, d.Node)
		} else {
			fmt.Fprint(&b, c.Err)
		}
	}
	return b.String()
}

// checkRace verifies that no abandoned call has undone a later one, unless the key's bucket was lost.
func (c *checker) checkRace(r *Race) {
	if r.Read == nil || !r.Read.isDecided() || !r.plan.isUndone(r.Read.Decision) {
		return
	}
	all := span{r.began, r.Read.to}
	if !slices.ContainsFunc(c.totalLosses(c.keys[r.Twin]), func(l loss) bool { return l.spent.overlaps(all) && l.missing.overlaps(all) }) {
		c.report(r.plan.rule, r.Read.to, "%s has lost its last confirmed call:%v", r.Key, r)
	}
}

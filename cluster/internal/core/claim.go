package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A claim requests this node's target partitions from all members, one round at a time. A member
// that has one hands it off (handoff.go). A partition that nobody has is an orphan (failover.go). A
// recheck is a round for partitions that this node already holds, which finds duplicates. Stale
// buckets, such as a former holder's, are merged, but confer no ownership.
type claim struct {
	round          uint64           // 0 between rounds
	wanted         []int            // ascending
	elsewhere      []bool           // parallel to wanted: another member may have it
	reported       [][]reportedCopy // parallel to wanted: the other members' replicas
	waiting        []*member        // yet to respond
	retried        []*member
	unanswered     bool // a member did not respond
	inconclusive   bool // unanswered, or views differ
	beganEarly     bool // before a missing member's fence had ended
	claimAt        bucket.Instant
	recheckAt      bucket.Instant
	recheckFrom    int    // first partition of the next recheck
	toRecheck      []int  // buffer for beginRound
	orphans        []int  // indexes into wanted, waiting to start
	arrived        []int  // partitions that received stale buckets this round
	agreedEpoch    uint64 // the last view whose convergence triggered claimEarly
	hasShownFences bool   // a conclusive round has shown that all missing members are fenced
	asksAll        bool   // the round queries all members, which a recheck may not

	hasDuplicates bool // two members may have had one partition since the last full recheck
}

// claimAll restarts claims after a view change. Held partitions are rechecked with members not yet
// queried, which may have copies after a network partition or while draining.
func (n *Core) claimAll(now bucket.Instant) {
	if n.Gateway {
		return
	}
	unasked := slices.ContainsFunc(n.order, func(m *member) bool { return !m.rechecked })
	for p := range n.parts {
		q := &n.parts[p]
		q.voidClaim()
		q.claim().clear()
		q.othersMayHave = q.state != absent && (q.othersMayHave || unasked)
	}
	n.claim.claimAt, n.claim.recheckAt, n.claim.recheckFrom = now, now, 0
	n.claimBackoff = claimBackoff{}
	// Reset the priority of partitions that requests are waiting for.
	n.backlog.awaited.clear() // waiting requests call Await again
	n.beginRound(now)
}

// distrustReplies keeps the replies so far from starting an orphan. While this node was fenced or
// deposed, others may have started the partitions, and a recheck does not even ask all members.
func (c *claim) distrustReplies() {
	c.inconclusive, c.orphans = c.inconclusive || c.round != 0, nil
}

// isUnsent reports whether all claims of the round are still in the outbox.
func (c *claim) isUnsent(outbox []Envelope) bool {
	return len(c.retried) == 0 && slices.ContainsFunc(outbox, func(o Envelope) bool { return o.Msg.Kind == Claim && o.Msg.Round == c.round })
}

// maxClaim limits a round so that its statuses fit in one reply. Its replica descriptions may not:
// see fitReports. A lone survivor needs no reply, and claims all its orphans, so that those with
// waiting requests can start first.
const maxClaim = 8192

// recheckShare limits a recheck to 1/recheckShare of all partitions, so that it does not delay requests.
const recheckShare = 16

// beginRound claims missing partitions that no member has yet agreed to send. If there are none, it
// rechecks some held partitions for duplicates.
func (n *Core) beginRound(now bucket.Instant) {
	n.seq++
	c := &n.claim
	*c = claim{
		claimAt: c.claimAt, recheckAt: c.recheckAt, recheckFrom: c.recheckFrom, agreedEpoch: c.agreedEpoch,
		hasShownFences: c.hasShownFences,
		wanted:         c.wanted[:0], toRecheck: c.toRecheck,
		hasDuplicates: c.hasDuplicates,
	}
	isDue, more := now >= c.claimAt, false
	toRecheck := c.toRecheck[:0]
	allChecked := true
	n.nothingToClaim = true
	for p := range n.parts {
		q := &n.parts[p]
		allChecked = allChecked && !q.othersMayHave
		if q.state == holding && !q.othersMayHave || !n.rings.isTarget(p) {
			continue
		}
		n.nothingToClaim = false
		switch {
		case q.claim().get().isPromised(now, n.Retry):
		case q.state == holding:
			toRecheck = append(toRecheck, p)
		case isDue && (len(c.wanted) < maxClaim || len(n.order) == 0 && q.term > 0):
			c.wanted = append(c.wanted, p)
		case isDue: // leave p for a later round
			q.voidClaim()
			more = true
		}
	}
	c.toRecheck = toRecheck
	if n.nothingToClaim { // an idle node keeps no buffers
		c.wanted, c.toRecheck = nil, nil
	}
	if allChecked {
		for _, m := range n.order {
			if !m.rechecked {
				m.rechecked, m.recheckAt = true, now+bucket.Instant(recheckLeavingAfter)
			}
		}
	}
	if isDue && !more {
		c.claimAt = now + bucket.Instant(n.Retry)
	}
	if len(toRecheck) == 0 {
		c.recheckAt = c.claimAt
	}
	include := func(*member) bool { return true }
	if len(c.wanted) == 0 {
		if now < c.recheckAt || len(toRecheck) == 0 {
			return
		}
		c.wanted = append(c.wanted, n.nextRechecks(now, toRecheck)...)
		include = func(m *member) bool { return !m.rechecked }
	}
	n.sendClaims(now, include)
}

// recheckLeavingAfter is when a draining member is queried again. Most leave within two seconds.
const recheckLeavingAfter = 5 * time.Second

// scheduleRechecks rechecks with members that are stuck draining. They keep buckets whose handoff
// arrived unacknowledged, which nobody else would claim.
//
// After duplicates, as when clusters merge, it rechecks with all members, because a claim ends with
// the first copy to arrive.
func (n *Core) scheduleRechecks(now bucket.Instant) {
	withAll := n.claim.hasDuplicates && n.nothingToClaim
	n.claim.hasDuplicates = n.claim.hasDuplicates && !withAll
	for _, m := range n.order {
		if !withAll && (!m.draining || !m.rechecked || now < m.recheckAt) {
			continue
		}
		n.claim.recheckWith(now, m, n.parts)
		n.nothingToClaim = false
	}
}

// recheckWith makes the next rounds query m about every local partition.
func (c *claim) recheckWith(now bucket.Instant, m *member, parts []partition) {
	m.rechecked, c.recheckAt, c.recheckFrom = false, now, 0
	for p := range parts {
		q := &parts[p]
		q.othersMayHave = q.othersMayHave || q.state != absent
	}
}

// nextRechecks selects the next partitions to recheck.
func (n *Core) nextRechecks(now bucket.Instant, toRecheck []int) []int {
	c := &n.claim
	i, _ := slices.BinarySearch(toRecheck, c.recheckFrom)
	some := toRecheck[i:min(len(toRecheck), i+max(1, len(n.parts)/recheckShare))]
	switch last := i + len(some); {
	case last == len(toRecheck):
		c.recheckFrom, c.recheckAt = 0, now+bucket.Instant(n.Retry)
	default:
		c.recheckFrom = toRecheck[last]
	}
	return some
}

func (n *Core) sendClaims(now bucket.Instant, include func(m *member) bool) {
	c := &n.claim
	n.stats.counts.Claims++
	n.claimBackoff.sentAt = now
	c.round, c.elsewhere, c.reported = n.seq, make([]bool, len(c.wanted)), make([][]reportedCopy, len(c.wanted))
	wanted := make([]ring.Partition, len(c.wanted))
	for i, p := range c.wanted {
		wanted[i] = ring.Partition(p)
		n.parts[p].beginClaim(c.round)
	}
	for _, m := range n.order {
		if include(m) {
			c.waiting = append(c.waiting, m)
			n.queueMessage(now, m, &Message{Kind: Claim, Round: c.round, Wanted: wanted})
		}
	}
	c.beganEarly, c.asksAll = n.roster.OthersMayDecide(now), len(c.waiting) == len(n.order)
	n.concludeRound(now)
}

// onClaim reports each claimed partition's status, and queues handoffs of those whose target is m.
func (n *Core) onClaim(m *member, msg *Message) []PartitionInfo {
	places := make([]PartitionInfo, len(msg.Wanted))
	for i, part := range msg.Wanted {
		p := int(part)
		q := &n.parts[p]
		places[i] = PartitionInfo{Partition: part, Term: max(q.term, q.outgoing().get().term), Copy: q.replica.get().Term(), Status: n.statusFor(m, p)}
		if !q.replica.get().Exists() && q.state == absent { // failover can use saved buckets instead
			places[i].Copy = q.saved().get().Term()
		}
		if q.state == absent && q.term > 0 && q.holder != m { // otherwise q.holder is only a guess
			places[i].Holder = q.holder.name()
		}
		m.fetches.expire(p, msg.Round)
		if places[i].Status == WillHandOff {
			n.promiseHandoff(m, p, msg.Round)
		}
	}
	return places
}

// statusFor tells m whether this node will hand p off (WillHandOff), has or expects it but will not
// hand it off (WillKeep), or neither (NotHeld).
func (n *Core) statusFor(m *member, p int) Status {
	q := &n.parts[p]
	isTarget := n.rings.targetOf(p) == m
	switch {
	case q.state == sending && q.outgoing().get().receiver != m:
		return WillKeep // the other receiver may have it
	case q.state != absent && isTarget:
		return WillHandOff
	case q.state != absent || n.rings.isTarget(p):
		return WillKeep
	}
	return NotHeld
}

// promiseHandoff queues p in response to m's claim round.
func (n *Core) promiseHandoff(m *member, p int, round uint64) {
	q := &n.parts[p]
	if q.state == sending && q.outgoing().get().round >= round {
		return // already in flight for this claim
	}
	q.outgoing().edit().promise(m, round)
	n.queueHandoff(m, p)
}

func (n *Core) queueHandoff(m *member, p int) {
	if q := &n.parts[p]; markQueued(q.handoffMark(), m) {
		if q.state != holding { // unserved partitions go first
			m.handoffs = slices.Insert(m.handoffs, 0, p)
			return
		}
		m.handoffs = append(m.handoffs, p)
	}
}

// onClaimReply records m's reply. If r is nil and m is alive, it retries once.
func (n *Core) onClaimReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	c := &n.claim
	c.hasDuplicates = c.hasDuplicates || r == nil // m may have a copy, and another member's handoff ends the claim
	at := slices.Index(c.waiting, m)
	if msg.Round != c.round || at < 0 {
		return
	}
	if r == nil && n.IsResponsive(now, m.id) && !slices.Contains(c.retried, m) { // otherwise large clusters would rarely complete a round
		c.retried = append(c.retried, m)
		n.queueMessage(now, m, &Message{Kind: Claim, Round: c.round, Wanted: msg.Wanted})
		return
	}
	c.waiting = slices.Delete(c.waiting, at, at+1)
	answered := r != nil && len(r.Partitions) == len(msg.Wanted)
	if !answered || !r.Known {
		c.inconclusive, c.unanswered = true, true
	}
	if answered { // even a member that does not know this node reports holders
		c.inconclusive = c.inconclusive || r.Epoch != n.epoch || r.defersFailover
		reports := n.learnReports(r.reports)
		for i := range r.Partitions {
			n.recordPlace(now, m, i, &r.Partitions[i], reports)
		}
	}
	n.concludeRound(now)
	n.claimEarly(now)
}

// recordPlace records m's PartitionInfo for wanted[i].
func (n *Core) recordPlace(now bucket.Instant, m *member, i int, at *PartitionInfo, reports map[ring.Partition]replicaReport) {
	c := &n.claim
	p := c.wanted[i]
	q := &n.parts[p]
	switch {
	// An era is a range of terms in which each holder continues from the last. If m knows a later
	// era than this holder's, another holder may have started without these buckets. That is
	// ignored while p is not yet served after a failover (its closure). A suspended node has lost
	// its quorum, but not yet its partitions.
	case q.state != holding || q.closure == afterFailover || at.Term.era() <= q.term.era():
	case n.suspension.isActive: // this node has been replaced, and must not outrank its successor
		n.stopDeciding(now)
	default:
		n.continueInEra(now, p, n.newEra(now, at.Term)) // its buckets are not of that era
	}
	// A higher term shows another holder, which a recheck may not have asked. Once this node has
	// adopted that term, it wins the tie and is never deposed, so only a recheck finds those buckets.
	c.hasDuplicates = c.hasDuplicates || q.state == holding && at.Term > q.term
	n.recordTerm(p, at.Term)
	if at.Copy > 0 {
		if !c.elsewhere[i] {
			c.reported[i] = append(c.reported[i], reportedCopy{m, reports[at.Partition].describe(at.Copy)})
		}
		n.queueRelease(m, p) // lets m drop its replica if it is no longer needed
	}
	c.hasDuplicates = c.hasDuplicates || at.Status != NotHeld && c.elsewhere[i] ||
		at.Status == WillHandOff && q.state == holding && q.othersMayHave
	switch at.Status {
	case NotHeld:
		if q.state == absent && (q.holder == nil || q.holder == m) && at.Term > 0 && at.Term >= q.term {
			q.holder = n.nextHop(m, at.Holder)
		}
	case WillHandOff:
		if q.claimRound == c.round {
			q.claim().edit().expect(now, m, n.Retry)
		}
		fallthrough
	case WillKeep:
		if q.state != holding && (!c.elsewhere[i] || at.Term >= q.term) { // stale buckets do not displace the holder
			q.holder = m
		}
		c.elsewhere[i] = true
	}
	n.routes.publish(p)
}

// nextHop returns the holder that m named or, if it is not in the view yet, m, which will redirect requests.
func (n *Core) nextHop(m *member, holder ring.Member) *member {
	if holder == "" || holder == n.Self {
		return nil
	}
	if o := n.members[holder]; o != nil {
		return o
	}
	return m
}

package core

import (
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A claim asks other members for the partitions that this node should hold. There is one round at a time.
type claim struct {
	round        uint64         // the number of the round; 0 if no round is under way
	wanted       []int          // the partitions asked for, in ascending order
	elsewhere    []bool         // for each wanted partition: another member has it, or may have it
	replicas     []replica      // for each wanted partition: the newest replica at another member that this node has not merged
	waiting      []*member      // members that have not answered yet
	repeated     []*member      // members that were asked a second time
	unanswered   bool           // a member could not be asked
	inconclusive bool           // a member could not be asked, or has another view
	claimAt      bucket.Instant // when to claim again
	recheckAt    bucket.Instant // when to recheck partitions that this node holds
	recheckFrom  int            // the partition at which the next recheck begins
	doubted      []int          // buffer of beginRound
	orphans      []int          // the indexes in wanted of the orphans that the ended round has found, and that wait for their start
	arrived      []int          // partitions whose stale buckets have arrived since the round began
	agreedEpoch  uint64         // the last view in which claimEarly began a round because all members had that view

	hasDuplicates bool // two members have had the same partition since the last recheck with all members
}

// claimAll starts the claims again after a change of the view. The partitions that this node holds have to be rechecked if there
// are members that it has not asked about them. Such a member may hold a partition too, if it was behind a network cut. Or it may
// still have buckets of it, if it is leaving.
func (n *Core) claimAll(now bucket.Instant) {
	if n.Gateway {
		return
	}
	unasked := slices.ContainsFunc(n.order, func(m *member) bool { return !m.rechecked })
	for p := range n.parts {
		q := &n.parts[p]
		q.promisedBy, q.mergedTerms, q.claimRound = nil, nil, 0
		q.othersMayHave = q.state != away && (q.othersMayHave || unasked)
	}
	n.claim.claimAt, n.claim.recheckAt, n.claim.recheckFrom = now, now, 0
	n.stall = stall{}
	n.backlog.awaited.clear() // requests that still wait ask again
	n.beginRound(now)
}

// isPromised reports whether another member is about to hand q over. retry is Config.Retry.
func (q *partition) isPromised(now bucket.Instant, retry time.Duration) bool {
	m := q.promisedBy
	return m != nil && now < max(q.promisedUntil, m.handedAt+bucket.Instant(promiseRetries*retry))+m.backoff.lateness()
}

// promiseRetries is how long this node waits for a promised handoff, in units of Config.Retry.
const promiseRetries = 10

// maxClaim is the largest number of partitions that one round claims. The answers for that many fit into one reply, but the
// reports of their replicas may not: see fitReports.
const maxClaim = 8192

// recheckShare limits a recheck to 1/recheckShare of all partitions. No request needs the result of a recheck, but the work of a
// larger one would delay requests.
const recheckShare = 16

// beginRound claims the partitions that this node should hold and that no member has promised to it. If there are none, it
// rechecks some partitions that it holds, by asking the members that were not asked yet.
func (n *Core) beginRound(now bucket.Instant) {
	n.seq++
	c := &n.claim
	*c = claim{
		claimAt: c.claimAt, recheckAt: c.recheckAt, recheckFrom: c.recheckFrom, agreedEpoch: c.agreedEpoch, wanted: c.wanted[:0], doubted: c.doubted,
		hasDuplicates: c.hasDuplicates,
	}
	may, more := now >= c.claimAt, false
	doubted := c.doubted[:0]
	sure := true
	n.nothingToClaim = true
	for p := range n.parts {
		q := &n.parts[p]
		sure = sure && !q.othersMayHave
		if q.state == holding && !q.othersMayHave || !n.rings.isTarget(p) {
			continue
		}
		n.nothingToClaim = false
		switch {
		case q.isPromised(now, n.Retry):
		case q.state == holding:
			doubted = append(doubted, p)
		case may && len(c.wanted) < maxClaim:
			c.wanted = append(c.wanted, p)
			q.claimRound = n.seq
		case may: // leave p for a later round
			q.claimRound, more = 0, true
		}
	}
	c.doubted = doubted
	if sure {
		for _, m := range n.order {
			if !m.rechecked {
				m.rechecked, m.recheckAt = true, now+bucket.Instant(recheckLeavingAfter)
			}
		}
	}
	if may && !more {
		c.claimAt = now + bucket.Instant(n.Retry)
	}
	if len(doubted) == 0 {
		c.recheckAt = c.claimAt
	}
	ask := func(*member) bool { return true }
	if len(c.wanted) == 0 {
		if now < c.recheckAt || len(doubted) == 0 {
			return
		}
		c.wanted = append(c.wanted, n.nextDoubted(now, doubted)...)
		ask = func(m *member) bool { return !m.rechecked }
	}
	n.sendClaims(now, ask)
}

// recheckLeavingAfter is how long a member may take to leave before this node asks it again about the partitions held here. Most
// members leave within two seconds.
const recheckLeavingAfter = 5 * time.Second

// scheduleRechecks schedules another recheck with members that have been leaving for a long time. Such a member still has buckets,
// because it does not know whether they arrived elsewhere. They did arrive, so no other node claims them.
//
// After duplicates, as when two clusters merge, it rechecks with all members. The first copy that arrives ends a claim, and any
// other copy would stay where it is.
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

// recheckWith makes the next rounds ask m about each partition whose buckets are on this node.
func (c *claim) recheckWith(now bucket.Instant, m *member, parts []partition) {
	m.rechecked, c.recheckAt, c.recheckFrom = false, now, 0
	for p := range parts {
		q := &parts[p]
		q.othersMayHave = q.othersMayHave || q.state != away
	}
}

// nextDoubted returns which of the given partitions have to be rechecked next, and marks them as claimed in this round.
func (n *Core) nextDoubted(now bucket.Instant, doubted []int) []int {
	c := &n.claim
	i, _ := slices.BinarySearch(doubted, c.recheckFrom)
	some := doubted[i:min(len(doubted), i+max(1, len(n.parts)/recheckShare))]
	switch last := i + len(some); {
	case last == len(doubted):
		c.recheckFrom, c.recheckAt = 0, now+bucket.Instant(n.Retry)
	default:
		c.recheckFrom = doubted[last]
	}
	for _, p := range some {
		n.parts[p].claimRound = n.seq
	}
	return some
}

// sendClaims claims the wanted partitions from the members for which the given function returns true.
func (n *Core) sendClaims(now bucket.Instant, ask func(m *member) bool) {
	c := &n.claim
	n.tally.counts.Claims++
	n.stall.sentAt = now
	c.round, c.elsewhere, c.replicas = n.seq, make([]bool, len(c.wanted)), make([]replica, len(c.wanted))
	wanted := make([]ring.Partition, len(c.wanted))
	for i, p := range c.wanted {
		wanted[i], n.parts[p].origin = ring.Partition(p), origin{}
	}
	for _, m := range n.order {
		if ask(m) {
			c.waiting = append(c.waiting, m)
			n.queueMessage(now, m, &Message{Kind: Claim, Round: c.round, Wanted: wanted})
		}
	}
	n.concludeRound(now)
}

// onClaim replies to a claim of m, and promises m the partitions of which it is the target.
func (n *Core) onClaim(m *member, msg *Message) []Place {
	places := make([]Place, len(msg.Wanted))
	for i, part := range msg.Wanted {
		p := int(part)
		q := &n.parts[p]
		places[i] = Place{Partition: part, Term: max(q.term, q.receiverTerm), Copy: q.replicaTerm, Status: n.statusFor(m, p)}
		if q.replicaTerm == 0 && q.state == away { // if there is no replica, an orphan can start from saved buckets
			places[i].Copy = q.savedTerm
		}
		if q.state == away && q.term > 0 && q.holder != m { // otherwise q.holder is only a guess
			places[i].Holder = q.holder.name()
		}
		m.fetches.expire(p, msg.Round)
		if places[i].Status == Sends {
			n.promiseHandoff(m, p, msg.Round)
		}
	}
	return places
}

// statusFor returns this node's answer to m's claim of p.
func (n *Core) statusFor(m *member, p int) Status {
	q := &n.parts[p]
	named := n.rings.targetOf(p) == m
	switch {
	case q.state == sending && q.receiver != m:
		return Keeps // the partition may have arrived at the other member
	case q.state != away && named:
		return Sends
	case q.state != away || n.rings.isTarget(p):
		return Keeps
	}
	return Nothing
}

// promiseHandoff queues p to be handed over to m. round is the round of m's claim.
func (n *Core) promiseHandoff(m *member, p int, round uint64) {
	q := &n.parts[p]
	if q.state == sending && q.receiverRound >= round {
		return // the partition is under way, and this claim is not newer
	}
	q.receiverRound, q.parcelsSent = round, 0
	if q.state == sending {
		q.parcelsOut = 0 // the parcels under way answer an older claim, so m will refuse them
	}
	q.receiver = m
	n.queueHandoff(m, p)
}

func (n *Core) queueHandoff(m *member, p int) {
	if q := &n.parts[p]; q.queuedFor != m {
		q.queuedFor = m
		if q.state != holding { // no node decides on the partition, so it goes first
			m.handoffs = slices.Insert(m.handoffs, 0, p)
			return
		}
		m.handoffs = append(m.handoffs, p)
	}
}

// onClaimReply records m's reply to the current claim; r is nil if there was none. Then m is asked once more if it is
// alive.
func (n *Core) onClaimReply(now bucket.Instant, m *member, msg *Message, r *Reply) {
	c := &n.claim
	at := slices.Index(c.waiting, m)
	if msg.Round != c.round || at < 0 {
		return
	}
	if r == nil && n.Hears(now, m.id) && !slices.Contains(c.repeated, m) { // with many members, few rounds would get all replies
		c.repeated = append(c.repeated, m)
		n.queueMessage(now, m, &Message{Kind: Claim, Round: c.round, Wanted: msg.Wanted})
		return
	}
	c.waiting = slices.Delete(c.waiting, at, at+1)
	answered := r != nil && len(r.Places) == len(msg.Wanted)
	if !answered || !r.Known {
		c.inconclusive, c.unanswered = true, true
	}
	if answered { // even a node that does not see this one yet knows the holders
		c.inconclusive = c.inconclusive || r.Epoch != n.epoch
		own := n.learnReplicas(m, r.Over)
		for i := range r.Places {
			n.recordPlace(now, m, i, &r.Places[i], own)
		}
	}
	n.concludeRound(now)
	n.claimEarly(now)
}

// recordPlace records m's answer about the i-th wanted partition. The map own has the versions that m reported for its own
// replicas.
func (n *Core) recordPlace(now bucket.Instant, m *member, i int, at *Place, own map[ring.Partition]replica) {
	c := &n.claim
	p := c.wanted[i]
	q := &n.parts[p]
	n.recordTerm(p, at.Term)
	if at.Copy > 0 {
		r, ok := own[at.Partition]
		if !ok { // the reply had room only for the term
			r = replica{at: m, last: version{round: math.MaxUint64}, whole: anyWhole}
		}
		r.last.term = at.Copy
		if at.Copy > q.mergedTerms[m.id] && r.last.compare(c.replicas[i].last) > 0 {
			c.replicas[i] = r
		}
		q.origin.newest = q.origin.newest.later(r.last)
		q.origin.add(q, r, at.Copy == q.mergedTerms[m.id] && at.Copy == q.completeTerm)
		n.queueRelease(m, p)
	}
	c.hasDuplicates = c.hasDuplicates || at.Status != Nothing && c.elsewhere[i] || at.Status == Sends && q.state == holding && q.othersMayHave
	switch at.Status {
	case Nothing:
		if q.state == away && (q.holder == nil || q.holder == m) && at.Term > 0 && at.Term >= q.term {
			q.holder = n.memberToAsk(m, at.Holder)
		}
	case Sends:
		if q.claimRound == c.round {
			q.promisedBy, q.promisedUntil = m, now+bucket.Instant(promiseRetries*n.Retry)
		}
		if q.state != holding {
			q.holder = m
		}
		c.elsewhere[i] = true
	case Keeps:
		if q.state != holding {
			q.holder = m
		}
		c.elsewhere[i] = true
	}
	n.routes.publish(p)
}

// memberToAsk returns the member to which this node sends requests for a partition, after m has named its holder. That is the
// holder. If this node does not see the holder yet, it is m, which will redirect the requests.
func (n *Core) memberToAsk(m *member, holder ring.Member) *member {
	if holder == "" || holder == n.Self {
		return nil
	}
	if o := n.members[holder]; o != nil {
		return o
	}
	return m
}

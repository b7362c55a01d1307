package scenario

import (
	"slices"
	"time"
)

// The manual's times, from docs/background/promises.md and failures.md. They are deliberately not
// the product's constants.
const (
	crashFailover      = 500 * time.Millisecond
	stateCrashFailover = 2 * time.Second
	hostFailover       = 3 * time.Second
	healTime           = 5 * time.Second
	mergeTime          = 10 * time.Second
	recoveryWait       = time.Minute
	fenceShrinkTime    = 11 * time.Second       // with the last slow response and a heartbeat
	slowHeartbeat      = 300 * time.Millisecond // a longer round trip needs an extended fence
	maxFenceTime       = 10 * time.Second
	fenceTime          = 1250 * time.Millisecond
	asyncLag           = 20 * time.Millisecond
	journalLag         = 40 * time.Millisecond
	refundTime         = 10 * time.Second
	settlementMemory   = 2 * time.Minute
	peerWait           = 50 * time.Millisecond
	holderWait         = 5 * time.Second
	maxBackoff         = 800 * time.Millisecond
	exitProbeTime      = 100 * time.Millisecond // until a member whose port is closed counts as crashed
	resolveInterval    = 10 * time.Second
	jointStopTime      = time.Second      // holders that stop within it keep their votes
	scaleDownTime      = 10 * time.Second // a holder that left earlier is no part of a full stop
	truncatedRecords   = 8                // a DNS result of this size may be incomplete
	minWave            = 3                // this many auto holders that leave concurrently extend all fences
)

// detectionTime is how long gossip and DNS together may take to notice that hosts are gone. The
// manual has no bound for several failures. This one is below maxWait, so that they must be noticed.
const detectionTime = 20 * time.Second

// A fault is a period in which a node is unavailable or slow.
type fault struct {
	span
	verb     Verb // Kill, Vanish, Partition, Pause, Slow, or Stop if the node could not hand off
	node     string
	isHolder bool
	isLast   bool          // no other holder was running
	isLed    bool          // the other holders lead: see leadWithout
	isWiped  bool          // the node's state directory was deleted
	repaired time.Duration // when all partitions next had replicas
}

// isFatal reports whether the process ended.
func (f *fault) isFatal() bool { return f.verb == Kill || f.verb == Vanish || f.verb == Stop }

// An outage is a period in which the manual allows a node to lack a quorum.
type outage struct {
	span
	node string
}

// A member is the model's state of one node.
type member struct {
	isAlive, isListed, isStalled, isCutOff bool

	isVoter               bool
	isGateway             bool // with auto roles, and not promoted since it started
	isPassive             bool // it has the role gateway, so it never holds
	hasJoined             bool // it has shared a ring with holders
	hasFiles              bool // of a voter
	isLeaving             bool // alive, and told to stop
	isStranded            bool // leaving, without a quorum or a successor
	startedAt, unlistedAt time.Duration
	stoppedAt             time.Duration // the latest stop
	votesUntil            time.Duration // when its vote must have lapsed, or forever
	outage                *outage       // the current one
}

// A model derives from a history's events which faults there were, and who must have had a
// quorum. It follows the manual's rules, and takes from the nodes only when voters were admitted
// or replaced, and when replicas were complete. So a node cannot excuse itself by reporting an outage.
type model struct {
	*History
	members  map[string]*member
	needsAll bool // a slow full stop made the restart depend on one of the voters

	faults      []*fault
	outages     []*outage
	evacuations []outage // of leavers
	waves       []span   // in which at least minWave auto holders were leaving
	splitBrains []span
	resets      []time.Duration // when the last node that could know of any spend ended
	keys        map[string]*keyHistory
}

func newModel(h *History) *model {
	m := &model{History: h, members: map[string]*member{}, keys: splitByKey(h)}
	for _, e := range h.Events {
		m.expireVotes(e.At)
		if e.Node == "" {
			m.onClusterEvent(e)
		} else {
			m.onNodeEvent(e)
		}
		m.updateOutages(e.At)
		m.updateWaves(e.At)
	}
	return m
}

func (m *model) updateWaves(now time.Duration) {
	isWave := m.Auto > 0 && m.count(func(n *member) bool { return n.isLeaving && !n.isGateway }) >= minWave
	last := len(m.waves) - 1
	switch wasWave := last >= 0 && m.waves[last].to == forever; {
	case isWave && !wasWave:
		m.waves = append(m.waves, span{now, forever})
	case wasWave && !isWave:
		m.waves[last].to = now
	}
}

func (m *model) expireVotes(now time.Duration) {
	last := time.Duration(0)
	for _, n := range m.members {
		if n.isVoter && n.votesUntil <= now {
			n.isVoter, last = false, max(last, n.votesUntil)
		}
	}
	if last > 0 {
		m.updateOutages(last)
	}
}

func (m *model) onClusterEvent(e Event) {
	if e.Verb == restored {
		m.needsAll = false
		for _, n := range m.members {
			n.isVoter = n.isVoter && n.isHolder()
		}
		m.endSplitBrains(e.At)
	}
	if slices.ContainsFunc(m.splitBrains, func(s span) bool { return s.to == forever }) {
		return // the observation may be of the second cluster
	}
	if e.Verb == agreed {
		for _, n := range m.members {
			n.hasJoined = n.hasJoined || !n.isStalled && !n.isCutOff
		}
	}
	if e.Verb == replicated {
		m.needsAll = false
		for _, f := range m.faults {
			f.repaired = min(f.repaired, e.At)
		}
	}
	if e.Verb == replaced {
		for _, n := range m.members {
			n.isVoter = n.isVoter && n.isHolder()
		}
	}
}

func (m *model) onNodeEvent(e Event) {
	if m.members[e.Node] == nil {
		m.members[e.Node] = &member{}
	}
	switch n := m.members[e.Node]; e.Verb {
	case Start:
		m.onStart(e, n)
	case admitted:
		n.isVoter, n.isGateway, n.hasFiles, n.votesUntil = true, false, m.State, forever
	case Stop:
		m.onStop(e, n)
	case exited:
		m.onExit(e, n)
	case Kill:
		m.onKill(e, n)
	case Wipe:
		n.hasFiles = false
		for _, f := range m.faults {
			f.isWiped = f.isWiped || f.node == e.Node && f.to == forever
		}
	case Pause, Slow:
		n.isStalled = n.isStalled || e.Verb == Pause || e.Delay >= slowHeartbeat/2
		m.onIsolated(e, n)
		m.beginFault(e, e.Verb)
	case Resume:
		n.isStalled = false
		m.endFaults(e, Pause, Slow)
	case Partition:
		n.isCutOff = true
		m.onIsolated(e, n)
		m.beginFault(e, Partition)
	case Heal:
		n.isCutOff = false
		for name := range m.members {
			m.endFaults(Event{At: e.At, Node: name}, Partition)
		}
	case List, Unlist:
		if n.isListed {
			n.unlistedAt = e.At
		}
		n.isListed = e.Verb == List
		m.expireUnlisted(e.At)
	default:
	}
}

func (m *model) onStart(e Event, n *member) {
	// "A node without state files finds no holder at startup and bootstraps a cluster."
	findsHolder := m.count(func(o *member) bool { return o.isAlive && (o.isVoter || o.isCandidate()) && o.isListed && !o.isCutOff }) > 0
	if !hasGatewayRole(e.Node) && !n.hasFiles && !findsHolder && m.count(func(o *member) bool { return o.isVoter }) > 0 {
		m.splitBrains = append(m.splitBrains, span{e.At, forever})
	}
	*n = member{startedAt: e.At, isAlive: true, isListed: true, isVoter: n.isVoter, hasFiles: n.hasFiles, outage: n.outage, votesUntil: forever}
	n.isPassive = hasGatewayRole(e.Node)
	if n.isPassive {
		n.isGateway = true
	} else if m.Auto > 0 { // a voter that restarts as a gateway counts for a while, but cannot vote
		n.isGateway, n.votesUntil = true, e.At+detectionTime
	}
	m.endFaults(e, Kill, Vanish, Stop, Partition)
	// "With --state, the spend of quotas and windows is summed" once the parts reconnect.
	if m.State && m.count(func(o *member) bool { return o.isVoter && !o.isAlive }) == 0 {
		m.endSplitBrains(e.At)
	}
}

func (m *model) endSplitBrains(reconnected time.Duration) {
	for i := range m.splitBrains {
		m.splitBrains[i].to = min(m.splitBrains[i].to, reconnected+mergeTime)
	}
}

// onIsolated applies the same rule to a candidate that has yet to find a holder, because none is running.
func (m *model) onIsolated(e Event, n *member) {
	if e.Verb != Slow && n.isCandidate() && m.count((*member).isHolder) == 0 {
		m.splitBrains = append(m.splitBrains, span{e.At, m.next(e.At, is(Resume, Heal)) + mergeTime})
	}
}

func (m *model) onStop(e Event, n *member) {
	n.isLeaving, n.stoppedAt = true, e.At
	if !m.State || m.count((*member).isStaying) > 0 {
		return
	}
	// "Stop all holders within a second of each other. [...] In a slower stop, keys move to the last
	// holder, so the restart needs that node."
	isSmall := m.count(func(o *member) bool { return o.isVoter }) < 3
	m.needsAll = m.needsAll || m.count(func(o *member) bool {
		ago := e.At - o.stoppedAt
		return ago > jointStopTime && (o.isLeaving || isSmall && ago < scaleDownTime)
	}) > 0
}

func (m *model) onExit(e Event, n *member) {
	n.isAlive, n.isLeaving, n.isListed = false, false, false
	m.endFaults(e, Pause, Slow)
	if n.isStranded {
		m.beginFault(e, Stop)
	}
	// A stall makes a leaver evacuate, after half of its drain timeout. Then "its exit could cost the
	// others their quorum".
	drain := span{n.stoppedAt, e.At}
	isStall := func(f *fault) bool { return !f.isFatal() && f.overlaps(drain) }
	if drain.to-drain.from >= embeddedDrainTimeout/2 && slices.ContainsFunc(m.faults, isStall) {
		m.evacuations = append(m.evacuations, outage{span{drain.from + embeddedDrainTimeout/2, e.At}, e.Node})
		for name := range m.members {
			m.outages = append(m.outages, &outage{span{e.At, e.At}, name})
		}
	}
	// "If the remaining healthy voters would be no quorum, it exits but stays a voter."
	healthy := m.count(func(o *member) bool { return o.isHolder() && !o.isCutOff })
	isNeeded := 2*healthy < m.count(func(o *member) bool { return o.isVoter })
	n.isVoter = n.isVoter && (n.isCutOff || m.State && (n.isStranded || isNeeded))
	m.expireUnlisted(e.At) // it may have been the only witness
}

// onKill follows "Crash detection": without state, a member whose port refuses connections stops
// counting as a voter.
func (m *model) onKill(e Event, n *member) {
	n.isAlive, n.isLeaving = false, false
	m.endFaults(e, Pause, Slow)
	vanished := m.next(e.At, func(o Event) bool { return o.Node == e.Node && o.Verb == Vanish })
	if n.isCutOff || vanished <= e.At+exitProbeTime+m.transit() {
		m.beginFault(e, Vanish)
		return
	}
	m.beginFault(e, Kill)
	n.isVoter = n.isVoter && m.State
}

// expireUnlisted ends the votes of dead members that are "absent from DNS results that once listed"
// them. "Most of the listed addresses must be live members".
func (m *model) expireUnlisted(now time.Duration) {
	listed := m.count(func(n *member) bool { return n.isListed })
	live := m.count(func(n *member) bool { return n.isListed && n.isAlive && !n.isCutOff })
	isEvidence := m.DNS && !m.State && 2*live > listed && listed != truncatedRecords
	lookupTime := resolveInterval
	if m.Auto == 0 {
		lookupTime = 2 * time.Second // holders look up a new holder every second
	}
	for _, n := range m.members {
		sawListed := func(o *member) bool {
			return o.isAlive && n.unlistedAt-max(o.startedAt, n.startedAt) > lookupTime
		}
		switch {
		case n.isAlive:
		case isEvidence && !n.isListed && m.count(sawListed) > 0:
			n.votesUntil = min(n.votesUntil, now+detectionTime)
		default:
			n.votesUntil = forever
		}
	}
}

func (m *model) beginFault(e Event, v Verb) {
	n := m.members[e.Node]
	m.faults = append(m.faults, &fault{
		span: span{e.At, forever}, verb: v, node: e.Node, repaired: forever, isHolder: !n.isGateway,
		isLast: m.count(func(o *member) bool { return o != n && o.isHolder() }) == 0, isLed: m.leadWithout(n),
	})
	if !m.State && m.count(func(o *member) bool { return o.isAlive && (o.isVoter || o.hasJoined) }) == 0 {
		m.resets = append(m.resets, e.At)
	}
}

// leadWithout follows "The larger part leads, or in a tie the one with the oldest process", for the
// holders that are left when n fails.
func (m *model) leadWithout(n *member) bool {
	isLeft := func(o *member) bool { return o != n && o.isHolder() }
	left, failed := m.count(isLeft), 1+len(filter(m.faults, func(f *fault) bool { return f.isHolder && f.repaired == forever }))
	return left > failed || left == 1 && failed == 1 && m.count(func(o *member) bool { return isLeft(o) && o.startedAt < n.startedAt }) > 0
}

func (m *model) endFaults(e Event, verbs ...Verb) {
	for _, f := range m.faults {
		if f.node == e.Node && slices.Contains(verbs, f.verb) {
			f.to = min(f.to, e.At)
		}
	}
}

func (m *model) updateOutages(now time.Duration) {
	for name, n := range m.members {
		// A stall excuses rejections, but not a leaver that discards its copies.
		isOut := n.isAlive && (n.isStalled || !m.hasQuorum(n, func(o *member) bool { return !o.isStalled }))
		if n.isLeaving && (m.count((*member).isStaying) == 0 || !m.hasQuorum(n, func(*member) bool { return true })) {
			n.isStranded = true
		}
		switch {
		case isOut && n.outage == nil:
			n.outage = &outage{span{now, forever}, name}
			m.outages = append(m.outages, n.outage)
			if !n.isCutOff && !n.isStalled && m.count(func(o *member) bool { return o.isAlive && o.isCutOff }) > 0 {
				m.beginFault(Event{At: now, Node: name}, Partition) // the other side has the quorum
			}
		case !isOut && n.outage != nil:
			n.outage.to = now
			n.outage = nil
		}
	}
}

// hasQuorum reports whether n reaches enough voters that respond. With state, "all holders are
// running, or more than half are running with their files". If no voter is left, the survivors take over.
func (m *model) hasQuorum(n *member, responds func(*member) bool) bool {
	isReached := func(o *member) bool { return o.isHolder() && o.isCutOff == n.isCutOff && responds(o) }
	voters := m.count(func(o *member) bool { return o.isVoter })
	votes := m.count(func(o *member) bool { return isReached(o) && o.hasFiles == m.State })
	return m.count(isReached) == voters || 2*votes > voters && !m.needsAll
}

func (n *member) isHolder() bool { return n.isAlive && n.isVoter && !n.isGateway }

func (n *member) isCandidate() bool { return n.isGateway && !n.isPassive }

// isStaying reports whether n could take a leaver's keys.
func (n *member) isStaying() bool { return n.isAlive && !n.isLeaving && !n.isPassive }

func (m *model) count(matches func(*member) bool) (count int) {
	for _, n := range m.members {
		if matches(n) {
			count++
		}
	}
	return count
}

// next returns the time of the first matching event at or after from, or forever.
func (m *model) next(from time.Duration, matches func(Event) bool) time.Duration {
	for _, e := range m.Events {
		if e.At >= from && matches(e) {
			return e.At
		}
	}
	return forever
}

// recovered returns when the cluster was next stable, with all nodes in contact.
func (m *model) recovered(at time.Duration) time.Duration {
	for _, f := range m.faults {
		if !f.isFatal() && f.from <= at {
			at = max(at, f.to)
		}
	}
	return min(m.next(at+1, is(replicated)), at+maxWait)
}

// quietAt returns when all faults and split brains that have ended must be without effect.
func (m *model) quietAt() (at time.Duration) {
	for _, f := range filter(m.faults, func(f *fault) bool { return f.to < forever }) {
		at = max(at, f.to+healTime+tick)
	}
	for _, s := range m.splitBrains {
		at = max(at, s.to+tick)
	}
	return at
}

// transit is the network's part in a time bound: the round trips of a connection and a failover.
func (m *model) transit() time.Duration { return 20 * m.Latency }

// transitBetween returns how long a message may have carried a bucket from one holder to the next.
// If either is slow, that can be all the time without a holder. An evacuation to a stalled node is in
// transit until that node resumes, or at the latest until the leaver exits.
func (m *model) transitBetween(last, next Placement) time.Duration {
	longest := m.transit()
	for _, f := range m.faults {
		if f.verb == Slow && m.setOf(f.node)&(last.Holders|next.Holders) != 0 && f.overlaps(span{last.At, next.At}) {
			return max(m.transit(), next.At-last.At)
		}
		if f.verb != Pause || m.setOf(f.node)&next.Holders == 0 {
			continue
		}
		for _, o := range m.evacuations {
			if m.setOf(o.node)&last.Holders != 0 {
				longest = max(longest, min(o.to, f.to, next.At)-max(o.from, f.from, last.At))
			}
		}
	}
	return longest
}

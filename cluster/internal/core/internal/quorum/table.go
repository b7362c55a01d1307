package quorum

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Voters count toward the quorum; gateways have no partitions or vote. Until a voter set is agreed,
// it is open, and holders are presumed to vote. A voter is excluded when it stops counting without
// consensus, as after its exit. A protected voter, one with a disk in a cluster that has had three
// voters, counts even then. doc.go has the numbered rules.

// Config configures a Table.
type Config struct {
	Self             Peer
	Durable          bool          // this node has a disk
	Fence            time.Duration // how long a response counts
	MaxFence         time.Duration // the longest extension of Fence; 0 for none
	GatewayHeartbeat time.Duration // gateway heartbeat interval

	// ForgetAfter is how long a missing member counts. 0 means ten minutes, or forever if protected (rule 4).
	ForgetAfter time.Duration

	// Save, if not nil, asynchronously persists a record for Agreement.Start. Call Agreement.Saved
	// on completion.
	Save func(record []byte, seq uint64)
}

// maxAnnounced bounds the exits per heartbeat. Others are sent when a peer reports them missing.
const maxAnnounced = 16

// A Table has one node's knowledge of all members, and the voter set. It is not safe for concurrent use.
type Table struct {
	config    Config
	roster    roster
	self      *member
	set       *Set
	fences    Fences
	silence   silence
	startedAt bucket.Instant // of the first view
	isGrown   bool           // the cluster has had minVoters, or may be about to

	// Indexes maintained by reindex. All but the last two are sorted by ID.
	holders          []*member // present, including this node
	voters           []*member
	electorate       Electorate
	missingNonVoters []*member // may still serve degraded responses
	announced        []*member
	unfenced         []*member

	revision   uint64
	departures uint64
	excluded   []ring.Member // for TakeExcluded
}

// NewTable returns the table of a bootstrapping node, which counts itself.
func NewTable(c Config) *Table {
	t := &Table{config: c, roster: roster{all: map[ring.Member]*member{}}, set: &Set{}}
	t.fences.table, t.self = t, t.roster.add(c.Self, 0)
	t.roster.setState(t.self, present)
	t.self.presumed, t.self.confirmedAt, t.self.statusAt = !c.Self.Gateway, Always, Always
	t.self.status = status{durable: c.Durable, diskSince: c.Self.Boot}
	t.reindex()
	return t
}

// Join makes this node await admission, because the cluster is running or it was a gateway. Earlier
// responses are discarded, and so is the record of silent holders' return (silence.go): the holders
// know better when that ended.
func (t *Table) Join(now bucket.Instant) {
	t.self.presumed = false
	t.silence.endReturn()
	for _, m := range t.roster.all {
		if m != t.self {
			m.confirmedAt, m.heardAt = Never, now
		}
	}
	t.reindex()
}

// View replaces the present members, this node among them. It reports whether a voter has disappeared,
// or one with a disk has become a gateway.
func (t *Table) View(now bucket.Instant, peers []Peer) (lostVoter bool) {
	t.startedAt = cmp.Or(t.startedAt, now)
	inView := make(map[ring.Member]bool, len(peers))
	for _, p := range peers {
		inView[p.ID] = true
		if m := t.roster.all[p.ID]; m != nil && p.Gateway && m.isHolder() && m.counts && t.isProtected(m) {
			lostVoter = true // it has restarted, and may form a quorum elsewhere once it is promoted
		}
		t.appear(now, p)
	}
	hearsHolder := slices.ContainsFunc(t.holders, func(m *member) bool { return t.fences.isRecent(now, m.confirmedAt, m) })
	for id, m := range t.roster.all {
		if m.state == present && !inView[id] && m != t.self {
			lostVoter = lostVoter || m.counts
			t.disappear(now, m, hearsHolder)
		}
	}
	t.reindex()
	return lostVoter
}

func (t *Table) appear(now bucket.Instant, p Peer) {
	m := t.roster.all[p.ID]
	if m == nil {
		m = t.roster.add(p, now)
	} else if m.Boot >= p.Boot && m.isSilent(now) { // a restarted node has expected its next incarnation
		t.silence.onReturned(now, m)
	}
	if m == t.self {
		m.Draining, m.Gateway = p.Draining, m.Gateway && p.Gateway
		return
	}
	if m.state != present || m.Boot != p.Boot || m.Gateway != p.Gateway {
		inherits := m.counts && (m.Boot < p.Boot || m.inherits)
		m.contact = contact{
			statusAt: Never, confirmedAt: Never, heardAt: now, inherits: inherits, hasReturned: m.counts,
			hasRenounced: m.hasRenounced && m.Boot == p.Boot, // it sends its resignation only once
		}
		m.since, m.presumed, m.announced = now, m.counts || !p.Gateway, false
		t.roster.setState(m, present)
	}
	m.Peer, m.isUnseen = p, false
	if !p.Gateway {
		m.fencedAt = 0
	}
}

// disappear handles m leaving the view. Gossip reports departures like deaths, so only recent
// contact rules out a network partition. Gateways do not hear each other, and assume one if they
// hear no holder.
func (t *Table) disappear(now bucket.Instant, m *member, hearsHolder bool) {
	wasHeard := t.fences.isRecent(now, m.heardAt, m)
	if t.self.Gateway {
		wasHeard = m.Gateway && hearsHolder || !m.Gateway && now.Sub(m.heardAt) < t.fences.timeoutOf(m)+t.config.GatewayHeartbeat
	}
	m.since = now
	switch {
	case m.hasRenounced:
		t.forgetRenounced(now, m)
	case !m.status.isStopping && (!wasHeard || !m.Draining && !m.status.resigns):
		t.roster.setState(m, missing)
	case m.Gateway && !m.hasHeartbeat && !t.isVoter(m): // others may know better
		t.roster.remove(m)
	default:
		t.roster.setState(m, left)
	}
}

// setVoters replaces the set. A new voter counts despite any report of its exit.
func (t *Table) setVoters(now bucket.Instant, s *Set) {
	isRemoved := func(m *member) bool { return m.counts && s.voter(m.ID).ID == "" }
	for _, m := range t.voters {
		// This node's side may exclude a voter before its own view shows the reason. The change need
		// not be forced, because a minority is a quorum of the set that it has already shrunk.
		isLeaver := m.Draining || m.status.resigns // the status can overtake gossip
		mayBeExcluded := s.Forced != t.set.Forced || m.voter.ID != "" && !isLeaver && !t.isProtected(m)
		if isRemoved(m) && mayBeExcluded && (m.state != present || !isRemoved(t.self)) {
			t.excluded = append(t.excluded, m.ID)
		}
	}
	for _, v := range s.Voters {
		m := t.roster.all[v.ID]
		if m == nil {
			m = t.roster.add(Peer{ID: v.ID, Boot: v.Boot}, now)
			m.fencedAt = cmp.Or(t.startedAt, now) + bucket.Instant(t.config.Fence) // this node may have responded to it before restarting
			m.isUnseen = true
		}
		if m.state != present && (m.Boot < v.Boot || m.voter != v && !t.set.IsOpen()) {
			m.Peer, m.since, m.announced = Peer{ID: v.ID, Boot: max(m.Boot, v.Boot)}, now, false
			t.roster.setState(m, missing)
		}
	}
	for id, m := range t.roster.all {
		// A forced change votes nobody out, but does not undo what a quorum has decided before.
		isDecided := m.isVotedOut || m.voter.ID != "" && s.Forced == t.set.Forced
		m.voter = s.voter(id)
		m.isVotedOut = isDecided && s.Origin == t.set.Origin && m.voter.ID == ""
		if !t.set.IsOpen() {
			m.presumed = m.counts || m.isHolder() && m != t.self
		}
	}
	t.set, t.isGrown = s, s.Grown
	t.reindex()
}

func (t *Table) isVoter(m *member) bool { return m.voter.ID != "" || t.set.IsOpen() && m.presumed }

// countsAsMissing applies to non-voters. Exit evidence is not trusted for holders with a disk.
func (t *Table) countsAsMissing(m *member) bool {
	return m.state == missing || m.state == exited && t.isGrown && !m.Gateway && !m.Draining && t.mayHaveDisk(m)
}

// mayHaveDisk assumes that a holder is configured like this node or a voter, because its status may
// never have arrived.
func (t *Table) mayHaveDisk(m *member) bool {
	return m.status.durable || t.config.Durable || slices.ContainsFunc(t.set.Voters, func(v Voter) bool { return v.Durable })
}

// isProtected applies rule 4, assuming that members outside the set are configured like this node.
func (t *Table) isProtected(m *member) bool {
	return t.isGrown && (m.voter.Durable || m.voter.ID == "" && t.config.Durable)
}

// isExcluded applies rule 5. It also excludes a leaver that no quorum will remove, because no set
// is agreed or no voter stays. Gateways hold nothing, so need not await the removal.
func (t *Table) isExcluded(m *member, anyStays bool) bool {
	switch {
	case m.state == forgotten:
		return true
	case m.state > missing && m.Draining && (t.set.IsOpen() || t.self.Gateway):
		return true
	}
	return !t.isProtected(m) && (m.state == exited || m.isRetired || m.state == left && !anyStays)
}

func (t *Table) reindex() {
	t.holders, t.voters, t.missingNonVoters, t.announced, t.unfenced = nil, nil, nil, nil, nil
	for _, m := range t.roster.all {
		if m.isHolder() {
			t.holders = append(t.holders, m)
		}
		switch {
		case t.isVoter(m):
			t.voters = append(t.voters, m)
		case t.countsAsMissing(m):
			t.missingNonVoters = append(t.missingNonVoters, m)
		}
		if m.announced {
			t.announced = append(t.announced, m)
		}
		if t.hasOnlyKnownSuccessors(m) {
			m.fencedAt = 0
		}
		if m.fencedAt != 0 {
			t.unfenced = append(t.unfenced, m)
		}
	}
	for _, index := range [...][]*member{t.holders, t.voters, t.missingNonVoters} {
		slices.SortFunc(index, byID)
	}
	for slices.SortFunc(t.announced, byAge); len(t.announced) > maxAnnounced; t.announced = t.announced[1:] {
		t.announced[0].announced = false
	}
	t.recount()
	t.revision++
}

func (t *Table) recount() {
	before := t.electorate.members
	for _, m := range before {
		m.counts = false
	}
	anyStays := slices.ContainsFunc(t.voters, func(m *member) bool { return m.state <= missing && !m.Draining })
	t.electorate = Electorate{table: t}
	for _, m := range t.voters {
		if m.counts = !t.isExcluded(m, anyStays); m.counts {
			t.electorate.members = append(t.electorate.members, m)
		}
	}
	t.isGrown = t.isGrown || len(t.electorate.members) >= minVoters
	for _, m := range before {
		if m.counts {
			continue
		}
		t.departures++
		if t.isVoter(m) && (!m.Draining || m.state == forgotten) {
			t.excluded = append(t.excluded, m.ID)
		}
	}
}

// Set returns the current voter set.
func (t *Table) Set() *Set { return t.set }

// Electorate returns a live view of the voters that count.
func (t *Table) Electorate() *Electorate { return &t.electorate }

// Fences returns a live view of the members' fences.
func (t *Table) Fences() *Fences { return &t.fences }

// Revision changes whenever the members or their states do.
func (t *Table) Revision() uint64 { return t.revision }

// Departures changes whenever a voter stops counting.
func (t *Table) Departures() uint64 { return t.departures }

// TakeExcluded returns the voters excluded without consensus since the last call.
func (t *Table) TakeExcluded() []ring.Member {
	ids := t.excluded
	t.excluded = nil
	return ids
}

// ShareCount returns how many nodes may serve degraded responses.
func (t *Table) ShareCount() int {
	return t.roster.inState[present] + len(t.missingNonVoters) +
		count(t.electorate.members, func(m *member) bool { return m.state != present })
}

// Len returns the number of members on record.
func (t *Table) Len() int { return len(t.roster.all) }

// HasGateways reports whether the view has a gateway.
func (t *Table) HasGateways() bool { return t.roster.inState[present] > len(t.holders) }

// Gateway returns a present gateway and its last heartbeat time, or Never.
func (t *Table) Gateway(id ring.Member) (p Peer, heardAt bucket.Instant, ok bool) {
	m := t.roster.all[id]
	if m == nil || m == t.self || m.state != present || !m.Gateway {
		return Peer{}, Never, false
	}
	if !m.hasHeartbeat {
		return m.Peer, Never, true
	}
	return m.Peer, m.heardAt, true
}

// retireFences times Config.Fence is how long a voter that restarts as a gateway keeps its vote.
// Otherwise the sides of a network partition could disagree on whether it counts.
const retireFences = 4

// ObserveGateway records a present gateway's heartbeat, and whether it sees the same holders.
func (t *Table) ObserveGateway(now bucket.Instant, id ring.Member, seesHolders bool) {
	m := t.roster.all[id]
	m.heardAt, m.hasHeartbeat, m.sawHolders = now, true, m.sawHolders || seesHolders
	if m.counts && !m.isRetired && m.Boot > m.voter.Boot && now.Sub(m.since) >= retireFences*t.config.Fence {
		m.isRetired = true
		t.reindex()
	}
}

// ObserveAdmission records a present member's admission, which matters only until a set is agreed.
// It reports whether the member inherits its previous incarnation's vote.
func (t *Table) ObserveAdmission(id ring.Member, isAdmitted bool) (inherits bool) {
	m := t.roster.all[id]
	m.hasJoined = m.hasJoined || isAdmitted
	if presumed := m.hasJoined || m.inherits; t.set.IsOpen() && presumed != m.presumed {
		m.presumed = presumed
		t.reindex()
	}
	return m.inherits && t.set.IsOpen()
}

package quorum

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Config configures a Table.
type Config struct {
	Self    Peer
	Durable bool          // this node has a disk
	Fence   time.Duration // how long a response counts
	Call    time.Duration // the interval of a gateway's heartbeats

	// Forget is how long a missing member counts. 0 means ten minutes, and forever for a protected voter.
	Forget time.Duration

	// Save begins to save a record for Agreement.Start, and must not block. Agreement.Saved reports the result. It may be nil.
	Save func(record []byte, seq uint64)
}

// maxAnnounced bounds the ended runs in each heartbeat. A member hears of another one when it reports that as missing.
const maxAnnounced = 16

// A Table has one node's knowledge of all members, and the voter set. It is not safe for concurrent use.
type Table struct {
	config    Config
	roster    roster
	self      *member
	set       *Set
	startedAt bucket.Instant // of the first view
	isGrown   bool           // the cluster has had minVoters, or may be about to

	// Indexes of the roster, which reindex maintains. All but the last two are sorted by ID.
	holders    []*member // the holders of the view, this node included
	voters     []*member
	electorate Electorate
	strays     []*member // missing members that do not vote, but may still admit their shares
	announced  []*member
	lingering  []*member

	revision   uint64
	departures uint64
	excused    []ring.Member // for TakeExcused
}

// NewTable returns the table of a founder, which counts itself.
func NewTable(c Config) *Table {
	t := &Table{config: c, roster: roster{all: map[ring.Member]*member{}}, set: &Set{}}
	t.self = t.roster.add(c.Self, 0)
	t.roster.setState(t.self, present)
	t.self.presumed, t.self.confirmedAt, t.self.statusAt = !c.Self.Gateway, Always, Always
	t.self.status = status{durable: c.Durable, diskSince: c.Self.Boot}
	t.reindex()
	return t
}

// Join makes this node wait for its admission to an open set, because the cluster is already running or because it was a gateway.
// Earlier responses no longer count.
func (t *Table) Join(now bucket.Instant) {
	t.self.presumed = false
	for _, m := range t.roster.all {
		if m != t.self {
			m.confirmedAt, m.heardAt = Never, now
		}
	}
	t.reindex()
}

// View replaces the present members, this node among them. It reports whether a voter has disappeared.
func (t *Table) View(now bucket.Instant, peers []Peer) (lostVoter bool) {
	t.startedAt = cmp.Or(t.startedAt, now)
	inView := make(map[ring.Member]bool, len(peers))
	for _, p := range peers {
		inView[p.ID] = true
		t.appear(now, p)
	}
	hearsHolder := slices.ContainsFunc(t.holders, func(m *member) bool { return now.Sub(m.confirmedAt) < t.config.Fence })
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
	}
	if m == t.self {
		m.Draining, m.Gateway = p.Draining, m.Gateway && p.Gateway
		return
	}
	if m.state != present || m.Boot != p.Boot || m.Gateway != p.Gateway {
		inherits := m.counts && (m.Boot < p.Boot || m.inherits)
		m.contact = contact{statusAt: Never, confirmedAt: Never, heardAt: now, inherits: inherits, hasReturned: m.counts}
		m.since, m.presumed, m.announced = now, m.counts || !p.Gateway, false
		t.roster.setState(m, present)
	}
	m.Peer = p
	if !p.Gateway {
		m.lingersUntil = 0
	}
}

// disappear records that the view has lost m. Gossip reports a leaver's end like a death, so only recent contact shows that it has
// left and is not cut off. Gateways do not hear each other, and assume a network partition if they hear no holder.
func (t *Table) disappear(now bucket.Instant, m *member, hearsHolder bool) {
	wasHeard := now.Sub(m.heardAt) < t.config.Fence
	if t.self.Gateway {
		wasHeard = m.Gateway && hearsHolder || !m.Gateway && now.Sub(m.heardAt) < t.config.Fence+t.config.Call
	}
	m.since = now
	switch {
	case !m.status.isStopping && (!wasHeard || !m.Draining && !m.status.resigns):
		t.roster.setState(m, missing)
	case m.Gateway && !m.hasSpoken && !t.isVoter(m): // others may know better
		t.roster.remove(m)
	default:
		t.roster.setState(m, left)
	}
}

// setVoters replaces the set. A new voter counts, whatever this node has heard of its end.
func (t *Table) setVoters(now bucket.Instant, s *Set) {
	for _, m := range t.voters {
		if m.counts && m.state != present && s.Forced != t.set.Forced && s.voter(m.ID).ID == "" {
			t.excused = append(t.excused, m.ID)
		}
	}
	for _, v := range s.Voters {
		m := t.roster.all[v.ID]
		if m == nil {
			m = t.roster.add(Peer{ID: v.ID, Boot: v.Boot}, now)
			m.lingersUntil = cmp.Or(t.startedAt, now) + bucket.Instant(t.config.Fence) // an earlier run of this node may have responded to it
		}
		if m.state != present && (m.Boot < v.Boot || m.voter != v && !t.set.IsOpen()) {
			m.Peer, m.since, m.announced = Peer{ID: v.ID, Boot: max(m.Boot, v.Boot)}, now, false
			t.roster.setState(m, missing)
		}
	}
	for id, m := range t.roster.all {
		m.voter = s.voter(id)
		if !t.set.IsOpen() {
			m.presumed = m.counts || m.isHolder() && m != t.self
		}
	}
	t.set, t.isGrown = s, s.Grown
	t.reindex()
}

func (t *Table) isVoter(m *member) bool { return m.voter.ID != "" || t.set.IsOpen() && m.presumed }

// isStray reports whether m, which does not vote, counts as missing. Evidence of an exit proves nothing of a holder with a disk.
func (t *Table) isStray(m *member) bool {
	return m.state == missing || m.state == exited && t.isGrown && (m.status.durable || t.config.Durable) && !m.Gateway && !m.Draining
}

// isProtected applies rule 4. A member without an entry in the set is assumed to be configured like this node.
func (t *Table) isProtected(m *member) bool {
	return t.isGrown && (m.voter.Durable || m.voter.ID == "" && t.config.Durable)
}

// isExcused applies rule 5. A leaver also stops counting where no quorum will remove it: in an open set, and if no voter stays. A
// gateway decides nothing, and does not wait until it hears of the removal.
func (t *Table) isExcused(m *member, anyStays bool) bool {
	switch {
	case m.state == forgotten:
		return true
	case m.state > missing && m.Draining && (t.set.IsOpen() || t.self.Gateway):
		return true
	}
	return !t.isProtected(m) && (m.state == exited || m.isRetired || m.state == left && !anyStays)
}

// reindex rebuilds the indexes after a change of the roster.
func (t *Table) reindex() {
	t.holders, t.voters, t.strays, t.announced, t.lingering = nil, nil, nil, nil, nil
	for _, m := range t.roster.all {
		if m.isHolder() {
			t.holders = append(t.holders, m)
		}
		switch {
		case t.isVoter(m):
			t.voters = append(t.voters, m)
		case t.isStray(m):
			t.strays = append(t.strays, m)
		}
		if m.announced {
			t.announced = append(t.announced, m)
		}
		if m.lingersUntil != 0 {
			t.lingering = append(t.lingering, m)
		}
	}
	for _, index := range [...][]*member{t.holders, t.voters, t.strays} {
		slices.SortFunc(index, byID)
	}
	for slices.SortFunc(t.announced, byAge); len(t.announced) > maxAnnounced; t.announced = t.announced[1:] {
		t.announced[0].announced = false
	}
	t.recount()
	t.revision++
}

// recount rebuilds the electorate.
func (t *Table) recount() {
	before := t.electorate.members
	for _, m := range before {
		m.counts = false
	}
	anyStays := slices.ContainsFunc(t.voters, func(m *member) bool { return m.state <= missing && !m.Draining })
	t.electorate = Electorate{table: t}
	for _, m := range t.voters {
		if m.counts = !t.isExcused(m, anyStays); m.counts {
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
			t.excused = append(t.excused, m.ID)
		}
	}
}

// Set returns the current voter set.
func (t *Table) Set() *Set { return t.set }

// Electorate returns the voters that count. It follows the table's changes.
func (t *Table) Electorate() *Electorate { return &t.electorate }

// Revision changes whenever the members or their states do.
func (t *Table) Revision() uint64 { return t.revision }

// Departures changes whenever a voter stops counting.
func (t *Table) Departures() uint64 { return t.departures }

// TakeExcused returns the voters that have stopped counting without an agreement since the last call.
func (t *Table) TakeExcused() []ring.Member {
	ids := t.excused
	t.excused = nil
	return ids
}

// Answering returns how many nodes may admit their shares while a holder is missing.
func (t *Table) Answering() int {
	return t.roster.inState[present] + len(t.strays) + count(t.electorate.members, func(m *member) bool { return m.state != present })
}

// Len returns the number of members on record.
func (t *Table) Len() int { return len(t.roster.all) }

// HasGateways reports whether the view has a gateway.
func (t *Table) HasGateways() bool { return t.roster.inState[present] > len(t.holders) }

// Gateway returns the gateway of the view with that ID, and the time of its last heartbeat or Never.
func (t *Table) Gateway(id ring.Member) (p Peer, heardAt bucket.Instant, ok bool) {
	m := t.roster.all[id]
	if m == nil || m == t.self || m.state != present || !m.Gateway {
		return Peer{}, Never, false
	}
	if !m.hasSpoken {
		return m.Peer, Never, true
	}
	return m.Peer, m.heardAt, true
}

// retireFences is how long a restarted voter may stay a gateway and still get its vote back, in units of Config.Fence. If it lost
// the vote immediately, one side of a network partition could count without it while the other side counts with it.
const retireFences = 4

// HearGateway records a heartbeat of a gateway of the view, and whether that sees the same holders.
func (t *Table) HearGateway(now bucket.Instant, id ring.Member, seesHolders bool) {
	m := t.roster.all[id]
	m.heardAt, m.hasSpoken, m.sawHolders = now, true, m.sawHolders || seesHolders
	if m.counts && !m.isRetired && m.Boot > m.voter.Boot && now.Sub(m.since) >= retireFences*t.config.Fence {
		m.isRetired = true
		t.reindex()
	}
}

// HearStage records whether a member of the view, or this node, is said to be admitted. That matters only in an open set. It
// reports whether the member has replaced a run that counted, and so needs no admission.
func (t *Table) HearStage(id ring.Member, isAdmitted bool) (inherits bool) {
	m := t.roster.all[id]
	m.hasJoined = m.hasJoined || isAdmitted
	if presumed := m.hasJoined || m.inherits; t.set.IsOpen() && presumed != m.presumed {
		m.presumed = presumed
		t.reindex()
	}
	return m.inherits && t.set.IsOpen()
}

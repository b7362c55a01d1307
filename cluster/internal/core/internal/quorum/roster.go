package quorum

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Instants before and after all others. Never leaves room for subtraction.
const (
	Never  = bucket.Instant(math.MinInt64 / 2)
	Always = bucket.Instant(math.MaxInt64)
)

const (
	// MaxMissing bounds the missing members that others can report.
	MaxMissing = 4096

	// maxEnded bounds the tombstones that suppress missing-member reports. A rollout may add a thousand.
	maxEnded = 2 * MaxMissing
)

// A state describes a member's latest incarnation, in order of increasing evidence of its exit.
type state uint8

const (
	present   state = iota // in the view
	missing                // possibly alive across a network partition
	left                   // drained, and responsive until it disappeared
	exited                 // with evidence
	forgotten              // by an operator or a timeout
	states
)

// An Incarnation is one process lifetime of a member, usually an absent one.
type Incarnation struct {
	ID   ring.Member
	Boot uint64
	For  time.Duration // how long it has been absent
}

// A Peer is a member as the view describes it.
type Peer struct {
	ID       ring.Member
	Boot     uint64
	Draining bool
	Gateway  bool
}

// A member is a holder or gateway, present or absent.
type member struct {
	Peer
	state state
	since bucket.Instant // when it appeared or disappeared
	contact

	voter     Voter // its entry in the set, or zero
	presumed  bool  // votes until a set is agreed
	counts    bool  // a voter that is not excluded, as by evidence of its exit
	announced bool  // heartbeats report its exit

	exitedUnseen bool           // out of contact before its exit, so it may have voted elsewhere
	fencedAt     bucket.Instant // although absent, it may serve until then
	isUnseen     bool           // fencedAt is assumed, because this incarnation knows it only from a set
	mayHaveMoved bool           // may have handed off to unseen members
	isVotedOut   bool           // a quorum has removed it from the set
	lastAck      bucket.Instant // when this node last acknowledged any incarnation, or Never
	extension    peerExtension
}

// A contact is the state since a member last appeared.
type contact struct {
	status       status
	body         string // encoded status, without digest and sequence number
	statusAt     bucket.Instant
	statusSince  bucket.Instant // status was written at or after this time
	confirmedAt  bucket.Instant // send time of the last message whose response counts
	heardAt      bucket.Instant // last response or gateway heartbeat; initially its appearance
	hasHeartbeat bool           // from a gateway
	sawHolders   bool           // in such a heartbeat, its view had the same holders
	isRetired    bool           // a voter that restarted as a permanent gateway
	hasJoined    bool           // reported as admitted
	inherits     bool           // its previous incarnation voted
	hasReturned  bool           // was an absent voter
	resignedAt   bucket.Instant // when this node learned that it resigns, or 0
	hasRenounced bool           // see Agreement.Renounce
	isDue        bool           // see Agreement.IsDue
}

func (m *member) isHolder() bool { return m.state == present && !m.Gateway }

// incarnation returns m's Incarnation. It rounds the duration up, so that relaying never shrinks it.
func (m *member) incarnation(now bucket.Instant) Incarnation {
	return Incarnation{m.ID, m.Boot, now.Sub(m.since).Truncate(time.Millisecond) + time.Millisecond}
}

func (m *member) asVoter() Voter { return Voter{m.ID, m.Boot, m.status.durable} }

func byID(a, b *member) int { return cmp.Compare(a.ID, b.ID) }

func byAge(a, b *member) int { return cmp.Or(cmp.Compare(a.since, b.since), byID(a, b)) }

func incarnationsOf(now bucket.Instant, members []*member) (incarnations []Incarnation) {
	for _, m := range members {
		incarnations = append(incarnations, m.incarnation(now))
	}
	return incarnations
}

func count(members []*member, match func(*member) bool) (n int) {
	for _, m := range members {
		if match(m) {
			n++
		}
	}
	return n
}

// A roster stores the members, this node included.
type roster struct {
	all     map[ring.Member]*member
	inState [states]int
}

// add adds a missing member.
func (r *roster) add(p Peer, since bucket.Instant) *member {
	if len(r.all)-r.inState[present]-r.inState[missing] >= maxEnded {
		r.evictEnded()
	}
	m := &member{Peer: p, state: missing, since: since, lastAck: Never}
	r.all[p.ID] = m
	r.inState[missing]++
	return m
}

func (r *roster) setState(m *member, s state) {
	r.inState[m.state]--
	r.inState[s]++
	m.state = s
}

func (r *roster) remove(m *member) {
	r.inState[m.state]--
	delete(r.all, m.ID)
}

// evictEnded removes the older half of the unneeded tombstones.
func (r *roster) evictEnded() {
	var ended []*member
	for _, m := range r.all {
		if m.state > missing && m.voter.ID == "" && !m.counts && !m.announced {
			ended = append(ended, m)
		}
	}
	slices.SortFunc(ended, byAge)
	for _, m := range ended[:len(ended)/2] {
		r.remove(m)
	}
}

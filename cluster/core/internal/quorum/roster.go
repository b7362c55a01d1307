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

	// maxEnded bounds the records of ended runs, which keep others from reporting them as missing. A rollout may add a thousand.
	maxEnded = 2 * MaxMissing
)

// A state is what this node knows of a member's last run. Each state after present is stronger evidence of its end.
type state uint8

const (
	present   state = iota // it is in the view
	missing                // it has disappeared, and may be alive behind a network partition
	left                   // it was draining, and responded until it disappeared
	exited                 // there is evidence that its process has exited
	forgotten              // an operator or a timeout has given up on it
	states
)

// A Run is one run of an absent member.
type Run struct {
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

// A member is a row of the table: a holder or gateway, present or absent.
type member struct {
	Peer
	state state
	since bucket.Instant // when it appeared or disappeared
	contact

	voter     Voter // its entry in the set; zero if it has none
	hasDisk   bool  // its last status said so, perhaps before it last appeared
	presumed  bool  // it is a voter while the set is open
	counts    bool  // it is a voter and not excused
	announced bool  // heartbeats report its end

	exitedUnseen bool           // it was out of contact before its exit, and may have voted behind a network partition
	lingersUntil bucket.Instant // it may decide until then, although it has disappeared
	mayHaveMoved bool           // it may have handed partitions to members that this node does not see yet
}

// A contact is what this node has heard from a member since that appeared.
type contact struct {
	status      status
	body        string         // the encoding of status, without its digest and sequence number
	statusAt    bucket.Instant // when the last status arrived
	confirmedAt bucket.Instant // when this node sent the last message whose response counts
	heardAt     bucket.Instant // when it last responded or, as a gateway, sent a heartbeat; at first, when it appeared
	hasSpoken   bool           // the gateway has sent a heartbeat
	sawHolders  bool           // it has done so with the same holders in its view
	isRetired   bool           // it was a voter, and has restarted as a gateway for good
	hasJoined   bool           // it has said that it is admitted
	inherits    bool           // it has replaced a run that counted
	hasReturned bool           // it was an absent voter until it appeared
	isDue       bool           // it needs this node's status immediately
}

func (m *member) isHolder() bool { return m.state == present && !m.Gateway }

// run describes m. It rounds the duration up, so that it does not shrink when members pass it on.
func (m *member) run(now bucket.Instant) Run {
	return Run{m.ID, m.Boot, now.Sub(m.since).Truncate(time.Millisecond) + time.Millisecond}
}

// asVoter returns the entry that would admit this run.
func (m *member) asVoter() Voter { return Voter{m.ID, m.Boot, m.status.durable} }

func byID(a, b *member) int { return cmp.Compare(a.ID, b.ID) }

func byAge(a, b *member) int { return cmp.Or(cmp.Compare(a.since, b.since), byID(a, b)) }

func runsOf(now bucket.Instant, members []*member) (runs []Run) {
	for _, m := range members {
		runs = append(runs, m.run(now))
	}
	return runs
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
	m := &member{Peer: p, state: missing, since: since}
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

// evictEnded removes the older half of the ended runs that no longer matter.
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

package cluster

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// A group is the requests of a jointCheck that one member decides on.
type group struct {
	m        *peers.Member // nil if this node knows no holder that decides
	previous ring.Member   // the member that was asked before m, or ""
	only     int           // the partition of all its requests, or anyPartition
	reqs     []int         // indexes into jointCheck.reqs
	hold     uint64        // identifies the tokens that the group has taken, for a refund; 0 if no refund can be needed
	state    groupState

	isSilent     bool // the member is late or cannot be reached, so OnLost may admit the requests
	isSlow       bool // the member is alive, but late with sync requests
	isRedirected bool // this node has learned of another holder
	isDoubted    bool // the holder has denied, but the missing tokens may come back: see package holds
	isAhead      bool // the take overtakes the refund of an earlier one, so a denial is not certain

	// These fields are only used in the groups of other members.
	ask        *Ask
	sent       bucket.Instant
	isFinished bool                            // the ask is done
	onEnd      func(s AnswerStatus, err error) // the function that Config.Trace returned, or nil

	holds []bucket.Hold // only used in this node's own group
}

// anyPartition marks a group that may have requests of several partitions.
const anyPartition = -1

// A groupState is the progress of a group.
type groupState uint8

const (
	stateNew          groupState = iota // the member is about to be asked
	stateAsked                          // the answer is outstanding
	stateOpen                           // nothing is decided or taken; the next round puts the requests into new groups
	stateUnreplicated                   // the tokens are taken, but the heir was late
	stateDenied                         // nothing is taken
	stateTaken
)

// regroup puts the open requests into new groups, by their holders as far as this node knows them. In the first round of an
// attempt all requests are open, except for those that leases allow.
func (j *jointCheck) regroup() {
	if len(j.groups) == 0 {
		for i := range j.reqs {
			h := ring.Hash(j.reqs[i].Key)
			if j.checker.driver.Holds(j.v.Table.Partition(h)) || !j.spendLease(i, h) {
				j.place(i, "")
			}
		}
		return
	}
	old := j.groups
	j.groups = make([]group, 0, len(old))
	for i := range old {
		g := &old[i]
		if g.state != stateOpen {
			j.groups = append(j.groups, *g)
			continue
		}
		var previous ring.Member
		if g.m != nil {
			previous = g.m.ID
		}
		for _, k := range g.reqs {
			j.place(k, previous)
		}
		j.clearGroup(g)
	}
}

// place adds request i to the new group of its holder. The partitions that this node holds are in one group, and so are those
// without a holder.
func (j *jointCheck) place(i int, previous ring.Member) {
	p := j.partition(i)
	holder, _ := j.checker.driver.Route(p)
	want := group{m: j.v.Member(holder), previous: previous, only: anyPartition}
	switch {
	case want.m == nil || want.m.Conn == nil && !j.checker.fallback.mayTake(j.checker.self.now(), p, &j.reqs[i].Limit):
		want.m, want.state = nil, stateOpen
		j.checker.driver.Await(p)
	case want.m.Conn != nil && j.isApart:
		want.only = int(p)
	}
	for k := range j.groups {
		if g := &j.groups[k]; g.m == want.m && g.only == want.only && g.state == want.state {
			g.reqs = append(g.reqs, i)
			return
		}
	}
	if n := len(j.groups); n < cap(j.groups) {
		want.reqs = j.groups[:n+1][n].reqs // empty: see clearGroup
	}
	want.reqs = append(want.reqs, i)
	j.groups = append(j.groups, want)
}

// clearGroup releases what g has, and empties it. Its tokens must be given back or kept.
func (j *jointCheck) clearGroup(g *group) {
	j.closeHold(g)
	if g.isFinished {
		j.checker.peers.ReleaseAsk(g.ask)
	}
	*g = group{reqs: g.reqs[:0]}
}

// openHold gives g a hold, under which its tokens can be given back.
func (j *jointCheck) openHold(g *group) {
	g.hold = j.checker.asker.lastHold.Add(1)
	j.checker.refunds.Open(g.hold, j.reqs, g.reqs)
}

// closeHold ends the hold of g, if it has one. Its tokens are spent or given back, or a refund for them is queued.
func (j *jointCheck) closeHold(g *group) {
	if g.hold != 0 {
		j.checker.refunds.Close(g.hold)
		g.hold = 0
	}
}

// endTrace calls the function that Config.Trace returned for g's ask, once.
func (g *group) endTrace(s AnswerStatus, err error) {
	if g.onEnd != nil {
		g.onEnd(s, err)
		g.onEnd = nil
	}
}

// appendChecks appends the checks of g to the given slice.
func (j *jointCheck) appendChecks(to []Check, g *group) []Check {
	for _, i := range g.reqs {
		to = append(to, Check{Partition: j.partition(i), Request: j.reqs[i]})
	}
	return to
}

// partition returns the partition of request i.
func (j *jointCheck) partition(i int) ring.Partition {
	return j.v.Table.Partition(ring.Hash(j.reqs[i].Key))
}

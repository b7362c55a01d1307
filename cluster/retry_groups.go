package cluster

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A group is the requests of a multiCheck that go to one holder.
type group struct {
	m         *peers.Member   // nil if no active holder is known
	previous  ring.Member     // the member that was tried before m, or ""
	rejection peers.Rejection // the last NotHolder response without a better member, in any round
	only      int             // the partition of all its requests, or anyPartition
	reqs      []int           // indexes into multiCheck.reqs
	hold      uint64          // identifies the charge for a refund; 0 if it is not refundable
	state     groupState

	isSilent        bool // the member is late or unreachable, so OnLost applies
	isSlow          bool // the member is alive, but late with sync requests
	isRedirected    bool // another holder has become known
	isUncertain     bool // denied, but other checks may refund the missing tokens
	overtakesRefund bool // an earlier refund is still queued, so a denial is uncertain

	// Only in remote groups.
	request    *protocol.Request
	sent       bucket.Instant
	isFinished bool                                       // the peer request is done
	onEnd      func(s protocol.ResponseStatus, err error) // from Config.Trace; may be nil

	holds []store.Hold // only in the local group
}

// anyPartition marks a group that may have requests of several partitions.
const anyPartition = -1

type groupState uint8

const (
	stateNew          groupState = iota // about to be sent
	stateSent                           // the response is outstanding
	stateUndecided                      // nothing is charged; the next round regroups the requests
	stateUnreplicated                   // charged, but the heir was late
	stateDenied                         // nothing is charged
	stateTaken                          // charged
)

// regroup puts the undecided requests into new groups, by their current holders. In the first round
// of an attempt, that is every request that no lease pays for.
func (mc *multiCheck) regroup() {
	if len(mc.groups) == 0 {
		for i := range mc.reqs {
			h := ring.Hash(mc.reqs[i].Key)
			if mc.checker.driver.Holds(mc.v.Table.Partition(h)) || !mc.spendLease(i, h) {
				mc.place(i, "", peers.Rejection{})
			}
		}
		return
	}
	old := mc.groups
	mc.groups = make([]group, 0, len(old))
	for i := range old {
		g := &old[i]
		if g.state != stateUndecided {
			mc.groups = append(mc.groups, *g)
			continue
		}
		var previous ring.Member
		if g.m != nil {
			previous = g.m.ID
		}
		for _, k := range g.reqs {
			mc.place(k, previous, g.rejection)
		}
		mc.clearGroup(g)
	}
}

// place adds request i to the new group of its holder. Local partitions share one group, and so do
// those without a holder.
func (mc *multiCheck) place(i int, previous ring.Member, rejection peers.Rejection) {
	p := mc.partition(i)
	holder, _ := mc.checker.driver.Route(p)
	want := group{m: mc.v.Member(holder), previous: previous, rejection: rejection, only: anyPartition}
	switch {
	case want.m == nil || want.m.Conn == nil && !mc.checker.fallback.mayTake(mc.checker.self.now(), p, &mc.reqs[i].Limit):
		want.m, want.state = nil, stateUndecided
		mc.checker.driver.Await(p)
	case want.m.Conn != nil && mc.splitsByPartition:
		want.only = int(p)
	}
	for k := range mc.groups {
		if g := &mc.groups[k]; g.m == want.m && g.only == want.only && g.state == want.state {
			g.reqs = append(g.reqs, i)
			return
		}
	}
	if n := len(mc.groups); n < cap(mc.groups) {
		want.reqs = mc.groups[:n+1][n].reqs // empty: see clearGroup
	}
	want.reqs = append(want.reqs, i)
	mc.groups = append(mc.groups, want)
}

// clearGroup empties g, which must be committed or rolled back.
func (mc *multiCheck) clearGroup(g *group) {
	mc.closeHold(g)
	if g.isFinished {
		mc.checker.peers.ReleaseRequest(g.request)
	}
	*g = group{reqs: g.reqs[:0]}
}

// openHold gives g a hold ID, so that its charges can be refunded.
func (mc *multiCheck) openHold(g *group) {
	g.hold = mc.checker.forwarder.lastHold.Add(1)
	mc.checker.refunds.Open(g.hold, mc.reqs, g.reqs)
}

// closeHold ends g's hold, if any, once its tokens are spent or refunded, or a refund is queued.
func (mc *multiCheck) closeHold(g *group) {
	if g.hold != 0 {
		mc.checker.refunds.Close(g.hold)
		g.hold = 0
	}
}

// endTrace calls Config.Trace's callback, at most once.
func (g *group) endTrace(s protocol.ResponseStatus, err error) {
	if g.onEnd != nil {
		g.onEnd(s, err)
		g.onEnd = nil
	}
}

func (mc *multiCheck) appendChecks(to []protocol.Check, g *group) []protocol.Check {
	for _, i := range g.reqs {
		to = append(to, protocol.Check{Partition: mc.partition(i), Request: mc.reqs[i]})
	}
	return to
}

func (mc *multiCheck) partition(i int) ring.Partition {
	return mc.v.Table.Partition(ring.Hash(mc.reqs[i].Key))
}

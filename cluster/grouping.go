package cluster

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A group is the requests of a jointCheck that one member decides on.
type group struct {
	to    int                             // index of the member in the view
	only  int                             // the partition of all its requests, or anyPartition
	hold  uint64                          // identifies the tokens that the group takes, for a refund; 0 if no refund can be needed
	reqs  []int                           // indexes into jointCheck.reqs
	ask   *Ask                            // nil for this node's own group
	onEnd func(s AnswerStatus, err error) // the function that Config.Trace returned, or nil
	state groupState
	isOld bool // the member's process has exited, but its heir may have a replica of the charge

	// These fields are only used in this node's own group.
	holds      []bucket.Hold
	items      []bucket.Item
	replicated chan struct{} // gets a value when the heirs have the replicas or have failed to answer; nil if no replica is needed
}

// anyPartition marks a group that may have requests of several partitions.
const anyPartition = -1

// A groupState is the outcome of a group.
type groupState uint8

const (
	stateUnknown groupState = iota // there is no answer
	stateMoved                     // the member is not the holder: nothing was taken
	stateDenied                    // denied: either nothing was taken, or the replica was late
	stateTaken
)

// newJointCheck groups reqs by holder, as far as c knows the holders. Requests that leases allow are in no group.
//
// A member decides on a group only if it holds all of its partitions. So in the last attempt each partition has a group of its
// own. Otherwise OnLost would decide on keys that have a holder, only because they share a group with a key that has none.
func newJointCheck(c *checker, v *view, reqs []bucket.Request, isLast bool) *jointCheck {
	j, ok := c.joints.Get().(*jointCheck)
	if !ok {
		j = new(jointCheck)
	}
	j.checker, j.v, j.reqs, j.isLast, j.decisions = c, v, reqs, isLast, make(bucket.Decisions, len(reqs))
	isSync, reserves := false, false
	for i := range reqs {
		h := ring.Hash(reqs[i].Key)
		p := v.table.Partition(h)
		to := c.holderIndex(v, p)
		isSync, reserves = isSync || reqs[i].Durability == bucket.Sync, reserves || reqs[i].Reserve > 0
		if to != v.self && j.spendLease(i, h) {
			continue
		}
		g := j.groupOf(to, p)
		g.reqs = append(g.reqs, i)
	}
	// Even a single holder may have to give tokens back, because its answer or its replica may come after OnLost has denied the check.
	isAllHere := len(j.groups) == 1 && j.groups[0].to == v.self
	if reserves || len(reqs) > 1 && (isSync || !isAllHere) {
		for i := range j.groups {
			j.groups[i].hold = c.lastHold.Add(1)
		}
	}
	return j
}

// release releases the asks of all groups, which must be done, and keeps j's memory for another check. The decisions stay valid.
func (j *jointCheck) release() {
	for i := range j.groups {
		g := &j.groups[i]
		if g.ask != nil {
			j.releaseAsk(g.ask)
		}
		*g = group{reqs: g.reqs[:0]}
	}
	c := j.checker
	*j = jointCheck{groups: j.groups[:0]}
	c.joints.Put(j)
}

// groupOf returns the group for a request of the partition p, and adds one if there is none. The argument to is the index of p's
// holder. The partitions that this node holds are in one group, even in the last attempt.
func (j *jointCheck) groupOf(to int, p ring.Partition) *group {
	want := group{to: to, only: anyPartition}
	switch {
	case !j.isLast:
	case to != j.v.self:
		want.only = int(p)
	case !j.core.Holds(p):
		want.only, want.state = int(p), stateMoved
	}
	for i := range j.groups {
		if g := &j.groups[i]; g.to == want.to && g.only == want.only {
			return g
		}
	}
	if n := len(j.groups); n < cap(j.groups) {
		want.reqs = j.groups[:n+1][n].reqs // empty: see release
	}
	j.groups = append(j.groups, want)
	return &j.groups[len(j.groups)-1]
}

package schedule

import (
	"fmt"

	"github.com/noriahq/noria/cluster/protocol"
)

// A node rejects a whole batch for one message that it cannot read, which ends the session of all
// the sender's calls. Such a message is therefore never sent: its queue is ordered locally instead.

const (
	maxDemands   = protocol.MaxChecks // a peek reads all of them in one check
	maxUpstreams = 100

	// fieldWide is an empty tagged field of every reply. In a roll from d8c31b6a, that release sends
	// at most 100 demands to a node without it.
	fieldWide = 1

	maxMessageBytes = protocol.MaxBody - batchBytes // a message may be added to an almost full batch
)

var errOversize = fmt.Errorf("a call's limits and upstreams may exceed %d bytes; use fewer limits, or shorter keys", maxMessageBytes)

// size returns an upper bound for the bytes of each of c's messages.
func (c *Call) size() int {
	const perCall, perDemand, perUpstream, perIndex = 3*maxText + 144, 160, 33, 2
	n := perCall + len(c.Model)
	for i := range c.Demands {
		d := &c.Demands[i]
		n += perDemand + len(d.Name) + len(d.Key) + len(d.Limit.Zone)
	}
	for i := range c.Upstreams {
		u := &c.Upstreams[i]
		n += perUpstream + min(len(u.Name), maxText) + min(len(u.Account), maxText) + perIndex*len(u.Demands)
	}
	return n
}

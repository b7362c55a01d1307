package schedule

import (
	"errors"
	"fmt"

	"github.com/noriahq/noria/cluster/protocol"
)

// A node rejects a whole batch for one message that it cannot read, which ends the session of all
// the sender's calls. Such a message is therefore never sent: its queue is ordered locally instead.

const (
	maxDemands   = protocol.MaxChecks // a peek reads all of them in one check
	maxUpstreams = 100

	// baseDemands is the longest list that every release reads. A node that reads maxDemands says so
	// with fieldWide, an empty tagged field of its replies.
	baseDemands = 100
	fieldWide   = 1

	maxMessageBytes = protocol.MaxBody - batchBytes // a message may be added to an almost full batch
)

var (
	errNoReply  = errors.New("the holder has not replied yet")
	errNotWide  = fmt.Errorf("the holder's release orders calls with at most %d limits; upgrade it", baseDemands)
	errOversize = fmt.Errorf("a call's limits and upstreams may exceed %d bytes; use fewer limits, or shorter keys", maxMessageBytes)
)

// A callSize is what a call requires of its holder.
type callSize struct {
	demands int
	bytes   int // an upper bound for each of its messages
}

func (c *Call) size() callSize {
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
	return callSize{len(c.Demands), n}
}

func (s callSize) max(o callSize) callSize {
	return callSize{max(s.demands, o.demands), max(s.bytes, o.bytes)}
}

// checkSize returns why the node cannot order calls of size s, or nil.
func (l *link) checkSize(s callSize) error {
	switch {
	case s.bytes > maxMessageBytes:
		return errOversize
	case s.demands <= baseDemands || l.isWide:
		return nil
	case l.joined == 0:
		return errNoReply
	}
	return errNotWide
}

// needsWide reports whether only a holder that has sent fieldWide can read m. Grants do not count,
// because they go to the node that listed the demands.
func (m *message) needsWide() bool {
	return max(len(m.call.Demands), len(m.decisions), len(m.feedback.Levels), len(m.used)) > baseDemands
}

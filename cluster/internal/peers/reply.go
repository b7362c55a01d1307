package peers

import (
	"errors"
	"syscall"

	"github.com/noriahq/noria/cluster/protocol"
)

// A Reply is the outcome of an ask to a holder.
type Reply uint8

// The outcomes. With the first three the member has answered, and with the others Ask.Err is set.
const (
	Decided    Reply = iota // the member has carried out the ask
	NotHolder               // the member lacks one of the partitions, and has changed nothing
	Rejected                // the member calls the ask invalid: see protocol.AnswerError
	Malformed               // the transport calls the ask invalid, so a retry is useless
	Unanswered              // the member may still be the holder, and may have carried out the ask unless it is Unsent

	// Gone means that the member holds nothing any more: its process has exited, or it has left. The ask can then go to another
	// member. If this one has already taken tokens for it, they stay taken, and no request is admitted twice.
	Gone
)

// Classify returns the outcome of a, a finished ask to m. It changes nothing.
func (d *Directory) Classify(m *Member, a *protocol.Ask) Reply {
	switch v := d.View(); {
	case a.Err == nil && a.Answer.Status == protocol.Decided:
		return Decided
	case a.Err == nil && a.Answer.Status == protocol.NotHolder:
		return NotHolder
	case a.Err == nil:
		return Rejected
	case errors.Is(a.Err, protocol.ErrAskInvalid):
		return Malformed
	case errors.Is(a.Err, syscall.ECONNREFUSED), errors.Is(a.Err, protocol.ErrPeerLost) && v != nil && (m.Draining || v.Member(m.ID) != m):
		return Gone
	}
	return Unanswered
}

// RecordHealth records whether m has answered a, which is finished.
func (d *Directory) RecordHealth(m *Member, a *protocol.Ask) {
	if a.Err != nil {
		d.OnError(m, a.Err)
	} else {
		m.OnAnswer()
	}
}

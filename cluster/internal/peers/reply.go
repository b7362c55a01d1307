package peers

import (
	"errors"
	"syscall"

	"github.com/noriahq/noria/cluster/protocol"
)

// A Reply is the outcome of a request to a holder.
type Reply uint8

// The first three outcomes are responses. The others set Ask.Err.
const (
	Decided    Reply = iota // executed
	NotHolder               // the member lacks a partition, and changed nothing
	Rejected                // invalid: see protocol.AnswerError
	Malformed               // the transport rejected the request or its response, so a retry is useless
	NoResponse              // possibly executed, unless Unsent; the member may still be the holder

	// Gone means that the member has exited or left, so another may be tried. Any tokens it took
	// stay taken, and nothing is admitted twice.
	Gone
)

// Classify returns the outcome of the finished a, without side effects.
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
	return NoResponse
}

// RecordHealth records whether m responded to the finished a.
func (d *Directory) RecordHealth(m *Member, a *protocol.Ask) {
	if a.Err != nil {
		d.OnError(m, a.Err)
	} else {
		m.OnResponse()
	}
}

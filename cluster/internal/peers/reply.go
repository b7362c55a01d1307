package peers

import (
	"errors"
	"syscall"

	"github.com/noriahq/noria/cluster/protocol"
)

// A Reply is the outcome of a request to a holder.
type Reply uint8

// The first three outcomes are responses. The others set Request.Err.
const (
	Decided    Reply = iota // executed
	NotHolder               // the member lacks a partition, and changed nothing
	Rejected                // invalid: see protocol.ResponseError
	Malformed               // the transport rejected the request or its response, so a retry is useless
	NoResponse              // possibly executed, unless Unsent; the member may still be the holder

	// Gone means that the member has exited or left, so another may be tried. Any tokens it took
	// stay taken, and nothing is admitted twice.
	Gone
)

// Classify returns the outcome of the finished req, without side effects.
func (d *Directory) Classify(m *Member, req *protocol.Request) Reply {
	switch v := d.View(); {
	case req.Err == nil && req.Response.Status == protocol.Decided:
		return Decided
	case req.Err == nil && req.Response.Status == protocol.NotHolder:
		return NotHolder
	case req.Err == nil:
		return Rejected
	case errors.Is(req.Err, protocol.ErrInvalidRequest):
		return Malformed
	case errors.Is(req.Err, syscall.ECONNREFUSED), errors.Is(req.Err, protocol.ErrPeerLost) && v != nil && (m.Draining || v.Member(m.ID) != m):
		return Gone
	}
	return NoResponse
}

// RecordHealth records whether m responded to the finished req.
func (d *Directory) RecordHealth(m *Member, req *protocol.Request) {
	if req.Err != nil {
		d.OnError(m, req.Err)
	} else {
		m.OnResponse()
	}
}

// Package version8 translates between named message fields and their encodings in protocol version
// 8, which puts these facts into fields meant for something else. Other code reads only the named
// fields. Add nothing here: a new fact gets a new field.
//
// A sender fills in both forms, whatever version its peer speaks, because a third-party Transport
// may carry only the fields of version 8. A receiver prefers the named field. Delete this package
// and its calls when neither such peers nor such transports are supported.
package version8

import (
	"cmp"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/protocol"
)

// Released nodes compare these values, so they must not change.
const (
	journalRetryAfter = 2 * time.Second
	journalReason     = "the heir cannot write its journal: "
)

// EncodeRequest adds the version 8 form to a new OpLend or OpSettle. Other requests need none.
func EncodeRequest(a *protocol.Ask) {
	switch a.Op {
	case protocol.OpLend:
		a.Hold = a.Serial
		if a.Borrower != "" {
			a.Checks = append(a.Checks, protocol.Check{Partition: a.Checks[0].Partition, Request: bucket.Request{Key: a.Borrower}})
		}
	case protocol.OpSettle:
		for i := range a.Checks {
			a.Checks[i].Request.Reserve = a.Checks[i].Renew
		}
	default:
	}
}

// DecodeRequest fills in the named fields of a received request, until EncodeResponse.
func DecodeRequest(a *protocol.Ask) {
	switch a.Op {
	case protocol.OpLend:
		a.Serial = cmp.Or(a.Serial, a.Hold)
		if a.Borrower == "" && len(a.Checks) > 1 {
			a.Borrower = a.Checks[1].Request.Key
		}
	case protocol.OpSettle:
		for i := range a.Checks {
			c := &a.Checks[i]
			c.Renew = cmp.Or(c.Renew, c.Request.Reserve)
		}
	case protocol.OpCollect:
		if len(a.Checks) == 1 && a.Checks[0].Term == 0 {
			a.Checks[0].AllPartitions = true
		}
	default:
	}
}

// EncodeResponse adds the version 8 form to a's finished response. It also clears the fields that
// DecodeRequest sets, because a Transport that does not know them may reuse a for another request.
func EncodeResponse(a *protocol.Ask) {
	switch r := &a.Answer; a.Op {
	case protocol.OpTake:
		if r.Failure != protocol.JournalFailed {
			return
		}
		for i := range a.Checks {
			if d := &a.Checks[i].Decision; isUnreplicated(d) {
				d.RetryAfter = journalRetryAfter
			}
		}
	case protocol.OpTell:
		if r.Failure == protocol.JournalFailed {
			r.Reason = journalReason + r.Reason
		}
	case protocol.OpInquire:
		if r.MayRefund {
			r.Held = 1
		}
	case protocol.OpCollect:
		r.Held = r.PendingCharges
		clearRequest(a)
	case protocol.OpLend, protocol.OpSettle:
		clearRequest(a)
	default:
	}
}

func clearRequest(a *protocol.Ask) {
	a.Serial, a.Borrower = 0, ""
	for i := range a.Checks {
		a.Checks[i].Renew, a.Checks[i].AllPartitions = 0, false
	}
}

// DecodeResponse fills in the named fields of the response to the finished a.
func DecodeResponse(a *protocol.Ask) {
	switch r := &a.Answer; a.Op {
	case protocol.OpTake:
		if r.Status == protocol.Decided && r.Failure == protocol.NoFailure {
			r.Failure = failureOf(a.Checks)
		}
	case protocol.OpTell:
		if strings.HasPrefix(r.Reason, journalReason) {
			r.Failure = protocol.JournalFailed
		}
	case protocol.OpInquire:
		r.MayRefund = r.MayRefund || r.Held > 0
	case protocol.OpCollect:
		r.PendingCharges = cmp.Or(r.PendingCharges, r.Held)
	default:
	}
}

func failureOf(checks []protocol.Check) (worst protocol.ReplicaFailure) {
	for i := range checks {
		switch d := &checks[i].Decision; {
		case !isUnreplicated(d):
		case d.RetryAfter == journalRetryAfter:
			return protocol.JournalFailed
		default:
			worst = protocol.HeirLate
		}
	}
	return worst
}

func isUnreplicated(d *bucket.Decision) bool { return !d.Allowed && d.Degraded && !d.Undecided }

// EncodeLedger returns the bytes of a ledger message, with its version 8 form.
func EncodeLedger(m reconcile.Message) []byte {
	m.Done = cmp.Or(m.Flush, m.Done)
	return m.Encode()
}

// DecodeLedger is reconcile.Decode for a message that may have only the version 8 form.
func DecodeLedger(body []byte) (reconcile.Message, error) {
	m, err := reconcile.Decode(body)
	if m.Has(reconcile.Confirm | reconcile.Saving) {
		m.Flush, m.Done = cmp.Or(m.Flush, m.Done), 0
	}
	return m, err
}

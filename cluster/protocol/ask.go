package protocol

import (
	"errors"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/ring"
)

// A Term counts the holders that a partition has had. The higher term replaces the lower.
type Term = core.Term

// An Op is the operation of an Ask.
type Op uint8

// The operations.
const (
	OpTake     Op = iota // decide on all checks: take all of the costs or none
	OpRefund             // give back the costs that an earlier OpTake with the same Hold took
	OpReset              // forget the buckets, so that they are full again
	OpTell               // read Body, a message of one node's core to another's; there are no checks
	OpCharge             // take the costs even if the tokens are not there: the holder did not admit them, or they have already happened
	OpForget             // drop the cached denials of the keys, which were given tokens; each node does that, not only the holder
	OpLend               // lend tokens of the first check's key, so that the asker has Cost in all; take Back. A second check names a borrower outside the fleet
	OpSettle             // settle the reservations with the checks' keys and ids: charge their Cost, or extend them by their Reserve
	OpReport             // answer the question in Body with a report; there are no checks
	OpGive               // add the Cost of the only check to its bucket, up to a full bucket
	OpDrain              // take the Cost of the only check, or all tokens if there are fewer
	OpCollect            // send undelivered charges to the asker, the new holder of the checks' Partitions; one check without a Term stands for all
	OpInquire            // report whether a check of the asked node may still refund tokens of the only check's key
	OpLedger             // exchange entries of the ledger, as Body asks; there are no checks
	OpSchedule           // read Body, a batch of scheduler messages; there are no checks
	OpBlock              // deny all requests for the key of the only check, for its BlockFor
)

// Tells reports whether asks with o have a Body and no checks. Such asks are messages about partitions, schedulers or the ledger, or
// questions for reports. Only OpSchedule shares a Lane with checks.
func (o Op) Tells() bool { return o == OpTell || o == OpReport || o == OpLedger || o == OpSchedule }

// String returns the word for o in traces and logs.
func (o Op) String() string {
	words := [...]string{
		OpTake: "take", OpRefund: "refund", OpReset: "reset", OpTell: "tell", OpCharge: "charge", OpForget: "forget",
		OpLend: "lend", OpSettle: "settle", OpReport: "report", OpGive: "give", OpDrain: "drain", OpCollect: "collect",
		OpInquire: "inquire", OpLedger: "ledger", OpSchedule: "schedule", OpBlock: "block",
	}
	if int(o) < len(words) {
		return words[o]
	}
	return "unknown"
}

// A Check is one request inside an Ask, and its decision.
type Check struct {
	// Partition is the partition of Request.Key. The asker computes it, and the holder does not check it.
	Partition ring.Partition

	// Term is the holder's term for the partition, as far as the asker knows it, or 0.
	Term Term

	// Request is the request to decide on.
	Request bucket.Request

	// BlockFor is the duration of an OpBlock. An OpForget has it if the key was blocked, so that the peer also ends its lease.
	BlockFor time.Duration

	// Outcome is the Settlement.Outcome of an OpSettle.
	Outcome bucket.Outcome

	// Decision is the holder's decision. Its Node is empty on the wire, and stands for the peer that answers.
	Decision bucket.Decision

	// Settled is the answer to an OpSettle, and zero with other operations.
	Settled bucket.Settled
}

// An Ask is one question from a node to a peer, with room for its answer. The peer decides on its checks together: all or
// nothing.
type Ask struct {
	Op Op

	// Epoch is the epoch of the asker's ring.
	Epoch uint64

	// Holder is the member that the asker believes to hold the partitions. "" stands for the peer that is asked.
	Holder ring.Member

	// Hop is the number of nodes that were asked before this one.
	Hop uint8

	// Wait is how long the asker waits for a peer that sends nothing, counted from the call of Peer.Ask or from the peer's last
	// sign of life. It is positive. On the peer's side it is the longest time that the asker still waits.
	Wait time.Duration

	// Most is how long the asker waits for a peer that is slow but still sends something, counted from the call of Peer.Ask. If it
	// is 0 or less than Wait, Wait is used instead.
	Most time.Duration

	// Patience is how long the asker waits for the answer to an ask that was sent, counted from the call of Peer.Ask. If it is
	// more than Wait and Most, the Transport calls Late instead of Done when these have passed, and still delivers the answer. So
	// the asker learns whether a late peer has carried the ask out. An ask that was not sent by then is Done, and Unsent.
	//
	// In a Lane that may block, Patience also applies to an unsent ask while the peer is alive, and the peer sees it in Wait.
	Patience time.Duration

	// Hold, if not 0, identifies the tokens that an OpTake takes. An OpRefund with the same Hold from the same node gives them
	// back. The holder remembers a Hold for some seconds. No two takes of one node have the same Hold, and later ones have a
	// higher one. An OpInquire is about the takes of the asked node up to this Hold.
	Hold uint64

	// Ticket belongs to OpTake. It is the Answer.Ticket of the same peer's last answer to these checks, or 0.
	Ticket uint64

	// Rest and Back belong to OpLend. Rest is the number of tokens that the asker still has of its lease, and Back the number that
	// it gives back. With OpLend, a node increases Hold with each ask.
	Rest, Back int64

	// Lease belongs to OpLend. It is the requested duration of the lease, counted from the moment of the ask. 0 means 500ms.
	Lease time.Duration

	// Checks has 1 to MaxChecks entries, or none if Op.Tells returns true. An OpRefund has the checks of its OpTake.
	Checks []Check

	// Body is the message of an operation whose method Tells returns true, and has 1 to MaxBody bytes. With other operations it is
	// empty. The transport does not read it. It belongs to the transport until the Ask is done, and to the asked node until its
	// Answer returns.
	Body []byte

	// Durable belongs to OpTell. The sender sets it if the answer may wait for the peer's disk, or if the message has to stay in
	// order with such messages. The peer does not see it.
	Durable bool

	// Answer is valid once the Ask is done without an error.
	Answer Answer

	// Err is valid once the Ask is done. It is nil, or wraps one of the Transport's errors, such as ErrPeerLost.
	Err error

	// Unsent is true if there is an Err and the peer has certainly not got the Ask. If a Transport is not sure, it leaves Unsent
	// false.
	Unsent bool

	done, late chan struct{}
}

// NewAsk returns an Ask to fill in and pass to a Peer. Once it is done it may be filled in and passed again.
func NewAsk() *Ask { return &Ask{done: make(chan struct{}, 1), late: make(chan struct{}, 1)} }

// Clear prepares a, which must be done, for another operation. It reuses the memory of a's Checks.
func Clear(a *Ask, op Op) {
	if len(a.late) > 0 {
		<-a.late
	}
	*a = Ask{Op: op, Checks: a.Checks[:0], done: a.done, late: a.late}
}

// Overdue returns the channel that gets a value when the Transport calls Late.
func (a *Ask) Overdue() <-chan struct{} { return a.late }

// Late reports to the node that a was sent and has no answer after its Wait and Most: see Patience. It does not block.
func (a *Ask) Late() {
	select {
	case a.late <- struct{}{}:
	default:
	}
}

// Finished returns the channel that gets one value each time the ask is done.
func (a *Ask) Finished() <-chan struct{} { return a.done }

// Done reports to the node that a has its answer or, if err is not nil, that there will be none. A Transport calls Done exactly
// once for each Ask, at the latest when Wait, Most and Patience have passed. It does not use a afterwards.
func (a *Ask) Done(err error) {
	a.Err = err
	a.done <- struct{}{} // never blocks: there is room for one
}

// MaxChecks is the largest number of checks in one Ask.
const MaxChecks = 1000

// MaxBody is the largest size in bytes of the Body of an Ask or an Answer.
const MaxBody = 256 << 10

// An Answer is the answer of a peer to an Ask.
type Answer struct {
	// Status is the kind of the Answer. The Ask's Checks have their decisions only if Status is Decided.
	Status AnswerStatus

	// Holder is the peer itself if Status is Decided. With NotHolder it is the member that the peer believes to be the holder, or
	// "" if it knows none.
	Holder ring.Member

	// Term is the holder's term as the peer knows it.
	Term Term

	// Epoch is the epoch of the peer's ring.
	Epoch uint64

	// Held and Next answer an OpLend. Held is the number of tokens that the holder counts as lent to the asker. Next is the
	// number that it has set aside for the asker's next OpLend. With OpCollect, Held is the number of charges that no holder has
	// yet. With OpInquire, it is 1 if a refund may still come. With other operations both are 0.
	Held, Next int64

	// Ticket answers an OpTake. If it is not 0, a bucket lacks only tokens that other checks hold, and may give back. A denial
	// is then not final, and must not be cached: the asker asks again, with this ticket.
	Ticket uint64

	// Denying belongs to OpSettle and OpGive. It reports whether other nodes may still repeat a denial of a key that was given
	// tokens.
	Denying bool

	// Lease answers an OpLend. It is how long the asker may spend the tokens in Held, counted from the moment of its ask.
	// 0 means 500ms.
	Lease time.Duration

	// Reason and Flaw belong to the Status Invalid. Reason describes the error for people. Flaw is the number of the error.
	Reason string
	Flaw   Flaw

	// Body is the answer to Ask.Body, for operations whose method Tells returns true. It has at most MaxBody bytes, is empty with
	// other operations, and belongs to the asker.
	Body []byte
}

// An AnswerStatus is the kind of an Answer.
type AnswerStatus uint8

// The statuses of an Answer.
const (
	Decided   AnswerStatus = iota // the operation is done; if it decides, each check has its Decision, or with OpSettle its Settled
	NotHolder                     // the peer does not hold all of the partitions; nothing was taken
	Invalid                       // the ask breaks a rule; nothing was taken
)

// String returns the word for s in traces and logs.
func (s AnswerStatus) String() string {
	switch s {
	case Decided:
		return "decided"
	case NotHolder:
		return "not_holder"
	case Invalid:
		return "invalid"
	}
	return "unknown"
}

// ErrOld was the error for an operation that the holder of a key does not know.
//
// Deprecated: All members know all operations, so no call returns it.
var ErrOld = errors.New("the key's holder runs an older version that does not support this")

// A Flaw is the number of the error that made an ask invalid. The asker turns it into the same error that it would get if it were
// the holder itself.
type Flaw uint8

// FlawOther is the Flaw of every error that has no number of its own.
const FlawOther Flaw = 1

// flaws returns the errors that have a Flaw number of their own, in the order of these numbers. New errors must be added at the
// end, because other versions know the numbers.
func flaws() []error {
	return []error{
		bucket.ErrLimit, bucket.ErrKey, bucket.ErrCost, bucket.ErrID, bucket.ErrReserve, bucket.ErrConflict, bucket.ErrFull,
		bucket.ErrBansFull,
	}
}

// FlawOf returns the flaw of an ask that is invalid because of err.
func FlawOf(err error) Flaw {
	for i, known := range flaws() {
		if errors.Is(err, known) && errors.Is(err, bucket.ErrBansFull) == errors.Is(known, bucket.ErrBansFull) { // it also wraps ErrFull
			return FlawOther + 1 + Flaw(i)
		}
	}
	return FlawOther
}

// An invalidError is the reason why another node rejected an ask as invalid.
type invalidError struct {
	cause error // the error with the number in Flaw, or nil
	text  string
}

// Error implements error.
func (e *invalidError) Error() string { return e.text }

// Is reports whether target is ErrAskInvalid or the error with the number in Flaw.
func (e *invalidError) Is(target error) bool {
	return errors.Is(ErrAskInvalid, target) || e.cause != nil && errors.Is(e.cause, target)
}

// AnswerError returns the reason why a was invalid as an error, or nil if it was valid. The error wraps ErrAskInvalid.
func AnswerError(a *Ask) error {
	if a.Answer.Status != Invalid {
		return nil
	}
	e := &invalidError{text: a.Answer.Reason}
	all := flaws()
	if f := a.Answer.Flaw; f <= FlawOther || int(f-FlawOther) > len(all) {
		e.text = ErrAskInvalid.Error() + ": " + a.Answer.Reason
	} else if e.cause = all[f-FlawOther-1]; errors.Is(e.cause, bucket.ErrBansFull) {
		e.cause = errors.Join(e.cause, bucket.ErrFull)
	}
	return e
}

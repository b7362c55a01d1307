package protocol

import (
	"errors"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/ring"
)

// A Term counts the holders that a partition has had. The higher term replaces the lower.
type Term = core.Term

// An Op is the operation of an Ask.
type Op uint8

// The operations.
const (
	OpTake     Op = iota // charge all checks or none
	OpRefund             // roll back the OpTake with the same Hold
	OpReset              // refill the buckets
	OpTell               // deliver Body, a message between cores
	OpCharge             // charge costs already incurred, even beyond the available tokens
	OpForget             // invalidate the keys' cached denials; sent to every node
	OpLend               // top up a lease of the first key to Cost, and return Back
	OpSettle             // settle reservations at their Cost, or extend them by Renew
	OpReport             // run the query in Body
	OpGive               // refund the only check's Cost, up to the burst
	OpDrain              // take up to the only check's Cost
	OpCollect            // deliver pending charges to the sender, the Partitions' new holder
	OpInquire            // report whether the receiver may still refund the only check's key
	OpLedger             // sync the overrides and API keys in Body
	OpSchedule           // deliver Body, a batch of scheduler messages
	OpBlock              // block the only check's key for BlockFor
)

// Tells reports whether o carries a Body instead of checks. Of these, only OpSchedule shares a Lane
// with checks.
func (o Op) Tells() bool { return o == OpTell || o == OpReport || o == OpLedger || o == OpSchedule }

// String returns o's name in traces and logs.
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
	// Partition is that of Request.Key. The holder does not verify it.
	Partition ring.Partition

	// AllPartitions makes the only check of an OpCollect cover every partition. It has no Term.
	AllPartitions bool

	// Term is the last term known to the sender, or 0.
	Term Term

	Request bucket.Request

	// BlockFor is the duration of an OpBlock. An OpForget has it if the key was blocked, so that
	// the peer also ends its lease.
	BlockFor time.Duration

	// Renew and Outcome are those of an OpSettle's bucket.Settlement.
	Renew   time.Duration
	Outcome bucket.Outcome

	// Decision is the result. Its Node is empty on the wire, meaning the responder.
	Decision bucket.Decision

	// Settled is the result of an OpSettle, and otherwise zero.
	Settled bucket.Settled
}

// An Ask is a request to a peer, with room for the response. Its checks are decided atomically.
type Ask struct {
	Op Op

	// Epoch identifies the sender's ring.
	Epoch uint64

	// Holder is the presumed holder; "" means the receiver.
	Holder ring.Member

	// Hop counts the nodes tried before this one.
	Hop uint8

	// Wait is the positive idle timeout, from Peer.Ask or the peer's last sign of life. The
	// receiver sees the sender's maximum remaining wait.
	Wait time.Duration

	// Most is the timeout for a slow but live peer, from Peer.Ask. Values below Wait mean Wait.
	Most time.Duration

	// Patience is the overall timeout of a sent request, from Peer.Ask. If it exceeds Wait and
	// Most, their expiry calls Late instead of Done, so the sender still learns the outcome. A
	// request not sent by then is Done and Unsent.
	//
	// In a Lane that may block, Patience also covers an unsent request to a live peer, which sees it in Wait.
	Patience time.Duration

	// Hold, if not 0, identifies an OpTake's charge, which the same node's OpRefund can roll back
	// for some seconds. Each node's Holds strictly increase. An OpInquire covers the receiver's
	// takes up to Hold.
	Hold uint64

	// Ticket, for OpTake, is this peer's last Answer.Ticket for these checks, or 0.
	Ticket uint64

	// Rest and Back, for OpLend, are the leased tokens kept and returned.
	Rest, Back int64

	// Serial, for OpLend, is higher than in the borrower's earlier renewals.
	Serial uint64

	// Borrower, for OpLend, names a borrower outside the cluster; "" means the sender.
	Borrower string

	// Lease, for OpLend, is the requested duration from the time of sending. 0 means 500ms.
	Lease time.Duration

	// Checks has 1 to MaxChecks entries, or none if Op.Tells returns true. An OpRefund has the checks of its OpTake.
	Checks []Check

	// Body has 1 to MaxBody opaque bytes if Op.Tells, and is otherwise empty. The transport owns it
	// until the Ask is done, and the receiver until Handler.Answer returns.
	Body []byte

	// Durable marks an OpTell that may wait for the peer's disk, or must stay ordered with those
	// that do. It is not transmitted.
	Durable bool

	// Answer is valid once the Ask is done without an error.
	Answer Answer

	// Err is valid once the Ask is done. It is nil, or wraps one of the Transport's errors, such as ErrPeerLost.
	Err error

	// Unsent is true only if Err is set and the peer certainly did not receive the Ask.
	Unsent bool

	done, late chan struct{}
}

// NewAsk returns an empty Ask, which may be reused once done.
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

// Late signals, without blocking, that Wait and Most expired after a was sent: see Patience.
func (a *Ask) Late() {
	select {
	case a.late <- struct{}{}:
	default:
	}
}

// Finished returns the channel that gets one value each time a is done.
func (a *Ask) Finished() <-chan struct{} { return a.done }

// Done completes a with its response or err. A Transport calls it exactly once, by the time all
// timeouts expire, and must not use a afterward.
func (a *Ask) Done(err error) {
	a.Err = err
	a.done <- struct{}{} // never blocks: there is room for one
}

// MaxChecks is the largest number of checks in one Ask.
const MaxChecks = 1000

// MaxBody is the largest size in bytes of the Body of an Ask or an Answer.
const MaxBody = 256 << 10

// An Answer is the response to an Ask.
type Answer struct {
	// Status must be Decided for the Checks to have decisions.
	Status AnswerStatus

	// Failure is set if the operation failed because its change is not durable. An OpTake is then
	// Decided and denied, and its sender must refund it. An OpTell is Invalid. An OpSettle, OpCharge
	// or OpBlock gets NotHolder, so that it is repeated.
	// A sync OpReset is Decided, because repeating it would erase new spend.
	Failure ReplicaFailure

	// MayRefund, for OpInquire, reports whether the peer may still send a refund.
	MayRefund bool

	// Holder is the responder if Decided. With NotHolder it is the redirect target, or "" if unknown.
	Holder ring.Member

	// Term is the holder's term as the peer knows it.
	Term Term

	// Epoch is the epoch of the peer's ring.
	Epoch uint64

	// Held and Next, for OpLend, are the tokens leased to the sender, and those set aside for its
	// next OpLend.
	Held, Next int64

	// PendingCharges, for OpCollect, is how many charges the peer has yet to deliver.
	PendingCharges int64

	// Ticket, if not 0, makes an OpTake's denial provisional, because other checks may refund the
	// missing tokens. The sender must not cache it, and retries with this ticket.
	Ticket uint64

	// Denying, for OpSettle and OpGive, reports whether other nodes may cache a denial of a refunded key.
	Denying bool

	// Lease, for OpLend, is how long after the request Held may be spent. 0 means 500ms.
	Lease time.Duration

	// Reason and Flaw are the error message and code if Status is Invalid.
	Reason string
	Flaw   Flaw

	// Body is the response to Ask.Body, if any: at most MaxBody bytes, owned by the requester.
	Body []byte
}

// A ReplicaFailure is the reason why a change with sync durability is not durable. The holder's
// bucket keeps the change. Higher values are worse.
type ReplicaFailure uint8

// The replica failures.
const (
	NoFailure     ReplicaFailure = iota
	HeirLate                     // the heir did not confirm the change in time
	JournalFailed                // the holder or its heir cannot write its journal, so a retry is useless
)

// An AnswerStatus is the kind of an Answer.
type AnswerStatus uint8

// The statuses of an Answer.
const (
	Decided   AnswerStatus = iota // executed; the checks have their Decision or Settled, if any
	NotHolder                     // the peer does not hold all of the partitions; nothing was taken
	Invalid                       // the request is invalid; nothing was taken
)

// String returns s's name in traces and logs.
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

// A Flaw is an error code, from which the sender reconstructs the holder's error.
type Flaw uint8

// FlawOther is the code of all other errors.
const FlawOther Flaw = 1

// codedErrors lists errors in Flaw order. It is append-only, because the codes are on the wire.
func codedErrors() []error {
	return []error{
		bucket.ErrLimit, bucket.ErrKey, bucket.ErrCost, bucket.ErrID, bucket.ErrReserve, bucket.ErrConflict, bucket.ErrFull,
		bucket.ErrBansFull,
	}
}

// FlawOf returns err's code.
func FlawOf(err error) Flaw {
	for i, known := range codedErrors() {
		if errors.Is(err, known) && errors.Is(err, bucket.ErrBansFull) == errors.Is(known, bucket.ErrBansFull) { // it also wraps ErrFull
			return FlawOther + 1 + Flaw(i)
		}
	}
	return FlawOther
}

// An invalidError is a peer's rejection of a request.
type invalidError struct {
	cause error // decoded from Flaw, or nil
	text  string
}

func (e *invalidError) Error() string { return e.text }

func (e *invalidError) Is(target error) bool {
	return errors.Is(ErrAskInvalid, target) || e.cause != nil && errors.Is(e.cause, target)
}

// AnswerError returns an error that wraps ErrAskInvalid if a's response is Invalid, and otherwise nil.
func AnswerError(a *Ask) error {
	if a.Answer.Status != Invalid {
		return nil
	}
	e := &invalidError{text: a.Answer.Reason}
	all := codedErrors()
	if f := a.Answer.Flaw; f <= FlawOther || int(f-FlawOther) > len(all) {
		e.text = ErrAskInvalid.Error() + ": " + a.Answer.Reason
	} else if e.cause = all[f-FlawOther-1]; errors.Is(e.cause, bucket.ErrBansFull) {
		e.cause = errors.Join(e.cause, bucket.ErrFull)
	}
	return e
}

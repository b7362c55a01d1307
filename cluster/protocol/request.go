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

// An Op is the operation of a Request.
type Op uint8

// The operations.
const (
	OpTake              Op = iota // charge all checks or none
	OpRefund                      // roll back the OpTake with the same Hold
	OpReset                       // refill the buckets
	OpCoreMessage                 // deliver Body, a message of package core (partition ownership)
	OpCharge                      // charge costs already incurred, even beyond the available tokens
	OpInvalidateDenials           // invalidate the keys' cached denials; sent to every node
	OpLend                        // top up a lease of the first key to Cost, and take back Returned
	OpSettle                      // settle reservations at their Cost, or extend them by Renew
	OpReport                      // run the query in Body
	OpCredit                      // refund the only check's Cost, up to the burst
	OpDrain                       // take up to the only check's Cost
	OpCollect                     // deliver the charges of degraded requests to the sender, their new holder
	OpInquire                     // report whether the receiver may still refund the only check's key
	OpLedger                      // sync the overrides and API keys in Body
	OpSchedule                    // deliver Body, a batch of scheduler messages
	OpBlock                       // block the only check's key for BlockFor
)

// HasBody reports whether o carries a Body instead of checks. Of these, only OpSchedule shares a Lane
// with checks.
func (o Op) HasBody() bool {
	return o == OpCoreMessage || o == OpReport || o == OpLedger || o == OpSchedule
}

// String returns o's name in traces and logs.
func (o Op) String() string {
	words := [...]string{
		OpTake: "take", OpRefund: "refund", OpReset: "reset", OpCoreMessage: "tell", OpCharge: "charge", OpInvalidateDenials: "forget",
		OpLend: "lend", OpSettle: "settle", OpReport: "report", OpCredit: "give", OpDrain: "drain", OpCollect: "collect",
		OpInquire: "inquire", OpLedger: "ledger", OpSchedule: "schedule", OpBlock: "block",
	}
	if int(o) < len(words) {
		return words[o]
	}
	return "unknown"
}

// A Check is one bucket.Request inside a Request, and its decision.
type Check struct {
	// Partition is that of Request.Key. The holder does not verify it.
	Partition ring.Partition

	// AllPartitions makes the only check of an OpCollect cover every partition. It has no Term.
	AllPartitions bool

	// Term is the last term known to the sender, or 0.
	Term Term

	Request bucket.Request

	// BlockFor is the duration of an OpBlock. An OpInvalidateDenials has it if the key is blocked, so
	// that the peer also ends its lease.
	BlockFor time.Duration

	// Renew and Outcome are those of an OpSettle's bucket.Settlement.
	Renew   time.Duration
	Outcome bucket.Outcome

	// Version, with Request.IsConditional, is this check's last entry in Response.Versions, or 0.
	Version uint64

	// Decision is the result. Its Node is empty on the wire, meaning the responder.
	Decision bucket.Decision

	// Settled is the result of an OpSettle, and otherwise zero.
	Settled bucket.Settled
}

// A Request is an operation for a peer, with room for the response. Its checks are decided atomically.
type Request struct {
	Op Op

	// Epoch identifies the sender's ring.
	Epoch uint64

	// Holder is the presumed holder; "" means the receiver.
	Holder ring.Member

	// Hop counts the nodes tried before this one.
	Hop uint8

	// Wait is the positive idle timeout, from Peer.Send or the peer's last sign of life. The
	// receiver sees the sender's maximum remaining wait.
	Wait time.Duration

	// MaxWait is the timeout for a slow but live peer, from Peer.Send. Values below Wait mean Wait.
	MaxWait time.Duration

	// Timeout is the overall timeout of a sent request, from Peer.Send. If it exceeds Wait and
	// MaxWait, their expiry calls Late instead of Done, so the sender still learns the outcome. A
	// request not sent by then is Done and Unsent.
	//
	// In a Lane that may block, Timeout also covers an unsent request to a live peer, which sees it in Wait.
	Timeout time.Duration

	// Hold, if not 0, identifies an OpTake's charge, which the same node's OpRefund can roll back for
	// a few seconds. Each node's Hold values strictly increase. An OpInquire covers the receiver's
	// takes up to Hold.
	Hold uint64

	// Ticket, for OpTake, is this peer's last Response.Ticket for these checks, or 0.
	Ticket uint64

	// Kept and Returned, for OpLend, are the leased tokens kept and returned.
	Kept, Returned int64

	// Serial, for OpLend, is higher than in the borrower's earlier renewals.
	Serial uint64

	// Borrower, for OpLend, names a borrower outside the cluster; "" means the sender.
	Borrower string

	// Lease, for OpLend, is the requested duration from the time of sending. 0 means 500ms.
	Lease time.Duration

	// IsConditional, for OpReset, OpBlock and OpSettle, makes the holder skip a check that could undo a
	// later one, given its Version: see Response.Versions. A holder of d8c31b6a executes it regardless.
	IsConditional bool

	// Checks has 1 to MaxChecks entries, or none if Op.HasBody. An OpRefund has the checks of its
	// OpTake.
	Checks []Check

	// Body has 1 to MaxBody opaque bytes if Op.HasBody, and is otherwise empty. The transport owns it
	// until the Request is done, and the receiver until Handler.Handle returns.
	Body []byte

	// Durable marks an OpCoreMessage that may wait for the peer's disk, or must stay ordered with those
	// that do. It is not transmitted.
	Durable bool

	// Response is valid once the Request is done without an error.
	Response Response

	// Err is valid once the Request is done. It is nil, or wraps one of the Transport's errors, such as ErrPeerLost.
	Err error

	// Unsent is true only if Err is set and the peer certainly did not receive the Request.
	Unsent bool

	done, late chan struct{}
}

// NewRequest returns an empty Request, which may be reused once done.
func NewRequest() *Request {
	return &Request{done: make(chan struct{}, 1), late: make(chan struct{}, 1)}
}

// Clear prepares req, which must be done, for another operation. It reuses the memory of req's Checks.
func Clear(req *Request, op Op) {
	if len(req.late) > 0 {
		<-req.late
	}
	*req = Request{Op: op, Checks: req.Checks[:0], done: req.done, late: req.late}
}

// Overdue returns the channel that gets a value when the Transport calls Late.
func (req *Request) Overdue() <-chan struct{} { return req.late }

// Late signals, without blocking, that Wait and MaxWait expired after req was sent: see Timeout.
func (req *Request) Late() {
	select {
	case req.late <- struct{}{}:
	default:
	}
}

// Finished returns the channel that gets one value each time req is done.
func (req *Request) Finished() <-chan struct{} { return req.done }

// Done completes req with its response or err. A Transport calls it exactly once, by the time all
// timeouts expire, and must not use req afterward.
func (req *Request) Done(err error) {
	req.Err = err
	req.done <- struct{}{} // never blocks: there is room for one
}

// MaxChecks is the largest number of checks in one Request.
const MaxChecks = 1000

// MaxBody is the largest size in bytes of the Body of a Request or a Response.
const MaxBody = 256 << 10

// A Response is a peer's result for a Request.
type Response struct {
	// Status must be Decided for the Checks to have decisions.
	Status ResponseStatus

	// Failure is set if the operation failed because its change is not durable. An OpTake is then
	// Decided and denied, and its sender must refund it. An OpCoreMessage gets Invalid. An OpSettle,
	// OpCharge or OpBlock gets NotHolder, so that it is repeated. A sync OpReset is Decided, because
	// repeating it would erase new spend.
	Failure ReplicaFailure

	// MayRefund, for OpInquire, reports whether the peer may still send a refund.
	MayRefund bool

	// Holder is the responder if Decided. With NotHolder it is the redirect target, or "" if unknown.
	Holder ring.Member

	// Term is the holder's term as the peer knows it.
	Term Term

	// Epoch is the epoch of the peer's ring.
	Epoch uint64

	// Leased and SetAside, for OpLend, are the tokens leased to the sender, and those set aside for its
	// next OpLend.
	Leased, SetAside int64

	// PendingCharges, for OpCollect, is how many charges the peer has yet to deliver.
	PendingCharges int64

	// Ticket, if not 0, makes an OpTake's denial provisional, because other checks may refund the
	// missing tokens. The sender must not cache it, and retries with this ticket.
	Ticket uint64

	// MayCacheDenial, for OpSettle and OpCredit, reports whether other nodes may have cached a denial
	// of a refunded key.
	MayCacheDenial bool

	// Lease, for OpLend, is how long after the request Leased may be spent. 0 means 500ms.
	Lease time.Duration

	// Versions is empty, or has an entry for each check of a conditional request. If that is not 0, the
	// check was skipped, and the sender repeats it with this Version if its caller still waits.
	Versions []uint64

	// Reason and Code are the error message and code if Status is Invalid.
	Reason string
	Code   ErrorCode

	// Body is the response to Request.Body, if any: at most MaxBody bytes, owned by the requester.
	Body []byte
}

// CurrentVersion returns the version with which to repeat check i, or 0 if it was not skipped.
func (r *Response) CurrentVersion(i int) uint64 {
	if len(r.Versions) == 0 {
		return 0
	}
	return r.Versions[i]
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

// A ResponseStatus is the kind of a Response.
type ResponseStatus uint8

// The statuses of a Response.
const (
	Decided   ResponseStatus = iota // executed; the checks have their Decision or Settled, if any
	NotHolder                       // the peer does not hold all of the partitions; nothing was taken
	Invalid                         // the request is invalid; nothing was taken
)

// String returns s's name in traces and logs.
func (s ResponseStatus) String() string {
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

// An ErrorCode lets the sender reconstruct the holder's error.
type ErrorCode uint8

// CodeOther is the code of all other errors.
const CodeOther ErrorCode = 1

// codedErrors lists errors in ErrorCode order. It is append-only, because the codes are on the wire.
func codedErrors() []error {
	return []error{
		bucket.ErrLimit, bucket.ErrKey, bucket.ErrCost, bucket.ErrID, bucket.ErrReserve, bucket.ErrConflict, bucket.ErrFull,
		bucket.ErrBansFull,
	}
}

// ErrorCodeOf returns err's code.
func ErrorCodeOf(err error) ErrorCode {
	for i, known := range codedErrors() {
		if errors.Is(err, known) && errors.Is(err, bucket.ErrBansFull) == errors.Is(known, bucket.ErrBansFull) { // it also wraps ErrFull
			return CodeOther + 1 + ErrorCode(i)
		}
	}
	return CodeOther
}

// An invalidError is a peer's rejection of a request.
type invalidError struct {
	cause error // decoded from ErrorCode, or nil
	text  string
}

func (e *invalidError) Error() string { return e.text }

func (e *invalidError) Is(target error) bool {
	return errors.Is(ErrInvalidRequest, target) || e.cause != nil && errors.Is(e.cause, target)
}

// ResponseError returns an error that wraps ErrInvalidRequest if req's response is Invalid, and otherwise nil.
func ResponseError(req *Request) error {
	if req.Response.Status != Invalid {
		return nil
	}
	e := &invalidError{text: req.Response.Reason}
	all := codedErrors()
	if f := req.Response.Code; f <= CodeOther || int(f-CodeOther) > len(all) {
		e.text = ErrInvalidRequest.Error() + ": " + req.Response.Reason
	} else if e.cause = all[f-CodeOther-1]; errors.Is(e.cause, bucket.ErrBansFull) {
		e.cause = errors.Join(e.cause, bucket.ErrFull)
	}
	return e
}

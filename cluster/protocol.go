package cluster

import "github.com/noriahq/noria/cluster/protocol"

// Aliases of package protocol, for programs that run a node or implement a Transport.
type (
	// A Transport carries Asks between nodes. A node uses Config.Transport.
	Transport = protocol.Transport

	// A Peer is a Transport's connection to one member.
	Peer = protocol.Peer

	// A Handler serves what a Transport receives. *Node implements it.
	Handler = protocol.Handler

	// An Ask is one request from a node to a peer, with room for its response.
	Ask = protocol.Ask

	// A Check is one request inside an Ask, and its decision.
	Check = protocol.Check

	// An Answer is the response of a peer to an Ask.
	Answer = protocol.Answer

	// An AnswerStatus is the kind of an Answer: Decided, NotHolder or Invalid.
	AnswerStatus = protocol.AnswerStatus

	// An Op is the operation of an Ask, such as OpTake.
	Op = protocol.Op

	// A Flaw is the error code of an invalid Ask.
	Flaw = protocol.Flaw

	// A Hello is a node's handshake message.
	Hello = protocol.Hello

	// A Term counts the holders that a partition has had. The higher term replaces the lower.
	Term = protocol.Term

	// A Refusal describes a rejected connection to or from a member.
	Refusal = protocol.Refusal

	// A Refuser identifies which of two nodes rejects the other.
	Refuser = protocol.Refuser

	// A RefusalReporter is a Transport that reports Refusals for Node.Status.
	RefusalReporter = protocol.RefusalReporter
)

// Errors with which a Transport finishes an Ask. Node's methods return them for requests without an
// OnLost rule.
var (
	ErrPeerLost     = protocol.ErrPeerLost     // the peer cannot be reached
	ErrPeerSilent   = protocol.ErrPeerSilent   // the peer did not respond in time
	ErrPeerBusy     = protocol.ErrPeerBusy     // the queue to the peer is full
	ErrPeerRefused  = protocol.ErrPeerRefused  // the peer rejects this node
	ErrAskInvalid   = protocol.ErrAskInvalid   // the peer finds the Ask invalid
	ErrPeerShutdown = protocol.ErrPeerShutdown // the transport has been closed
)

// Bounds of an Ask.
const (
	MaxChecks = protocol.MaxChecks // per Ask, CheckAll or Settle
	MaxBody   = protocol.MaxBody   // bytes in the Body of an Ask or Answer
)

// The operations of an Ask. Package protocol describes them.
const (
	OpTake   = protocol.OpTake
	OpRefund = protocol.OpRefund
	OpReset  = protocol.OpReset
	OpTell   = protocol.OpTell
	OpCharge = protocol.OpCharge
	OpForget = protocol.OpForget
	OpLend   = protocol.OpLend
	OpSettle = protocol.OpSettle
	OpReport = protocol.OpReport
	OpGive   = protocol.OpGive
	OpDrain  = protocol.OpDrain

	OpCollect = protocol.OpCollect
	OpInquire = protocol.OpInquire
	OpBlock   = protocol.OpBlock
)

// The statuses of an Answer.
const (
	Decided   = protocol.Decided   // the response has the decisions
	NotHolder = protocol.NotHolder // the peer does not hold all of the partitions; nothing was taken
	Invalid   = protocol.Invalid   // the Ask breaks a rule; nothing was taken
)

// FlawOther is the code of all other errors.
const FlawOther = protocol.FlawOther

// The refusers.
const (
	RefusedByUs     = protocol.RefusedByUs     // this node rejects the member
	RefusedByMember = protocol.RefusedByMember // the member rejects this node
	RefusedByBoth   = protocol.RefusedByBoth   // neither trusts the other
)

// NewAsk returns an empty Ask, which may be reused once done.
func NewAsk() *Ask { return protocol.NewAsk() }

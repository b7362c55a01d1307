// Package protocol has the messages between the nodes of a cluster, and the interfaces that a network transport implements.
//
// This package is part of Noria's engine. Applications do not need it.
//
// A node gets a Peer from its Transport, passes an Ask to it, and gets the Ask back with an Answer. On the other node, the
// Handler answers. Package cluster has the Handler, and transport/peer a Transport over gRPC.
//
// To add an operation: add an Op in ask.go, its fields in transport/peer's askwire.go and answerwire.go, and its handler in
// cluster/decide.go. Raise newestVersion if a node has to know whether another one supports the operation.
package protocol

import (
	"context"
	"errors"

	"github.com/noriahq/noria/ring"
)

// Errors with which a Transport finishes an Ask that the peer did not answer. The limit's OnLost rule then answers the request.
var (
	ErrPeerLost     = errors.New("peer unreachable")                     // the stream broke, or was refused (then with syscall.ECONNREFUSED)
	ErrPeerSilent   = errors.New("peer did not respond in time")         // Wait or Most has passed, or earlier asks have no answers yet
	ErrPeerBusy     = errors.New("queue to the peer is full")            // nothing was sent
	ErrPeerRefused  = errors.New("peer connection rejected")             // it has other ring parameters, another label or another protocol
	ErrAskInvalid   = errors.New("peer rejected the request as invalid") // Answer.Reason has the reason
	ErrPeerShutdown = errors.New("transport has been shut down")         // Close was called
)

// ErrPeerHungUp is an error of Greet: the connection was accepted and promptly closed without any data, as by a sidecar proxy
// whose process has exited.
var ErrPeerHungUp = errors.New("peer closed the connection without a response")

// A Transport carries Asks between nodes. transport/peer implements it over gRPC. Its methods are safe for concurrent use.
type Transport interface {
	// Listen opens the address on which peers reach this node and returns it with the port that was chosen. It is called once,
	// before Serve.
	Listen() (addr string, err error)

	// Serve passes the asks of peers to h until ctx ends or Close is called. It introduces the node as self. When it returns, no
	// call of h is under way.
	Serve(ctx context.Context, self Hello, h Handler) error

	// Peer returns the connection to the member id at addr. It does not block: the first Ask connects.
	Peer(id ring.Member, addr string) Peer

	// Greet returns the Hello of the node that listens at addr. It blocks until the answer, an error, or the end of ctx.
	Greet(ctx context.Context, addr string) (Hello, error)

	// Close closes the listener and all peers. Asks under way are Done with ErrPeerShutdown.
	Close() error
}

// A Peer carries Asks to one member.
type Peer interface {
	// Ask sends a and returns at once. a.Done is called exactly once, from any goroutine and possibly before Ask returns. The
	// peer owns a until then.
	Ask(a *Ask)

	// The node calls Back when it learns that the member is alive. The peer then connects at once instead of after its backoff.
	Back()

	// Close closes the connection. Asks under way are Done with ErrPeerLost.
	Close()
}

// A Handler answers the asks of other nodes. *cluster.Node implements it.
type Handler interface {
	// Hello returns nil if this node accepts a peer that introduces itself with h, and otherwise an error with the reason.
	Hello(h Hello) error

	// Answer fills in the Answers and Decisions of asks, which came from one peer in one message. Answer must not keep the asks
	// or their strings after it returns.
	//
	// It blocks only for asks whose Lane may block: for the disk, and up to the asks' Wait for an heir.
	Answer(from ring.Member, asks []Ask)
}

// A Refusal is a member with which this node cannot speak because one of the two refuses the other.
type Refusal struct {
	ID  ring.Member
	By  Refuser
	Why string // a line for people
}

// A Refuser records which of two nodes refuses the other.
type Refuser uint8

// The refusers.
const (
	RefusedByUs     Refuser = iota // the member's certificate is certainly wrong: it has expired, or names another node
	RefusedByMember                // the member does not accept this node's certificate or Hello
	RefusedByBoth                  // neither node trusts the other, and either may be at fault
)

// A RefusalReporter is a Transport that reports which members refuse this node, or are refused by it. transport/peer implements
// it. With a Transport that lacks this interface, a node becomes ready even if all members refuse it.
type RefusalReporter interface {
	Refusals() []Refusal
}

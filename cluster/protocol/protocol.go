// Package protocol defines peer messages and the transport interfaces. It is part of Noria's
// engine; applications do not need it.
//
// A node gets a Peer from its Transport and passes it a Request. The remote Handler fills
// in the Response. Package cluster implements Handler, and transport/peer a gRPC
// Transport.
//
// # Adding a field
//
// A new fact gets a new, named field, never a special value of an old one. Its zero value means
// the behavior without the field, and is not sent. Never reuse a field number.
//
//  1. Give it an unused number. A number below [FirstRequiredField] makes it ignorable: a node that
//     does not know it skips it. A higher one makes it required: such a node rejects that one request
//     or response with [ErrRequiredField]. Use that if skipping the field would give a wrong result.
//  2. Encode it. For a Request or Response, edit transport/peerpb/peer.proto, run "make generate", and
//     extend requestwire.go or responsewire.go in transport/peer. Ledger messages, scheduler messages
//     and gossip metadata use [AppendTagged]. Package core encodes the bodies of OpCoreMessage.
//     Tests named TestEvery...FieldIsEncoded fail until the field is encoded or listed as local.
//  3. For a required field, raise newestVersion, and send the field only to members that announce that
//     version in their gossip metadata. Put it in a response only if the request asked for it, because
//     rejecting a response does not undo the operation.
//
// The rejection is a safety net, not a way to negotiate. All fields of a Hello, and of the JSON body
// of an OpReport, are ignorable.
//
// # Adding an operation
//
// Add an Op in request.go, its encoding in transport/peer, and its handler in cluster/decide.go. Nodes
// without it reject it, so raise newestVersion as for a required field.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package protocol

import (
	"context"
	"errors"

	"github.com/noriahq/noria/ring"
)

// Errors for a Request that got no response. The limit's OnLost rule then applies.
var (
	// ErrPeerLost means that the stream broke, or was refused (then with syscall.ECONNREFUSED).
	ErrPeerLost       = errors.New("peer unreachable")
	ErrPeerSilent     = errors.New("peer did not respond in time")         // Wait or MaxWait expired, or earlier requests are outstanding
	ErrPeerBusy       = errors.New("queue to the peer is full")            // nothing was sent
	ErrPeerRefused    = errors.New("peer connection rejected")             // ring, label or protocol mismatch
	ErrInvalidRequest = errors.New("peer rejected the request as invalid") // Response.Reason has the reason
	ErrPeerShutdown   = errors.New("transport has been shut down")         // Close was called
)

// FirstRequiredField is the lowest number of a field that a receiver must not skip.
const FirstRequiredField = 1000

// ErrRequiredField means that a message has a required field that this release does not know.
// For a response, the error of the Request also wraps ErrInvalidRequest, although it may have been executed.
var ErrRequiredField = errors.New("unknown required field; upgrade the node that received it")

// ErrPeerHungUp is an error of Handshake: the connection was accepted and promptly closed without any
// data, as by a sidecar proxy whose process has exited.
var ErrPeerHungUp = errors.New("peer closed the connection without a response")

// A Transport carries Requests between nodes. transport/peer implements it over gRPC. Its methods are
// safe for concurrent use.
type Transport interface {
	// Listen opens the peer port and returns the bound address. It is called once, before Serve.
	Listen() (addr string, err error)

	// Serve passes requests to h until ctx ends or Close is called, and waits for h's calls. self
	// is the node's handshake.
	Serve(ctx context.Context, self Hello, h Handler) error

	// Peer returns the connection to the member id at addr. It does not block: the first Send connects.
	Peer(id ring.Member, addr string) Peer

	// Handshake returns the Hello of the node at addr. It blocks at most until ctx ends.
	Handshake(ctx context.Context, addr string) (Hello, error)

	// Close closes the listener and all peers. Pending Requests fail with ErrPeerShutdown.
	Close() error
}

// A Peer carries Requests to one member.
type Peer interface {
	// Send sends req without blocking, and owns it until it calls req.Done. It does so exactly once,
	// from any goroutine, possibly before Send returns.
	Send(req *Request)

	// ResetBackoff reports that the member is alive, so the peer skips its reconnect backoff.
	ResetBackoff()

	// Close closes the connection. Pending Requests fail with ErrPeerLost.
	Close()
}

// A Handler serves peer requests. *cluster.Node implements it.
type Handler interface {
	// Hello returns an error if this node rejects the handshake h.
	Hello(h Hello) error

	// Handle fills in the responses to one peer's batch. It must not retain reqs or their strings.
	// It blocks only in a Lane that may block: for the disk, and up to Wait for an heir.
	Handle(from ring.Member, reqs []Request)
}

// A DeferringHandler can set aside the requests that wait long for an heir or disk, so that they do
// not delay the others in their Lane. A node's Handler implements it, and a Transport may use it.
type DeferringHandler interface {
	Handler

	// HandleOrDefer is Handle, but waits only briefly for heirs. It executes all requests in order,
	// and returns those that have no response yet.
	//
	// If there are any, the caller then calls next until that returns none, from one goroutine at a
	// time. Each call blocks until more of them have their responses, and returns those. Once ctx
	// ends, the others fail as if their heirs were late. deferred is sorted by Index.
	HandleOrDefer(from ring.Member, reqs []Request) (deferred []DeferredRequest, next func(ctx context.Context) []DeferredRequest)
}

// A DeferredRequest gets its response later than the rest of its batch.
type DeferredRequest struct {
	Index   int      // in the batch
	Request *Request // a copy for the response; the request's strings are invalid
}

// A Refusal describes a rejected connection to or from a member.
type Refusal struct {
	ID     ring.Member
	By     Refuser
	Reason string // one human-readable line
}

// A Refuser identifies the rejecting side.
type Refuser uint8

// The refusers.
const (
	RefusedByUs     Refuser = iota // the member's certificate has expired, or names another node
	RefusedByMember                // the member does not accept this node's certificate or Hello
	RefusedByBoth                  // neither node trusts the other, and either may be at fault
)

// A RefusalReporter is a Transport that reports Refusals, as transport/peer does. Without it, a
// node becomes ready even if all members reject it.
type RefusalReporter interface {
	Refusals() []Refusal
}

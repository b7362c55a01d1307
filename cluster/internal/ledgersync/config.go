// Package ledgersync replicates and saves the ledger (overrides and API keys), and decides whether
// the local copy can be trusted.
//
// It owns that copy and its file, only reads the members and the core, and touches no bucket.
// Panics go to the context's crash.Handler.
package ledgersync

import (
	"log/slog"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Core gives a Syncer access to the node's core.
type Core interface {
	Inspect(func(*core.Core))
}

// Peers is what a Syncer uses of peers.Directory.
type Peers interface {
	View() *peers.View
	Followed() *peers.View
	NewRequest(protocol.Op) *protocol.Request
	ReleaseRequest(*protocol.Request)
}

// Config configures a Syncer. Now, IsGateway and Peers.View are also called within Core.Inspect.
type Config struct {
	Core        Core
	Peers       Peers
	Self        ring.Member
	Boot        uint64
	GatewayOnly bool          // the node never becomes a holder
	Dir         *snapshot.Dir // nil for a node that saves nothing
	Log         *slog.Logger

	QuorumAdvice string // how an operator restores a quorum

	ForgetAfter time.Duration // how long a missing node counts as a member
	QuorumWait  time.Duration // the wait for a quorum after a cluster restart
	LogEvery    time.Duration // how often a node logs that it lacks the ledger

	Now       func() bucket.Instant
	IsGateway func() bool
	Gossiped  func() gossip.View // may be ahead of Peers.View
	IsLeaving func() bool
	Problems  func() []string        // returns what keeps the node from being ready
	NextTick  func() <-chan struct{} // returns a channel that is closed within about a second
	OnAmend   func([]ledger.Record)  // gets this node's changes before they are pushed
}

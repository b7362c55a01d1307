// Package ledgersync replicates the ledger to all members, saves it, and decides whether the node's copy can be trusted.
//
// It owns that copy and its file. It only reads the members and the core, and touches no bucket. A panic in one of
// its goroutines goes to the crash.Handler of the caller's context.
package ledgersync

import (
	"log/slog"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/snapshot"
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
	NewAsk(protocol.Op) *protocol.Ask
	ReleaseAsk(*protocol.Ask)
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
	OthersWait  time.Duration // how long a node that restarts the fleet waits for a quorum
	LogEvery    time.Duration // how often a node logs that it lacks the ledger

	Now       func() bucket.Instant
	IsGateway func() bool
	Gossiped  func() gossip.View // may be ahead of Peers.View
	IsLeaving func() bool
	Problems  func() []string        // returns what keeps the node from being ready
	Pulse     func() <-chan struct{} // returns a channel that is closed within about a second
	OnAmend   func([]ledger.Record)  // gets this node's changes before they are pushed
}

// Package timing has the cluster protocol's interdependent durations. Its test checks their
// inequalities, and says what each protects.
package timing

import (
	"time"

	"github.com/noriahq/noria/bucket/store"
)

// Defaults, documented in the Config of the named packages.
const (
	Heartbeat        = 100 * time.Millisecond  // core: Heartbeat; the interval while membership changes
	GatewayHeartbeat = time.Second             // core: GatewayHeartbeat
	Fence            = 1250 * time.Millisecond // core and cluster; how long a node decides without hearing a quorum
	PeerWait         = 50 * time.Millisecond   // cluster; how long a check waits for a silent holder
	HolderWait       = 5 * time.Second         // cluster; a check's timeout without a holder
	ForgetAfter      = 10 * time.Minute        // cluster; how long a missing member counts, except some with saved state
	Settle           = 75 * time.Millisecond   // cluster and gossip; debounces membership changes
	ProbeInterval    = 350 * time.Millisecond  // gossip
	ProbeTimeout     = 140 * time.Millisecond  // gossip
	SuspicionMult    = 3                       // gossip
)

// Failure detection.
const (
	// HeartbeatsPerFence applies while membership is stable.
	HeartbeatsPerFence = 5

	// MinFence is the shortest fence with room for that many.
	MinFence = HeartbeatsPerFence * Heartbeat

	// MaxFence is how far a node extends the default fence if its heartbeats are slow.
	MaxFence = 10 * time.Second

	// MinDetection is the shortest measured time in which gossip declares a member dead.
	MinDetection = 1350 * time.Millisecond

	// MaxSilence is when an unreachable holder with a normal fence leaves the view, even if gossip still lists it.
	MaxSilence = 2500 * time.Millisecond

	// MessageWait is when an unresponsive core counts as silent. Later responses still count within
	// MaxFence, so a CPU-starved cluster keeps its quorum and resends nothing.
	MessageWait = 500 * time.Millisecond

	// SilentFor is when a silent member counts as unreachable.
	SilentFor = MessageWait / 2

	// ExitProbeWait is the timeout of a gossip probe that confirms an exit. Each failover after a
	// crash waits that long.
	ExitProbeWait = 100 * time.Millisecond

	// LinkDelay is the time from a failed request to the first probe. It covers a slow response or
	// a failover.
	LinkDelay = 300 * time.Millisecond

	// MaxLinkDelay bounds the silence after which a member that was already slow is probed.
	MaxLinkDelay = 2 * time.Second

	// MaxGracePeriod is how long heartbeats keep a member in the view after gossip drops it. Beyond
	// that, its gossip is broken, not slow.
	MaxGracePeriod = 30 * time.Second

	// CertainAfter is when an outage counts as confirmed. A briefly CPU-starved cluster recovers sooner.
	CertainAfter = time.Second
)

// Replication and failover.
const (
	// Tick is the core's interval while it has work, and so bounds the replication delay.
	Tick = 20 * time.Millisecond

	// MoveWait is how long a check waits for a partition that moves, or for a slow holder, before OnLost may admit it.
	// OnLost is a limit's rule for an unreachable holder.
	MoveWait = 500 * time.Millisecond

	// HeirWait is how long after a holder's connection closes a check waits for failover, before
	// OnLost may admit it.
	HeirWait = ExitProbeWait + 200*time.Millisecond

	// Backoff bounds for resending a sync change, one whose request waits for replication. Late
	// replicas and settlements also check for a new receiver every MaxReplicaPause.
	MinReplicaPause = 5 * time.Millisecond
	MaxReplicaPause = 40 * time.Millisecond

	// DeferAfter is how long a batch of forwarded requests waits for its heirs as a whole. The holder
	// then responds to those that it can, and serves the next batch.
	DeferAfter = 15 * time.Millisecond

	// ChargeTick is how often nodes report what they admitted without the holder, under
	// bucket.Share. After a stall, a holder expects such charges for UnreconciledFor.
	ChargeTick      = 50 * time.Millisecond
	UnreconciledFor = 400 * time.Millisecond

	// MinLostRetry is the RetryAfter of a request whose holder timed out, and the minimum during an
	// outage. The maximum is share.MaxRetry.
	MinLostRetry = time.Second

	// RepairEvery is how often a node retries a snapshot while its journal has a gap from a failed
	// write.
	RepairEvery = time.Second
)

// Leases, cached denials and holds (refundable charges).
const (
	// Lease is how long a lease may be spent: see core.LeaseFor.
	Lease = 500 * time.Millisecond

	// MaxDenialTTL bounds how long a node caches a denial, because a reported level may be at most
	// a second stale.
	MaxDenialTTL = time.Second

	// MaxDenial is the longest that a holder assumes any node caches one.
	MaxDenial = 10 * time.Second

	// MaxAttempt bounds how long an unfinished check keeps its tokens, leaving time for refunds.
	// store.HoldFor is how long a charge stays refundable.
	MaxAttempt = store.HoldFor / 2

	// RefundFor is how long a refund may take while there is a quorum. Stores ignore later ones.
	RefundFor = store.HoldFor

	// MaxHoldPause is the longest that the expiry of holds and refunds pauses without a quorum: see
	// holds.Clock.
	MaxHoldPause = 5 * time.Minute

	// RetakeFor is how long a take with an unknown outcome may be retried. Its refund needs the
	// rest of RefundFor.
	RetakeFor = RefundFor * 3 / 4

	// ReviewAfter is when a confirmed refund is resent, once, if a member has since been silent or
	// the holder has changed. A new holder may have started from stale state.
	ReviewAfter = store.HoldFor * 3 / 4
)

// Overload.
const (
	// SyncLatency is the latency of sync checks above which a node lowers their concurrency.
	SyncLatency = 300 * time.Millisecond

	// MaxBurst is how long sync checks may queue without a break before new ones are shed.
	MaxBurst = 3 * time.Second
)

// Package timing has the durations of the cluster protocol that depend on each other. Its test checks their inequalities, and
// says what breaks without each. A duration that concerns only one part stays with that part.
package timing

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

// Defaults of settings. The comments name the Config fields that describe them.
const (
	Heartbeat        = 100 * time.Millisecond  // core: Beat
	GatewayHeartbeat = time.Second             // core: Call
	Fence            = 1250 * time.Millisecond // core and cluster
	PeerWait         = 50 * time.Millisecond   // cluster
	HolderWait       = 5 * time.Second         // cluster
	ForgetAfter      = 10 * time.Minute        // cluster; how long a missing member counts, unless it is protected
	Settle           = 75 * time.Millisecond   // cluster and gossip
	ProbeInterval    = 350 * time.Millisecond  // gossip
	ProbeTimeout     = 140 * time.Millisecond  // gossip
	SuspicionMult    = 3                       // gossip
)

// Failure detection.
const (
	// HeartbeatsPerFence is the number of heartbeats within one fence while the members do not change.
	HeartbeatsPerFence = 5

	// MinFence is the shortest fence with room for that many.
	MinFence = HeartbeatsPerFence * Heartbeat

	// MinDetection and MaxDetection bound the measured time in which gossip declares one of up to 10 members dead.
	MinDetection = 1350 * time.Millisecond
	MaxDetection = 3100 * time.Millisecond

	// MessageWait is how long the core of another node may take to answer before it counts as silent. A later answer still counts
	// within Config.Fence. So a fleet that is short of processor time keeps its majority, and repeats no messages.
	MessageWait = 500 * time.Millisecond

	// SilentFor is how long a member has to be silent before an outage counts it as unreachable.
	SilentFor = MessageWait / 2

	// ExitProbeWait is the timeout of a gossip probe that confirms an exit. Each failover after a crash waits that long.
	ExitProbeWait = 100 * time.Millisecond

	// LinkDelay is the time from a failed ask to the first probe. A slow member answers within it, and a failover ends within it.
	LinkDelay = 300 * time.Millisecond

	// MaxLinkDelay bounds the silence after which a member that was already slow is probed.
	MaxLinkDelay = 2 * time.Second

	// MaxReprieve is how long a member that is still heard stays in the view after gossip has dropped it. After that its gossip is
	// broken, and not just slow.
	MaxReprieve = 30 * time.Second

	// CertainAfter is how long an outage lasts before a node is certain of it. A fleet that is starved of processors for a
	// moment gets its majority back within that time.
	CertainAfter = time.Second
)

// Replication and failover.
const (
	// Tick is how often the core ticks while it has work. A change waits at most that long before it is sent to the heir.
	Tick = 20 * time.Millisecond

	// MoveWait is how long a check waits for a partition that moves, or for a slow holder, before OnLost may admit it.
	MoveWait = 500 * time.Millisecond

	// HeirWait is how long a check waits for the heir of a holder that has closed its connection, before OnLost may admit it. It
	// counts from the moment at which this node learns of that. The heir confirms the exit, and then takes over.
	HeirWait = ExitProbeWait + 200*time.Millisecond

	// The pause before an unconfirmed sync change is sent again grows from MinReplicaPause to MaxReplicaPause. The latter is also how
	// often a late replica or settlement checks whether its receiver has been replaced.
	MinReplicaPause = 5 * time.Millisecond
	MaxReplicaPause = 40 * time.Millisecond

	// ChargeTick is how often a node delivers the charges of its shares. After a pause, a holder expects them for DoubtFor.
	ChargeTick = 50 * time.Millisecond
	DoubtFor   = 400 * time.Millisecond

	// MinLostRetry is the RetryAfter of an undecided request, and the shortest one of a denial that lasts until a holder answers
	// again. The longest is share.MaxRetry.
	MinLostRetry = time.Second

	// RepairEvery is how often a node tries to save while its journal has a gap.
	RepairEvery = time.Second

	// JournalRetry is the RetryAfter that encodes a failed journal between nodes. Other releases know the value, so it must not change.
	JournalRetry = 2 * time.Second
)

// Leases, cached denials and holds.
const (
	// Lease is how long a lease may be spent: see core.LeaseFor.
	Lease = 500 * time.Millisecond

	// MaxRepeat is the longest time for which a node repeats a denial before it asks the holder again. Refill and requests at
	// other nodes change the level meanwhile, and an answer has to have been true within the last second.
	MaxRepeat = time.Second

	// MaxDenial is the longest time for which a holder expects any node to repeat a denial.
	MaxDenial = 10 * time.Second

	// MaxAttempt is how long an attempt keeps the tokens that it has taken. That leaves time for their refunds.
	MaxAttempt = bucket.HoldFor / 2

	// RefundFor is how long a refund is retried if no holder confirms it. It equals bucket.HoldFor, because after that
	// time a store does not give the tokens back.
	RefundFor = bucket.HoldFor

	// RetakeFor is how long after a take with an unknown result a check may take again. The refund of the
	// first take needs the rest of RefundFor.
	RetakeFor = RefundFor * 3 / 4

	// ReviewAfter is when a confirmed refund is reviewed, once. A review sends the refund again if a member has been silent since
	// the confirmation, or if the partition has another holder. The new holder may have started with an older replica, or with
	// the buckets of a member that was away.
	ReviewAfter = bucket.HoldFor * 3 / 4
)

// Overload.
const (
	// SyncLatency is the latency of sync checks above which a node lowers their concurrency.
	SyncLatency = 300 * time.Millisecond

	// MaxBurst is how long sync checks may queue without a break before new ones are shed.
	MaxBurst = 3 * time.Second
)

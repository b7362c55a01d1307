package core

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// Config configures a Core. Self, Boot, Store, Replicas and Partitions are required.
type Config struct {
	// Self and Boot identify this node and its incarnation, or process lifetime. Boot increases
	// with each restart.
	Self ring.Member
	Boot uint64

	// Gateway marks a node without partitions or replicas. It only tracks the holders, and how many
	// nodes may serve degraded responses.
	Gateway bool

	// Store has the partitions that this node holds. All start frozen: they reject requests.
	Store *store.Store

	// Replicas has the replicas of other nodes' partitions. All stay frozen.
	Replicas *store.Store

	// Saved, if not nil, receives an earlier incarnation's state from Load. It stays frozen, and is
	// released once fully merged.
	Saved *store.Store

	// Journal, if not nil, receives the records that Load replays: see journal.go. It must not
	// block, call the Core or retain the message. It requires Saved, Epoch and NewSaved.
	Journal func(*Message)

	// NewSaved returns an empty store like Saved, for copies that their holder may lack. By default
	// it has the bounds of Replicas.
	NewSaved func() *store.Store

	// SaveVoters, if not nil, receives the voter set and this node's vote, replacing earlier
	// records. It must not block or call the Core. Call VotersSaved once the record is durable, and
	// pass the last one to the next incarnation as Voters. A journaling node without a valid record
	// needs admission.
	SaveVoters func(record []byte, seq uint64)
	Voters     []byte

	// Epoch is the wall time of Instant 0, required for saving state. A partition that starts
	// without a complete replica derives its term from the wall time, which identifies older saved
	// state as outdated.
	Epoch time.Time

	// Partitions is the partition count of the stores and the ring, 1 to 65536.
	Partitions int

	// Tick is the tick interval while there is work, and bounds the delay before a change is
	// replicated. Default: 20ms.
	Tick time.Duration

	// AwaitCharges delays serving after a failover, until the caller has collected what other nodes
	// admitted while degraded: see Takeovers.
	AwaitCharges bool

	// Encodes lets the Core reuse a message's memory after Done, because the caller sends only its encoding.
	Encodes bool

	// DefersExport declares that messages from Outbox, Journal and SaveMessages are read only
	// through Append. Full copies then leave Parcel.Reserved empty, and Append exports the
	// reservations as of the message's creation, without a lock.
	DefersExport bool

	// StallAfter is how late a Tick may be before the process counts as stalled; 0 means no limit.
	// Others may have served in its place, so a stalled node stops serving until the next Tick: see
	// UnreconciledSince.
	StallAfter time.Duration

	// Wake requests an early Tick: see NextTick. It must not block or call the Core. If nil, NextTick
	// always returns Tick.
	Wake func()

	// Heartbeat is the heartbeat interval during membership changes. Default: 100ms. Otherwise the
	// interval is Fence/5.
	Heartbeat time.Duration

	// GatewayHeartbeat is the interval of gateway heartbeats and of missing-gateway reports.
	// Default: 1s.
	GatewayHeartbeat time.Duration

	// Fence is how long a node keeps serving without reaching a quorum. If it differs between nodes,
	// it must be shorter than failure detection. By default it is 1250ms, and follows slow heartbeats
	// up to 10s.
	Fence time.Duration

	// Retry is the initial backoff for claims and unacknowledged messages. Default: 50ms.
	Retry time.Duration

	// MayBootstrap lets this node bootstrap without the delay of BootstrapWait. Others wait so that
	// two nodes that have met only each other do not start a second cluster.
	MayBootstrap bool

	// BootstrapWait is how long a view must last before this node bootstraps never-held partitions.
	// Default: 2s.
	BootstrapWait time.Duration

	// MoveRate limits full replicas and handoffs, in bytes per second. Default: 4 MiB. Unserved
	// partitions are exempt. A draining node instead hands off at most 16,384 partitions per
	// second.
	MoveRate int

	// ForgetAfter is how long a dead member counts toward the quorum. Default: 10m, or forever for a
	// journaling voter once the cluster has had three voters.
	ForgetAfter time.Duration
}

// maxFence returns the longest extension of the fence. An explicit Fence has none.
func (c Config) maxFence() time.Duration { return cmp.Or(c.Fence, timing.MaxFence) }

func (c Config) newSaved() *store.Store {
	if c.NewSaved != nil {
		return c.NewSaved()
	}
	keys, reservations := c.Replicas.Capacity()
	s, _ := store.New(store.Config{Partitions: c.Partitions, MaxKeys: keys, MaxReservations: reservations, Epoch: c.Epoch})
	return s // Replicas has the same settings, so they are valid
}

func (c Config) withDefaults() Config {
	c.Tick = cmp.Or(c.Tick, timing.Tick)
	c.Heartbeat = cmp.Or(c.Heartbeat, timing.Heartbeat)
	c.GatewayHeartbeat = cmp.Or(c.GatewayHeartbeat, timing.GatewayHeartbeat)
	c.Fence = cmp.Or(c.Fence, timing.Fence)
	c.Retry = cmp.Or(c.Retry, 50*time.Millisecond)
	c.BootstrapWait = cmp.Or(c.BootstrapWait, 2*time.Second)
	c.MoveRate = cmp.Or(c.MoveRate, 4<<20)
	c.ForgetAfter = cmp.Or(c.ForgetAfter, timing.ForgetAfter)
	return c
}

func (c Config) validate() error {
	switch {
	case c.Self == "":
		return errors.New("core: Self is empty")
	case c.Store == nil || c.Replicas == nil:
		return errors.New("core: Store or Replicas is nil")
	case c.Partitions < 1 || c.Partitions > 1<<16:
		return fmt.Errorf("core: Partitions is %d, want 1 to 65536", c.Partitions)
	case c.Tick < 0 || c.Heartbeat < 0 || c.GatewayHeartbeat < 0 || c.Fence < 0 || c.Retry < 0 || c.BootstrapWait < 0 || c.ForgetAfter < 0:
		return errors.New("core: a duration is negative")
	case c.Journal != nil && (c.Saved == nil || c.NewSaved == nil || c.Epoch.IsZero()):
		return errors.New("core: Journal needs Saved, NewSaved and Epoch")
	case c.MoveRate < 0:
		return fmt.Errorf("core: MoveRate is %d, want at least 0", c.MoveRate)
	}
	return nil
}

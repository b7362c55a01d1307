package core

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// Config configures a Core. All fields but the durations, Gateway, Saved, Journal, NewSaved, SaveVoters, Voters, Epoch, Encodes, DefersExport, Wake, Founder and Pace are required.
type Config struct {
	// Self and Boot identify this node and its run. A newer run has a larger Boot.
	Self ring.Member
	Boot uint64

	// Gateway is true for a node that holds no partitions and keeps no replicas. Its Core only finds out which members hold the
	// partitions, and how many nodes may answer while a holder is missing.
	Gateway bool

	// Store decides on the partitions that this node holds. All its partitions are frozen at first.
	Store *bucket.Store

	// Replicas keeps the replicas of partitions that other nodes hold. All its partitions stay frozen.
	Replicas *bucket.Store

	// Saved is the store into which Load puts the saved state of an earlier run; nil if there is none. All its
	// partitions stay frozen. The Core releases it once everything in it is merged.
	Saved *bucket.Store

	// Journal, where not nil, gets the records from which Load restores this node: see record.go. It must not block, call the Core,
	// or keep the message. It needs Saved, Epoch, and NewSaved, which returns another empty store like Saved.
	Journal  func(*Message)
	NewSaved func() *bucket.Store

	// SaveVoters, where not nil, gets a record of the voter set and of this node's vote, which replaces all earlier ones. It must not
	// block or call the Core. The owner calls VotersSaved once the record is on the disk, and passes the last one to the next run as
	// Voters. A node with a Journal and without a valid record needs admission.
	SaveVoters func(record []byte, seq uint64)
	Voters     []byte

	// Epoch is the wall time of Instant 0. All nodes that save their state need it. A partition that starts without a complete
	// replica gets a term that depends on the wall time. From that term, nodes can tell that older saved state is outdated.
	Epoch time.Time

	// Partitions is the number of partitions of the stores and of the ring, 1 to 65536.
	Partitions int

	// Tick is the interval at which the owner calls Tick while there is work. Default: 20ms. A change waits at most that long before it is
	// sent to the heir.
	Tick time.Duration

	// AwaitCharges makes this node take over partitions without deciding on them at once: see Takeovers.
	AwaitCharges bool

	// Encodes means that nothing uses a message of Outbox after Done was called for it, because the owner sends only its
	// encoding. The Core then reuses the memory of messages.
	Encodes bool

	// DefersExport means that the owner reads the messages of Outbox, Journal and SaveMessages only through Append. Whole partitions
	// then leave Parcel.Reserved empty. Append exports their reservations as they were when the message was made, and needs no lock.
	DefersExport bool

	// Pause is how late a Tick may be; 0 means no limit. If a Tick is later, the process probably stood still, and other nodes
	// may have answered in its place. So this node stops deciding until the next Tick, and then its partitions are in doubt: see
	// DoubtsSince.
	Pause time.Duration

	// Wake is called by a Core that rests, when its owner has to call Tick soon: see Rest. It must not block, nor call the Core.
	// Default: Rest always returns Tick.
	Wake func()

	// Beat is the interval at which this node sends each member a beat, which asks whether the member hears it, while the
	// members change. Default: 100ms. At other times the interval is a fifth of Fence.
	Beat time.Duration

	// Call is the interval at which a gateway sends beats to each holder. It is also the interval at which members tell each
	// other about missing gateways. Default: 1s.
	Call time.Duration

	// Fence is how long a node keeps deciding without being heard by a majority of the members. Default: 1250ms. Unless
	// all nodes have the same, it must be shorter than the time in which the membership detects a dead node.
	Fence time.Duration

	// Retry is how long a node waits before it claims a partition again, or repeats a message without an answer. The wait grows
	// while members are slow or silent. Default: 50ms.
	Retry time.Duration

	// Founder lets this node skip the wait of Config.Found before it starts partitions that have never had a holder. The other
	// nodes wait, because two nodes that have only met each other might otherwise start a second cluster.
	Founder bool

	// Found is how long a view must last before this node starts partitions that have never had a holder. Default: 2s.
	Found time.Duration

	// Pace limits, in bytes a second, how fast this node sends whole replicas and hands partitions to new members.
	// Default: 4 MiB. It does not apply to partitions on which no node decides. It also does not apply to a node that leaves,
	// which hands over at most 16,384 partitions a second.
	Pace int

	// Forget is how long a dead member counts for the quorum. Default: 10m, but forever for a voter with a Journal once
	// the cluster has had three voters.
	Forget time.Duration
}

func (c Config) withDefaults() Config {
	c.Tick = cmp.Or(c.Tick, timing.Tick)
	c.Beat = cmp.Or(c.Beat, timing.Heartbeat)
	c.Call = cmp.Or(c.Call, timing.GatewayHeartbeat)
	c.Fence = cmp.Or(c.Fence, timing.Fence)
	c.Retry = cmp.Or(c.Retry, 50*time.Millisecond)
	c.Found = cmp.Or(c.Found, 2*time.Second)
	c.Pace = cmp.Or(c.Pace, 4<<20)
	c.Forget = cmp.Or(c.Forget, timing.ForgetAfter)
	return c
}

// check returns an error that names the first wrong field of c.
func (c Config) check() error {
	switch {
	case c.Self == "":
		return errors.New("core: Self is empty")
	case c.Store == nil || c.Replicas == nil:
		return errors.New("core: Store or Replicas is nil")
	case c.Partitions < 1 || c.Partitions > 1<<16:
		return fmt.Errorf("core: Partitions is %d, want 1 to 65536", c.Partitions)
	case c.Tick < 0 || c.Beat < 0 || c.Call < 0 || c.Fence < 0 || c.Retry < 0 || c.Found < 0 || c.Forget < 0:
		return errors.New("core: a duration is negative")
	case c.Journal != nil && (c.Saved == nil || c.NewSaved == nil || c.Epoch.IsZero()):
		return errors.New("core: Journal needs Saved, NewSaved and Epoch")
	case c.Pace < 0:
		return fmt.Errorf("core: Pace is %d, want at least 0", c.Pace)
	}
	return nil
}

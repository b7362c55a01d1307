package cluster

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Config is the configuration of a Node. Name and Transport are required.
type Config struct {
	// Name is the node's ID: 1 to 128 bytes, unique among live nodes, and stable across restarts.
	Name string

	// Transport carries checks between nodes. transport/peer implements it over gRPC.
	Transport protocol.Transport

	// Role determines whether the node holds keys or only forwards checks. Default: RoleHolder
	// (RoleAuto in noria.Start). Fewer holders make a large cluster cheaper: see Role.
	Role Role

	// Holders is the holder count that RoleAuto nodes maintain; use the same value everywhere.
	// Default: 0, meaning the square root of the node count, but at least seven, or all nodes if
	// there are fewer. More are then promoted if key capacity runs low, or if one zone or failure
	// domain has half of them.
	Holders int

	// FailureDomain groups nodes that fail together, such as those on one host. Holders are spread
	// across domains, and their heirs are in another if possible. Default: none; the node fails
	// independently.
	FailureDomain string

	// Zone is the availability zone. Holders are spread across zones. If they span several, heirs
	// are in another zone; otherwise FailureDomain applies. Default: unknown.
	Zone string

	// Version is the optional program version shown in reports.
	Version string

	// Program names the host program. A mismatch between members is logged, because they may share
	// buckets by accident. Default: "noria" under the default Label, otherwise empty, which matches
	// any. noria.Start uses the main package's import path, without major versions.
	Program string

	// Embedded makes errors, logs and Status recommend the Go API of package transport/noria
	// instead of the noria binary's flags and commands. noria.Start sets it.
	Embedded bool

	// Label names the cluster, up to 64 bytes. Nodes with another label are rejected. Default:
	// "noria".
	Label string

	// Gossip is the UDP and TCP host:port for membership. Default: "127.0.0.1:7946"; port 0 picks a free one.
	Gossip string

	// GossipAdvertise is the host:port at which others reach Gossip, if it differs (NAT).
	GossipAdvertise string

	// SharedPort, if not 0, is a seed's gossip port that overlapping processes on this machine take
	// turns at. If Gossip has another port, the node also accepts joins at this one once it is free,
	// unless its last owner has no SharedPort. noria.Start sets it.
	SharedPort uint16

	// GossipKeyring encrypts gossip, and excludes nodes without a key. Keys may rotate at runtime.
	// Default: none, so anyone who reaches the port can join and listen.
	GossipKeyring *gossip.Keyring

	// GossipTransport, if set, replaces real sockets in tests.
	GossipTransport memberlist.NodeAwareTransport

	// Seeds are gossip addresses to join, possibly including the node's own. Run retries until one
	// responds, and the node is not ready before then unless Alone is set. Default: none, which
	// bootstraps a new cluster.
	Seeds []string

	// FindSeeds optionally discovers more gossip addresses (IP:port), such as those of a DNS
	// name. It is called on each join attempt, then every 10 s. Each result replaces the
	// last, unless it is an error without addresses. A node that finds only itself for 3 s bootstraps
	// a new cluster.
	//
	// For a while after a holder joins or disappears, it is also called every second, possibly
	// concurrently. A once-listed, missing member counts as exited if probes fail and results have
	// listed this node without it for 3 s.
	FindSeeds func(ctx context.Context) ([]string, error)

	// SkipRefusing ignores FindSeeds addresses that refuse connections, for lists that include
	// other programs, as during a migration. The node still waits for Seeds, for addresses that
	// time out, and to find itself. Do not combine it with StateDir: the node could serve before the
	// other saved buckets are loaded. By default a node waits until one address responds.
	SkipRefusing bool

	// Alone makes a node ready even if no seed responds. Halves of a cluster that start separately
	// each admit the full limits until they merge. The node waits up to 10s for a seed that accepts
	// connections without responding.
	Alone bool

	// AloneAfter, if positive, is how long a node waits for FindSeeds addresses. After a last
	// attempt of up to 3 s, it serves alone and keeps looking. On a merge, each key's higher usage
	// wins. Nodes with another Label are ignored. It has no effect with StateDir, or once the node has
	// met a peer or had its gossip key rejected. Default: 0, never. In noria.Start the default is
	// 7s, and negative means never. An address that accepts connections without responding delays
	// it by up to a minute.
	AloneAfter time.Duration

	// MembersFile, if set, is the path at which the member list persists. If it has no responsive
	// seed, a restarted node joins these members instead of bootstrapping a new cluster. Without it,
	// the node relies on the others, which probe its last address for 10 minutes.
	MembersFile string

	// Ring must be the same on all nodes. For defaults, see ring.Params.
	Ring ring.Params

	// MaxKeys bounds this node's buckets, each about 57 bytes plus its key. Default: 10,000,000.
	// Replicas usually add as many again, and at most twice MaxKeys.
	MaxKeys int

	// KeepQuotas makes MaxKeys reject new quotas rather than drop any with spend. Restored and
	// transferred ones may then exceed it. Set it if MaxKeys is only an estimate of what fits.
	KeepQuotas bool

	// LimitKeys bounds this node's buckets per limit, as store.Config defines it; further
	// keys share one bucket. That caps what a client gains by inventing keys. It must cover all
	// legitimate keys. Default: 0, meaning MaxKeys.
	LimitKeys int

	// MaxReservations bounds the outstanding reservations on this node's keys; more fail with
	// bucket.ErrFull. Default: 100,000, about 300 bytes each.
	MaxReservations int

	// PeerWait, plus three measured round trips, is how long a check waits for a silent holder
	// before OnLost may admit it. Default: 50ms. Lower values cause more degraded decisions. A slow
	// holder or a moving partition gets half a second.
	PeerWait time.Duration

	// HolderWait is how long a check that OnLost does not admit waits for a holder before it is
	// rejected as undecided, although it may be within its limit. Default: 5s, enough for a host
	// failover. It is at least PeerWait. A context deadline can shorten it.
	HolderWait time.Duration

	// Fence is how long a node keeps deciding without hearing from a quorum; use the same value
	// everywhere. By default it is 1250ms, and grows up to 10s while heartbeats are slow. An explicit
	// value stays fixed. Lower values stop an isolated node sooner, but also a briefly stalled one.
	// New warns below 500ms, and above gossip's detection time of 1.35s: failover then waits for the
	// fence, and a node with a shorter one may replace an active holder.
	Fence time.Duration

	// ForgetAfter is how long a node that disappeared without leaving still counts toward the
	// quorum, and toward the nodes that split a lost holder's limits. Default: 10m, but forever for
	// a voter with StateDir once the cluster has had three voters. Lower values let survivors resume
	// sooner, but in a longer network partition both sides decide.
	ForgetAfter time.Duration

	// MoveRate limits full replication and handoffs to joining nodes, in bytes per second. Default:
	// 4 MiB, about 36,000 buckets at 100 bytes plus key; minimum 1 MiB. Lower values leave more CPU
	// for checks. A leaving node is limited only to 16,384 partitions per second.
	MoveRate int

	// Settle is how long membership must be stable before the ring follows it. Default: 75ms. Lower
	// values move partitions more often while several nodes start.
	Settle time.Duration

	// StateDir, if set, persists buckets and the ledger (overrides and API keys), so that quotas
	// survive a full-cluster restart. Every change is journaled, and a Sync request waits for the
	// journals of holder and heir. If the files name other holders, the node needs a quorum of
	// them. Spend that is lost anyway is unknown until recovered: see BeginAnew.
	//
	// Saved buckets refill by the wall clock: not at all if it was set back, and for the skipped
	// time too if it was set ahead.
	//
	// New creates and locks the directory, and Close releases it. Gateways must not set it.
	//
	// Saves copy one partition at a time, and do not block checks. Continuously saving a million
	// keys raises p99.9 latency from 17 to 34 µs (BenchmarkCheckDuringSave, 2 cores).
	StateDir string

	// State, if set, replaces StateDir in tests, which open and close it themselves.
	State *snapshot.Dir

	// StateEvery is the interval between snapshots, which truncate the journal. Default: 10s;
	// minimum 100ms. Each non-full bucket or replica takes about 60 bytes. While the journal is 2
	// MiB smaller than the last snapshot, only every 30th is written.
	StateEvery time.Duration

	// StateSyncAlways makes Sync requests wait for fsync. By default fsync runs every second:
	// process crashes lose nothing, and a cluster-wide power failure loses up to a second.
	StateSyncAlways bool

	// Trace, if set, is called with a request's context before each peer message for it. It may
	// return a callback for the response status or error. Both are called concurrently and must not
	// block. nil costs nothing.
	Trace func(ctx context.Context, h Hop) func(s protocol.ResponseStatus, err error)

	// RejectedReload, if set, returns one short line on why a configuration reload failed, or "",
	// for Status.Warnings and reports. It is called concurrently and must not block.
	RejectedReload func() string

	// Logger receives the node's log. Default: nothing is logged.
	Logger *slog.Logger

	ringFingerprint uint32 // lets tests announce another ring library; 0 means ring.Fingerprint
}

func (c Config) withDefaults() Config {
	c.Label = cmp.Or(c.Label, "noria")
	if c.Label == "noria" {
		c.Program = cmp.Or(c.Program, "noria")
	}
	hasState := c.StateDir != "" || c.State != nil
	if hasState || c.FindSeeds == nil {
		c.AloneAfter = 0
	}
	if c.Role == "" || c.Role == RoleAuto && hasState { // the files must be read
		c.Role = RoleHolder
	}
	c.Gossip = cmp.Or(c.Gossip, "127.0.0.1:7946")
	c.PeerWait = cmp.Or(c.PeerWait, timing.PeerWait)
	c.HolderWait = cmp.Or(c.HolderWait, timing.HolderWait)
	if c.HolderWait > 0 {
		c.HolderWait = max(c.HolderWait, c.PeerWait)
	}
	c.Settle = cmp.Or(c.Settle, timing.Settle)
	c.StateEvery = cmp.Or(c.StateEvery, 10*time.Second)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// check returns errors that wrap ErrConfig. Other packages validate the remaining fields.
func (c Config) check() error {
	switch {
	case c.Name == "":
		return fmt.Errorf("%w: Name is empty, expected 1 to 128 bytes", ErrConfig)
	case c.Transport == nil:
		return fmt.Errorf("%w: Transport is nil; create one with peer.New", ErrConfig)
	case c.PeerWait < 0:
		return fmt.Errorf("%w: PeerWait is %v, expected more than 0", ErrConfig, c.PeerWait)
	case c.HolderWait < 0:
		return fmt.Errorf("%w: HolderWait is %v, expected more than 0", ErrConfig, c.HolderWait)
	case c.Fence < 0:
		return fmt.Errorf("%w: Fence is %v, expected more than 0", ErrConfig, c.Fence)
	case c.MoveRate != 0 && c.MoveRate < 1<<20:
		return fmt.Errorf("%w: MoveRate is %d bytes per second, expected at least 1 MiB (1048576)", ErrConfig, c.MoveRate)
	case c.ForgetAfter < 0:
		return fmt.Errorf("%w: ForgetAfter is %v, expected more than 0", ErrConfig, c.ForgetAfter)
	case c.Settle < 0:
		return fmt.Errorf("%w: Settle is %v, expected more than 0", ErrConfig, c.Settle)
	case c.StateEvery < 100*time.Millisecond:
		return fmt.Errorf("%w: StateEvery is %v, expected 100ms or more", ErrConfig, c.StateEvery)
	case c.MaxReservations < 0:
		return fmt.Errorf("%w: MaxReservations is %d, expected 1 or more", ErrConfig, c.MaxReservations)
	case c.LimitKeys < 0:
		return fmt.Errorf("%w: LimitKeys is %d, expected 1 or more, or 0 for unlimited", ErrConfig, c.LimitKeys)
	case c.Holders < 0:
		return fmt.Errorf("%w: Holders is %d, expected 1 or more, or 0 to let the cluster choose", ErrConfig, c.Holders)
	case c.Role == RoleGateway && (c.StateDir != "" || c.State != nil):
		return fmt.Errorf("%w: StateDir is set, but a gateway has no state to persist", ErrConfig)
	case c.MaxKeys < 0:
		return fmt.Errorf("%w: MaxKeys is %d, expected 1 or more", ErrConfig, c.MaxKeys)
	}
	return c.Role.check()
}

func (c Config) warnUnsafeFence(log *slog.Logger) {
	help := fmt.Sprintf("set --fence (Config.Fence) to the same value on all nodes, from %v to %v; the default is %v",
		timing.MinFence, timing.MinDetection, timing.Fence)
	switch {
	case c.Fence == 0 || c.Role == RoleGateway: // a gateway never decides
	case c.Fence < timing.MinFence:
		log.Warn("fence is too short: a few late heartbeats stop this node from deciding", "fence", c.Fence.String(), "help", help)
	case c.Fence > timing.MinDetection:
		log.Warn("fence is too long: checks may be rejected while failover waits for it, and a key may have two holders if another node's fence is shorter",
			"fence", c.Fence.String(), "help", help)
	}
}

// A Role is a node's function in its cluster. A restart may change it.
//
// Holders own the partitions, and connect to every node. Gateways forward checks, use leases and
// cache denials. They connect only to holders, and receive only responses and gossip.
//
// A RoleAuto node is a gateway until the cluster needs another holder, and a holder from then on;
// with Config.StateDir, always. Before leaving, it promotes the newest RoleAuto gateway. Reports show
// the current role, never RoleAuto.
type Role string

// The roles.
const (
	RoleHolder  Role = "holder"
	RoleGateway Role = "gateway"
	RoleAuto    Role = "auto"
)

func (r Role) check() error {
	if r != RoleHolder && r != RoleGateway && r != RoleAuto {
		return fmt.Errorf("%w: Role is %q, expected %s, %s or %s", ErrConfig, string(r), RoleAuto, RoleHolder, RoleGateway)
	}
	return nil
}

// shortDomain truncates a failure domain or zone for gossip. A hash suffix keeps names distinct.
func shortDomain(name string) string {
	if len(name) <= gossip.MaxDomain {
		return name
	}
	return fmt.Sprintf("%s~%016x", strings.ToValidUTF8(name[:gossip.MaxDomain-17], ""), ring.Hash(name))
}

func roleOf(m gossip.Member) Role {
	if m.Gateway {
		return RoleGateway
	}
	return RoleHolder
}

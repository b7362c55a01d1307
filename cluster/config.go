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
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/known"
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/ring"
)

// Config is the configuration of a Node. Name and Transport are required.
type Config struct {
	// Name is the node's id: 1 to 128 bytes, unique among the live nodes of the cluster, and the
	// same after a restart.
	Name string

	// Transport carries checks to the other nodes. transport/peer has an implementation over gRPC.
	Transport Transport

	// Role determines whether the node holds keys, or only forwards checks. Default: RoleHolder;
	// noria.Start has the default RoleAuto. A large cluster costs less if only a few nodes are
	// holders, because a holder has a connection to every node, and a gateway only to holders.
	Role Role

	// Holders is how many holders the nodes with RoleAuto keep in the cluster. It should be the
	// same on all of them. Default: 0, which means all of up to seven nodes, and the square root of
	// a larger number but at least seven. More are then promoted if the holders run short of room
	// for keys, or if one zone or failure domain has half of them.
	Holders int

	// FailureDomain names the nodes that fail together with this one, such as its host. Holders are
	// chosen from different domains, and a holder's heirs are in another domain if there is one.
	// Default: none, so the node fails alone.
	FailureDomain string

	// Zone is the node's availability zone. Holders are spread across zones. If they are in at
	// least two, a holder's heirs are in another zone; otherwise FailureDomain applies. Default:
	// none, which means unknown.
	Zone string

	// Version is the program's version, which appears in reports. Default: none.
	Version string

	// Program names the program that runs the node. Members with different programs log a warning,
	// because they may share buckets by accident. Default: "noria" under the default Label, and
	// otherwise none, which fits every program. The default of noria.Start is the import path of
	// the main package, without major versions.
	Program string

	// Embedded makes errors, logs and Status recommend the Go API of package transport/noria
	// instead of the noria binary's flags and commands. noria.Start sets it.
	Embedded bool

	// Label names the cluster, up to 64 bytes. Nodes with another label are rejected. Default:
	// "noria".
	Label string

	// Gossip is the host:port on which nodes find each other, over UDP and TCP. Default:
	// "127.0.0.1:7946"; port 0 picks a free one.
	Gossip string

	// GossipAdvertise is the host:port at which other nodes reach Gossip, if that differs (address
	// translation).
	GossipAdvertise string

	// GossipKeyring has the keys that encrypt gossip. Nodes without one of them are kept out. The
	// keys may be changed while the node runs. Default: none, so every process that reaches the
	// port can take part and listen.
	GossipKeyring *gossip.Keyring

	// GossipTransport, if not nil, replaces real sockets. Tests use it.
	GossipTransport memberlist.NodeAwareTransport

	// Seeds are gossip addresses of other nodes, through which Run joins the cluster. It tries
	// again until one responds. A node with seeds is not ready before that, unless Alone is set.
	// Seeds may contain the node's own address. Default: none, so the node is the first of a new
	// cluster.
	Seeds []string

	// FindSeeds returns more gossip addresses, IP:port, for clusters without fixed addresses.
	// Package discover has an implementation for DNS and files. The node calls it for each attempt
	// to join, and every 10 s afterward, to look for members that are missing. Each result replaces
	// the one before, unless it has an error and no addresses. A node that finds no address but its
	// own for 3 s is the first of a new cluster.
	//
	// The node also calls it every second, possibly concurrently, for a while after a holder has
	// joined or disappeared. A missing member counts as exited if no probe reaches it, and results
	// that once listed it have listed this node without it for 3 s. Default: none, so the node uses
	// only Seeds.
	FindSeeds func(ctx context.Context) ([]string, error)

	// SkipRefusing makes an address from FindSeeds count as no member if it refuses connections. It
	// is for lists that also have other programs, such as those that the nodes are about to
	// replace. The node still waits for Seeds, for addresses that do not respond at all, and until
	// it finds its own address. Do not set it together with State: the node could serve before the
	// nodes with the other saved buckets have started. Default: false, so a node waits until one
	// address responds.
	SkipRefusing bool

	// Alone makes a node ready even if none of its Seeds respond. If two halves of a cluster start
	// apart, each admits the full limits until they meet.
	Alone bool

	// AloneAfter, if positive, is how long a node waits for the addresses from FindSeeds. Then it
	// tries all of them once more, for up to 3 s, and serves alone while it keeps looking. When it
	// merges with others, the larger debt of each key counts. Nodes with another Label count as
	// foreign addresses. AloneAfter has no effect with State, if the node has ever met a peer, or
	// if a peer has rejected its gossip key. Default: 0, which means never; noria.Start has the
	// default 7s, and a negative value means never.
	AloneAfter time.Duration

	// Known, if not nil, is the file in which the node saves the members that it knows, and from
	// which it reads them when it starts. A node without Seeds, or whose Seeds do not respond,
	// joins these members, so that a restart does not make it the first of a new cluster. Default:
	// none. Without the file, such a node relies on the other members, which look for it at its
	// last address for 10 minutes.
	Known *known.File

	// Ring is the shape of the ring. It must be the same on all nodes. Default: see ring.Params.
	Ring ring.Params

	// MaxKeys is the maximum number of buckets that this node keeps. Default: 10,000,000. A bucket
	// takes about 57 bytes and its key. The node also keeps replicas: usually as many as it has
	// buckets, and at most twice MaxKeys.
	MaxKeys int

	// LimitKeys is the maximum number of buckets of one limit among the keys that this node holds.
	// Further keys of the limit share one bucket. bucket.StoreConfig defines which limits count as
	// one. Default: 0, which means MaxKeys. A smaller value bounds the tokens that a client can get
	// by making up keys. It must not be smaller than the number of legitimate keys of a limit.
	LimitKeys int

	// MaxReservations is the maximum number of outstanding reservations for the keys that this node
	// holds. Default: 100,000, about 300 bytes each. Further reservations are rejected with
	// bucket.ErrFull.
	MaxReservations int

	// PeerWait is how long a check waits for a silent holder before its OnLost rule may admit it.
	// Three measured round trips come on top. Default: 50ms. A smaller value admits sooner, but
	// more decisions are degraded. For a node that is slow but sends something, and for a partition
	// that moves, a check waits half a second.
	PeerWait time.Duration

	// HolderWait is the longest time that a check waits for its holder, or for that holder's
	// successor, if its OnLost rule does not admit it. After that it is rejected as undecided.
	// Default: 5s, in which a failed host is replaced. If PeerWait is longer, it applies instead. A
	// context with an earlier deadline shortens the wait.
	HolderWait time.Duration

	// Fence is how long a node decides without hearing from more than half of the members. Default:
	// 1250ms. Use the same value on all nodes. With a smaller value a node that is cut off stops
	// sooner, but so does one that stalled for a moment. New logs a warning below 500ms, and above
	// 1.35s, in which gossip can notice a death: failover then waits for the fence, and a node with
	// a shorter one may replace a holder that still decides.
	Fence time.Duration

	// ForgetAfter is how long a node still counts as a member after it has disappeared without
	// leaving. Until then it counts for the quorum that the other nodes need in order to decide. It
	// also counts as one of the nodes that may decide in place of a missing holder.
	// Default: 10m, but a voter with State counts forever once the cluster has had three voters.
	// With a smaller value the last nodes of a cluster decide again sooner. But in a longer network
	// partition, both sides decide.
	ForgetAfter time.Duration

	// MoveRate limits, in bytes per second, how fast this node sends whole replicas and hands
	// partitions to nodes that join. It is at least 1 MiB. Default: 4 MiB, about 36,000 buckets,
	// each counted as 100 bytes and its key. A larger value ends a move sooner. A smaller one
	// leaves more time for checks on a small machine. A node that leaves hands over as fast as it
	// can, up to 16,384 partitions per second.
	MoveRate int

	// Settle is how long the membership has to stay the same before the ring follows it. Default:
	// 75ms. With a smaller value the ring follows sooner, but moves partitions more often while
	// several nodes start.
	Settle time.Duration

	// State, if not nil, is the directory in which the node saves its buckets, and from which it
	// loads them when it starts, so that a stop of the whole cluster resets no quota. It records
	// each change in a journal, and responds to a request with the Durability Sync only after that
	// and the heir's journal have it. If the files name other holders, the node decides only with a
	// quorum of them. Spending that is lost all the same is unknown until it returns: see
	// BeginAnew.
	//
	// Saved buckets refill for the time since the save, by the wall clock. If that clock was set
	// back, they gain nothing. If it was set ahead, they also gain the refill for the time that it
	// skipped.
	//
	// The node also saves its copy of the ledger there, with each change.
	//
	// Open the directory with snapshot.Open, using the node's Name and Label. The caller closes it
	// after Run. Gateways must not have it, because they hold nothing. Default: nothing is saved.
	//
	// Checks do not wait for a save: partitions are copied one by one. While a million keys are
	// saved again and again, the slowest check in a thousand takes 34 µs, and 17 µs without saving
	// (BenchmarkCheckBesideSave, 2 cores).
	State *snapshot.Dir

	// StateEvery is how often the node writes a snapshot, which shortens the journal. Default: 10s,
	// at least 100ms. A snapshot has about 60 bytes for each key that is not full, and for each
	// replica of one. While the journal is 2 MiB shorter than the last snapshot, the node writes
	// only every 30th.
	StateEvery time.Duration

	// StateSyncAlways makes a request with the Durability Sync wait until the journal is on the
	// disk. Default: that happens each second, so the death of all processes loses nothing, and a
	// loss of power at all machines up to a second.
	StateSyncAlways bool

	// Trace, if not nil, is called before each message to another node on behalf of a request. It
	// may return a function, which is called with the response's status, or with an error. ctx is
	// the request's context. Both functions must not block, and many goroutines call them
	// concurrently. Default: nil, which costs nothing.
	Trace func(ctx context.Context, h Hop) func(s AnswerStatus, err error)

	// RejectedReload, if not nil, returns one short line that says why the process still uses an
	// earlier version of its configuration, or "". The line appears in Status.Warnings and in
	// reports. It is called concurrently, and must not block.
	RejectedReload func() string

	// Logger receives the node's log. Default: nothing is logged.
	Logger *slog.Logger
}

// withDefaults returns c with its zero fields filled in.
func (c Config) withDefaults() Config {
	c.Label = cmp.Or(c.Label, "noria")
	if c.Label == "noria" {
		c.Program = cmp.Or(c.Program, "noria")
	}
	if c.State != nil || c.FindSeeds == nil {
		c.AloneAfter = 0
	}
	if c.Role == "" || c.Role == RoleAuto && c.State != nil { // the files must be read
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

// check returns an error that wraps ErrConfig if c cannot work. The packages that get the other
// fields check them.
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
	case c.MaxKeys < 0:
		return fmt.Errorf("%w: MaxKeys is %d, expected 1 or more", ErrConfig, c.MaxKeys)
	}
	return c.Role.check()
}

// warnUnsafeFence logs a warning if Fence puts a guarantee at risk.
func (c Config) warnUnsafeFence(log *slog.Logger) {
	help := fmt.Sprintf("set --fence (Config.Fence) to the same value on all nodes, from %v to %v; the default is %v", timing.MinFence, timing.MinDetection, timing.Fence)
	switch {
	case c.Fence == 0 || c.Role == RoleGateway: // a gateway never decides
	case c.Fence < timing.MinFence:
		log.Warn("fence is too short: a few late heartbeats stop this node from deciding", "fence", c.Fence.String(), "help", help)
	case c.Fence > timing.MinDetection:
		log.Warn("fence is too long: checks may be rejected while failover waits for it, and a key may have two holders if another node's fence is shorter",
			"fence", c.Fence.String(), "help", help)
	}
}

// A Role is a node's part in its cluster. A restart may change it.
//
// Holders share the partitions, and have a connection to each other. Gateways have no partitions:
// they forward checks, have leases, and cache denials. So a gateway costs a cluster one connection
// to each holder, and receives only responses and gossip.
//
// A node with RoleAuto is a gateway until the cluster needs another holder, and a holder from then
// on. Before such a holder leaves, it makes the youngest such gateway its successor. With
// Config.State it is always a holder. Reports name what a node is at the moment, and so never
// RoleAuto.
type Role string

// The roles.
const (
	RoleHolder  Role = "holder"
	RoleGateway Role = "gateway"
	RoleAuto    Role = "auto"
)

// check returns an error that wraps ErrConfig if r is none of the roles.
func (r Role) check() error {
	if r != RoleHolder && r != RoleGateway && r != RoleAuto {
		return fmt.Errorf("%w: Role is %q, expected %s, %s or %s", ErrConfig, string(r), RoleAuto, RoleHolder, RoleGateway)
	}
	return nil
}

// shortDomain returns a failure domain or zone as gossip carries it. A longer name ends in its
// hash, so that names stay different.
func shortDomain(name string) string {
	if len(name) <= gossip.MaxDomain {
		return name
	}
	return fmt.Sprintf("%s~%016x", strings.ToValidUTF8(name[:gossip.MaxDomain-17], ""), ring.Hash(name))
}

// roleOf returns the role of m.
func roleOf(m gossip.Member) Role {
	if m.Gateway {
		return RoleGateway
	}
	return RoleHolder
}

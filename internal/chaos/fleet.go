package chaos

import (
	"context"
	"time"
)

// A Fleet is the cluster under test. A stopped node may restart under its name. All methods block
// until they finish or ctx ends.
//
// Check is called concurrently. Other calls are serialized, except that Step.Kills calls Kill
// during another node's Leave or Kill, Resume is called on time during any other call, a deployment
// calls Start and Leave concurrently, and a kill-all calls Kill concurrently.
type Fleet interface {
	// Start starts a node, which joins the running ones, and returns once it is ready.
	Start(ctx context.Context, node string) error

	// Leave stops an already drained node gracefully, and waits for its exit.
	Leave(ctx context.Context, node string) error

	// Kill crashes a node and waits for its exit.
	Kill(ctx context.Context, node string) error

	// Pause freezes a node, with its connections open, until Resume.
	Pause(ctx context.Context, node string) error
	Resume(ctx context.Context, node string) error

	// Check sends a check to a node. After an error, the outcome is unknown.
	Check(ctx context.Context, node string, c Check) (Answer, error)

	// Close stops all nodes and releases their resources.
	Close() error
}

// A Cutter is a Fleet that supports cuts (network partitions). Plans with cuts require one.
type Cutter interface {
	// Cut silently drops all traffic in one direction.
	Cut(ctx context.Context, from, to string) error

	// Heal removes all cuts.
	Heal(ctx context.Context) error
}

// A Firewall is a Cutter that can also reject traffic, or block only the peer port. Plans with such
// cuts require one.
type Firewall interface {
	Cutter

	// Block applies the rule to traffic from one node to another, including open connections, until Heal is called.
	Block(ctx context.Context, from, to string, rule Rule) error
}

// A Rule says how a cut blocks traffic. The zero value silently drops all of it.
type Rule struct {
	Reject   bool // respond like a closed port: with a TCP reset or an ICMP error
	PeerOnly bool // block only the peer port, so that gossip still works
}

// A DiskFiller is a Fleet that supports fill-disk steps. Plans with them require one.
type DiskFiller interface {
	// SetDiskFull makes a node's writes fail, or succeed again. It is no error if the node has ended.
	SetDiskFull(ctx context.Context, node string, full bool) error
}

// An AllChecker is a Fleet with multi-limit checks. Without one, Limit.Group is ignored, and
// hang-up steps fail the run, so remove them from a Random plan.
// Its methods are called concurrently.
type AllChecker interface {
	// CheckAll admits all checks or none. After an error, the outcome is unknown.
	CheckAll(ctx context.Context, node string, checks []Check) (Answer, error)

	// Level reads the remaining tokens of c's key from its holder.
	Level(ctx context.Context, node string, c Check) (int64, error)
}

// A Saver is a Fleet with reservations and a persistent disk per node name. Plan.State requires one.
type Saver interface {
	AllChecker

	// StartTogether starts nodes after a kill-all and waits until they are ready. As in a
	// StatefulSet, each gets all of these and the running nodes as seeds.
	StartTogether(ctx context.Context, nodes []string) error

	// LoseDisk empties the disk of a node that has ended.
	LoseDisk(ctx context.Context, node string) error

	// Settle settles the checks' reservations at their Cost. It is called concurrently, and retried
	// after errors.
	Settle(ctx context.Context, node string, checks []Check) error
}

// A Locator is a Fleet that can find a key's holder. Without one, Judge assumes that a killed node
// held every key, and detects fewer violations.
type Locator interface {
	// Holders returns each key's holder, or "" if unknown. It takes no tokens and must not query
	// the node avoid.
	Holders(ctx context.Context, checks []Check, avoid string) ([]string, error)
}

// A Settler is a Fleet that detects convergence: nodes agree on membership, and every partition has
// one holder. Without one, convergence time is not verified.
type Settler interface {
	// Settled returns nil if the cluster has converged, or else the reason. It does not query frozen nodes.
	Settled(ctx context.Context, frozen []string) error
}

// A Witness is a Fleet that monitors its nodes.
type Witness interface {
	// Crashed describes unexpected exits and failed shutdowns.
	Crashed() []string

	// Changes returns the number of reported membership changes.
	Changes() int
}

// A Check is one request.
type Check struct {
	Key        string
	Limit      string
	Cost       int64
	Durability string // "" for the default
	OnLost     string // "" for the default
	ColdStart  string // "" for the default
	ID         string // requests with the same ID are charged once; "" for none
	Client     int    // number of the client, from 0; each has its own connections

	Reserve time.Duration // reservation TTL, or 0; only for a Saver
}

// An Answer is the response to a Check.
type Answer struct {
	Allowed  bool
	Degraded bool
	Source   string        // holder, lease, denial or degraded
	Node     string        // name of the node that decided
	Delay    time.Duration // queueing delay of an allowed request
}

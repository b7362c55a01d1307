package chaos

import (
	"context"
	"time"
)

// A Fleet is the system under test. Its nodes have names; a node that ended may be started again under its name. Many
// goroutines call Check at the same time. The other methods are called one at a time, while checks continue. There
// are two exceptions. If a plan uses Step.Kills, Kill is also called while another node leaves, is killed or is
// resumed. In a deployment, Start and Leave are called for several nodes at the same time, and so is Kill in a kill-all.
// All methods block until they are done, and return when ctx ends at the latest.
type Fleet interface {
	// Start starts a node, which joins the running ones, and returns once it is ready.
	Start(ctx context.Context, node string) error

	// Leave makes a node leave gracefully, as when an operator stops it, and returns once it has ended. No requests are
	// sent to the node any more, and earlier ones have been answered.
	Leave(ctx context.Context, node string) error

	// Kill ends a node without any notice to others, and returns once it is gone.
	Kill(ctx context.Context, node string) error

	// Pause freezes a node: it keeps its connections and answers nothing. Resume ends this.
	Pause(ctx context.Context, node string) error
	Resume(ctx context.Context, node string) error

	// Check sends a check to a node. After an error it is not known whether the check was admitted.
	Check(ctx context.Context, node string, c Check) (Answer, error)

	// Close ends all remaining nodes, and removes everything that was created for them.
	Close() error
}

// A Cutter is a Fleet whose network can be cut. For other fleets, plans with cuts are rejected.
type Cutter interface {
	// Cut silently drops all traffic from one node to another. It does not affect the other direction.
	Cut(ctx context.Context, from, to string) error

	// Heal removes all cuts.
	Heal(ctx context.Context) error
}

// A Firewall is a Cutter that can also reject traffic, or block only the peer port. For other fleets, plans with such cuts
// are rejected.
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

// A DiskFiller is a Fleet whose disks can fill up. For other fleets, plans with a fill-disk step are rejected.
type DiskFiller interface {
	// SetDiskFull makes a node's writes fail, or succeed again. It is no error if the node has ended.
	SetDiskFull(ctx context.Context, node string, full bool) error
}

// An AllChecker is a Fleet with checks of several limits at once. For other fleets, steps in which clients hang up are
// skipped, and Limit.Group has no effect. Many goroutines call both methods at the same time.
type AllChecker interface {
	// CheckAll sends several checks to a node, which admits all of them or none. After an error it is not known whether the
	// checks were admitted.
	CheckAll(ctx context.Context, node string, checks []Check) (Answer, error)

	// Level returns the number of tokens that the key of c has left, according to its holder. It takes none.
	Level(ctx context.Context, node string, c Check) (int64, error)
}

// A Saver is a Fleet whose nodes keep their state on disks, and take reservations. A node that starts again gets the disk
// of its name. For other fleets, plans with Plan.State are rejected.
type Saver interface {
	AllChecker

	// StartTogether starts nodes after a kill-all, and returns once they are ready. As in a StatefulSet, each node gets the
	// addresses of these nodes, including its own, and of the running ones.
	StartTogether(ctx context.Context, nodes []string) error

	// LoseDisk empties the disk of a node that has ended.
	LoseDisk(ctx context.Context, node string) error

	// Settle settles the reservations that the checks made. The Cost of each check is the final one. Many goroutines call
	// it at the same time, and repeat it after an error.
	Settle(ctx context.Context, node string, checks []Check) error
}

// A Locator is a Fleet that can find the holder of a key. For other fleets, the judge assumes that each killed node was
// the holder of every key, and so detects fewer broken promises.
type Locator interface {
	// Holders returns the holder of each check's key, or "" if it is not known. It may ask any node except the one named by
	// the argument avoid. The checks take no tokens.
	Holders(ctx context.Context, checks []Check, avoid string) ([]string, error)
}

// A Settler is a Fleet that can determine whether the nodes agree on the members, and every partition has one holder.
// For other fleets, the time to reach that state is not judged.
type Settler interface {
	// Settled returns nil if the nodes agree, or else an error with the reason. It does not ask the given frozen nodes.
	Settled(ctx context.Context, frozen []string) error
}

// A Witness is a Fleet that observes its nodes.
type Witness interface {
	// Fallen describes the nodes that ended by themselves, or failed while they ended.
	Fallen() []string

	// Changes returns the number of changes of the member set that the nodes have reported.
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

	Reserve time.Duration // if not 0, the cost is reserved for this time; only a Saver gets such checks
}

// An Answer is the answer to a Check.
type Answer struct {
	Allowed  bool
	Degraded bool
	Source   string        // holder, lease, denial or degraded
	Node     string        // name of the node that decided
	Delay    time.Duration // time for which an allowed request has to wait for its turn
}

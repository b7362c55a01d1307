package console

import (
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

// A State is a snapshot of the cluster, built from its members' reports.
type State struct {
	At    time.Time   `json:"at"`
	Node  ring.Member `json:"node"`  // the node that made the State
	Label string      `json:"label"` // label of the cluster
	Ready bool        `json:"ready"` // Node has joined; if not, the fields below are empty
	Ring  string      `json:"ring"`
	Epoch string      `json:"epoch"`

	Outage *Outage `json:"outage,omitempty"` // nil unless Node has lacked a quorum for a second

	Members    []Member `json:"members"`    // sorted by ID; includes recently departed ones
	Partitions int      `json:"partitions"` // in the ring
	Flows      []Flow   `json:"flows"`      // all partitions, by target and holder
	Moves      []Move   `json:"moves"`      // changes of holders since the previous state
	Moving     int      `json:"moving"`     // partitions whose holder is not their target
	Unheld     int      `json:"unheld"`     // partitions without a holder; Moving includes them

	Unknown      int `json:"unknown,omitempty"`       // partitions whose spending is lost
	JournalFails int `json:"journal_fails,omitempty"` // members that cannot write their journals

	Rates    Rates            `json:"rates"`    // sum over all members
	Policies int              `json:"policies"` // distinct policies in use
	Hot      []cluster.HotKey `json:"hot"`      // null if the client is not an admin
	HotCount int              `json:"hot_count"`
	Admin    bool             `json:"admin"` // the client may see keys

	schedulers []schedulerView // clients get them through visible
}

// An Outage explains why a node has no quorum: see cluster.Status.DiagnoseOutage.
type Outage struct {
	Problem string `json:"problem"`
	Fix     string `json:"fix"`
}

// Rates are decisions per second.
type Rates struct {
	Allowed  float64 `json:"allowed"`
	Denied   float64 `json:"denied"`
	Degraded float64 `json:"degraded"`
}

// Sum returns the total rate.
func (r Rates) Sum() float64 { return r.Allowed + r.Denied + r.Degraded }

func (r Rates) plus(o Rates) Rates {
	return Rates{r.Allowed + o.Allowed, r.Denied + o.Denied, r.Degraded + o.Degraded}
}

// A Member is a cluster member.
type Member struct {
	ID      ring.Member  `json:"id"`
	Role    cluster.Role `json:"role"`
	Version string       `json:"version"` // "" if it is unknown
	Health  Health       `json:"health"`
	Why     string       `json:"why,omitempty"` // reason for a Health other than Well
	Self    bool         `json:"self,omitempty"`

	Targets int `json:"targets"` // partitions that the ring assigns to it
	Held    int `json:"held"`    // partitions that it holds
	Wanted  int `json:"wanted"`  // partitions that it should hold but does not

	Rates    Rates         `json:"rates"` // decisions for clients
	Peers    float64       `json:"peers"` // decisions per second for peers
	Keys     int           `json:"keys"`
	Reserved int           `json:"reserved"`
	Leases   int64         `json:"leases"`
	Evicted  uint64        `json:"evicted"`
	Policy   string        `json:"policy"`
	Uptime   time.Duration `json:"uptime_ns"`
	Peer     string        `json:"peer,omitempty"`
	Gossip   string        `json:"gossip,omitempty"`
}

// Health is the condition of a member.
type Health string

// Health values. Well means healthy.
const (
	Well     Health = "well"
	Moving   Health = "moving"   // awaiting partitions
	Joining  Health = "joining"  // not ready yet
	Draining Health = "draining" // handing off partitions before leaving
	Cut      Health = "cut"      // lost quorum
	Silent   Health = "silent"   // unresponsive
	Unknown  Health = "unknown"  // it responds without a report
	Left     Health = "left"     // left gracefully
	Dead     Health = "dead"     // disappeared

	SteppedDown Health = "stepped_down" // it holds no keys because of its disk or a broken link

	ReloadRejected Health = "reload_rejected" // uses an earlier version of an invalid file
)

// Gone reports whether h is Left or Dead.
func (h Health) Gone() bool { return h == Left || h == Dead }

// A Flow counts partitions by target and holder, which differ during a move. An empty Holder means none.
type Flow struct {
	Target ring.Member `json:"target"`
	Holder ring.Member `json:"holder"`
	Count  int         `json:"count"`
}

// A Move is the number of partitions that moved between two holders. "" stands for no holder.
type Move struct {
	From  ring.Member `json:"from"`
	To    ring.Member `json:"to"`
	Count int         `json:"count"`
}

// Told is an event with its description.
type Told struct {
	cluster.Event
	Text string `json:"text"`
}

// A Sample is the cluster's rates at one time.
type Sample struct {
	At time.Time `json:"at"`
	Rates
}

package chaos

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Plan describes a run's cluster, load and faults. See New, Random and Parse.
type Plan struct {
	// Nodes is the initial node count, 1 to 20. They are named a, b, c and so on.
	Nodes int `yaml:"nodes" json:"nodes"`

	// Gateways is the number of further nodes that serve requests but hold no keys, 0 to 20 minus
	// Nodes. They start last and get the next letters. A node that joins under such a name is a
	// gateway.
	Gateways int `yaml:"gateways,omitempty" json:"gateways,omitempty"`

	// Clients is the client count, 1 to 64. Each has its own connections, alternately gRPC and HTTP.
	Clients int `yaml:"clients" json:"clients"`

	// Keys is the key count, 1 to 200,000. They are named k0, k1 and so on. A few get half of the requests.
	Keys int `yaml:"keys" json:"keys"`

	// NewKeys introduces the keys evenly over the run. The newest are the most frequent.
	NewKeys bool `yaml:"new_keys,omitempty" json:"new_keys,omitempty"`

	// State gives each holder a disk, and requires a Saver. Sync quotas are then budgets: see Spending.
	State bool `yaml:"state,omitempty" json:"state,omitempty"`

	// Proxy puts each peer port behind a proxy that outlives its node. It requires ServeConfig.Proxy.
	Proxy bool `yaml:"proxy,omitempty" json:"proxy,omitempty"`

	// Rate is the total requests per second, 1 to 50,000.
	Rate int `yaml:"rate" json:"rate"`

	// Duration is the time during which requests start, 1s to 24h. Rate times duration is at most 10,000,000.
	// Slow steps extend it, by at most the larger of 5 minutes and Duration. Requests continue for
	// 2 s after the last step. A node that fails to start or stop ends the run early.
	Duration time.Duration `yaml:"duration" json:"duration_ns"`

	// Seed determines the choice of keys, target nodes and "any" nodes.
	Seed uint64 `yaml:"seed" json:"seed"`

	// Timeout is the request timeout. It must exceed PeerWait. The default outlasts a host failover.
	Timeout time.Duration `yaml:"timeout" json:"timeout_ns"`

	// PeerWait is the timeout between nodes. The default is long, because processes on a small
	// machine can stall for 100 ms.
	PeerWait time.Duration `yaml:"peer_wait" json:"peer_wait_ns"`

	// Detection is the time allowed for detecting a frozen or partitioned node.
	Detection time.Duration `yaml:"detection" json:"detection_ns"`

	// Delay and Loss apply to every packet between nodes. They need a cluster with Networks.
	Delay time.Duration `yaml:"delay,omitempty" json:"delay_ns,omitempty"`
	Loss  float64       `yaml:"loss,omitempty" json:"loss,omitempty"` // percent

	// Limits are distributed over the keys by weight.
	Limits []Limit `yaml:"limits" json:"limits"`

	// Steps are the faults. They run sequentially in time order, so a slow step delays all
	// later ones. A step that is not done fails the run.
	Steps []Step `yaml:"steps,omitempty" json:"steps,omitempty"`

	// Surge, if not nil, replaces the checks by LLM calls. It requires State, no Limits or Steps,
	// and a cluster from Serve without Networks. Clients and Detection have no effect.
	Surge *Surge `yaml:"surge,omitempty" json:"surge,omitempty"`
}

// A Limit is the limit of some keys.
type Limit struct {
	// Limit is a steady rate, a sliding window, or a quota that never refills or lasts at least a
	// day. It may have a ban of at least a day, without any of the fields from Group on.
	Limit string `yaml:"limit" json:"limit"`

	// Weight is the relative share of keys with this limit, 1 to 1,000.
	Weight int `yaml:"weight,omitempty" json:"weight"`

	// Hot, if not 0, overrides Weight: the limit has one key, which gets this fraction of all
	// requests. The fractions must sum to less than 1.
	Hot float64 `yaml:"hot,omitempty" json:"hot,omitempty"`

	// Cost is the maximum of the random request costs, which start at 1. Default: 1.
	Cost int64 `yaml:"cost,omitempty" json:"cost"`

	// Group links up to 8 limits: a request atomically charges the same cost to one key of each. It
	// is ignored without an AllChecker.
	Group string `yaml:"group,omitempty" json:"group,omitempty"`

	// Reserve turns a budget's requests into reservations, each settled within a second at a random
	// cost from 0 to the reserved one. It extends to the other limits of a Group, which must be
	// budgets.
	Reserve bool `yaml:"reserve,omitempty" json:"reserve,omitempty"`

	// Durability, OnLost and ColdStart have the defaults of a policy. OnLost says how to respond
	// without the holder, and ColdStart how a bucket restarts after a failover loses it.
	Durability string `yaml:"durability,omitempty" json:"durability,omitempty"`
	OnLost     string `yaml:"on_lost,omitempty" json:"on_lost,omitempty"`
	ColdStart  string `yaml:"cold_start,omitempty" json:"cold_start,omitempty"`

	written bucket.Limit // set by withDefaults
	parsed  bucket.Limit // the same without its calendar window and ban: see windows.go and bans.go
}

// isHard reports whether l is a quota or has a ban. The checker applies their defaults itself.
func (l Limit) isHard() bool {
	return l.written.HasBan() || l.written.Tokens == 0 && l.written.Burst > 0 && !l.isSliding()
}

func (l Limit) durability() string { return cmp.Or(l.Durability, either(l.isHard(), "sync", "async")) }

// A Step is one fault, or the end of one.
type Step struct {
	// At is the start time, relative to the first request.
	At time.Duration `yaml:"at" json:"at_ns"`

	// Do is join, leave, kill, restart, pause, throttle, rolling-restart, fill-disk, or one of these:
	//
	//   - cut starts a network partition, heal ends it, and flap repeats both.
	//   - kill-all crashes and restarts all nodes.
	//   - lose-disk kills a node and restarts it with an empty disk.
	//   - deploy replaces all holders in waves, using the first free names.
	//   - hang-up makes clients abandon multi-limit checks, and retry their IDs at other nodes.
	Do string `yaml:"do" json:"do"`

	// Node is the affected node, or "any" for a random running one. A join defaults to the next free name.
	Node string `yaml:"node,omitempty" json:"node,omitempty"`

	// HolderOf, instead of Node, selects this key's holder.
	HolderOf string `yaml:"holder-of,omitempty" json:"holder_of,omitempty"`

	// Kills lists further nodes, by name or "any", to kill together at the offset After into a
	// leave, kill or pause. If After equals For, they die as the paused node resumes.
	Kills []string      `yaml:"kills,omitempty" json:"kills,omitempty"`
	After time.Duration `yaml:"after,omitempty" json:"after_ns,omitempty"`

	// Pauses is another node, by name or "any", that freezes as a join or leave begins. It
	// requires For, and excludes Kills.
	Pauses string `yaml:"pauses,omitempty" json:"pauses,omitempty"`

	// For is the duration of a pause, a throttle, a flap, a fill-disk or a hang-up.
	For time.Duration `yaml:"for,omitempty" json:"for_ns,omitempty"`

	// Every is the period of a flap, which heals halfway, or of a throttle (default 1s). For an
	// in-order kill-all, it is the delay from one node's readiness to the next start.
	Every time.Duration `yaml:"every,omitempty" json:"every_ns,omitempty"`

	// Stall is the length of each stall of a throttle: 1ms to 1s, and less than Every.
	Stall time.Duration `yaml:"stall,omitempty" json:"stall_ns,omitempty"`

	// How is kill or leave for a restart, together or in-order for a kill-all, and drop or reject
	// for a cut or flap. The first of each is the default. With in-order, each node starts after
	// the previous one is ready.
	How string `yaml:"how,omitempty" json:"how,omitempty"`

	// Ports is what a cut or a flap blocks: all, the default, or peer.
	Ports string `yaml:"ports,omitempty" json:"ports,omitempty"`

	// LoseDisk is the node, or "any", that has an empty disk after a kill-all. "any" never picks
	// the first of an in-order start, which would know no peers and form its own cluster.
	LoseDisk string `yaml:"lose_disk,omitempty" json:"lose_disk,omitempty"`

	// With lists further nodes on Node's side of a cut or a flap. Default: none.
	With []string `yaml:"with,omitempty" json:"with,omitempty"`

	// To lists the nodes on the other side of a cut or a flap. Default: all others.
	To []string `yaml:"to,omitempty" json:"to,omitempty"`

	// OneWay cuts only the traffic from Node to To.
	OneWay bool `yaml:"one_way,omitempty" json:"one_way,omitempty"`
}

// Any stands for a random node.
const Any = "any"

// Values of Step.Do.
const (
	Join    = "join"
	Leave   = "leave"
	Kill    = "kill"
	Restart = "restart"
	Pause   = "pause"
	Cut     = "cut"
	Heal    = "heal"
	Flap    = "flap"
	Rolling = "rolling-restart"
	HangUp  = "hang-up"

	Throttle = "throttle"
	Deploy   = "deploy"
	KillAll  = "kill-all"
	LoseDisk = "lose-disk"
	FillDisk = "fill-disk"
)

// Values of Step.How and Step.Ports in a cut or a flap.
const (
	Drop   = "drop"
	Reject = "reject"

	AllPorts = "all"
	PeerPort = "peer"
)

func (s Step) rule() Rule { return Rule{Reject: s.How == Reject, PeerOnly: s.Ports == PeerPort} }

// Values of Step.How in a kill-all.
const (
	Together = "together"
	InOrder  = "in-order"
)

const defaultThrottlePeriod = time.Second

// New returns a plan of 30 seconds without faults.
func New() Plan {
	return Plan{
		Nodes: 3, Clients: 4, Keys: 2000, Rate: 1000, Duration: 30 * time.Second, Seed: 1,
		Timeout: 10 * time.Second, PeerWait: 250 * time.Millisecond, Detection: 5 * time.Second,
		Limits: []Limit{
			{Limit: "quota 20", Weight: 2},
			{Limit: "quota 20", Weight: 1, Durability: "async", ColdStart: "full"},
			{Limit: "quota 1", Weight: 3, OnLost: "deny", ColdStart: "empty"}, // spent before the first fault
			{Limit: "quota 8", Weight: 2, OnLost: "deny", ColdStart: "empty"}, // spent during the first fault
			{Limit: "30/m burst 10", Weight: 1},
			{Limit: "12/m burst 2 ban 1d", Weight: 1},
			{Limit: "30/m burst 10", Weight: 1, OnLost: "deny"},
			{Limit: "20/s burst 40", Weight: 2, Cost: 3},
			{Limit: "20/s burst 40", Weight: 1, Durability: "none", OnLost: "allow"},
			{Limit: "300/s burst 600", Hot: 0.5},

			// Ordinary limits, which most callers stay within.
			{Limit: "100/m", Weight: 4},
			{Limit: "quota 1000 per day", Weight: 2},
			{Limit: "100/m", Weight: 3, Group: "api"},
			{Limit: "1000/h", Weight: 2, Group: "api"},
			{Limit: "quota 10000 per day", Weight: 1, Group: "api"},
		},
	}
}

func (p Plan) withDefaults() Plan {
	limits := make([]Limit, len(p.Limits))
	for i, l := range p.Limits {
		l.Weight, l.Cost = max(l.Weight, 1), max(l.Cost, 1)
		if parsed, err := bucket.ParseLimit(l.Limit); err == nil {
			l.written, l.parsed = parsed, either(isLongWindow(parsed), bucket.Limit{Burst: parsed.Burst}, parsed)
			l.parsed.Ban = bucket.Ban{}
		}
		limits[i] = l
	}
	p.Limits = limits
	steps := make([]Step, len(p.Steps))
	for i, s := range p.Steps {
		if s.Do == Restart && s.How == "" {
			s.How = Kill
		}
		if s.Do == KillAll && s.How == "" {
			s.How = Together
		}
		if s.Do == Throttle && s.Every == 0 {
			s.Every = defaultThrottlePeriod
		}
		steps[i] = s
	}
	p.Steps = steps
	return p
}

func (l Limit) weight() int {
	if l.Hot > 0 {
		return 0
	}
	return l.Weight
}

// hot returns the limits of the hot keys, by key.
func (p Plan) hot() (limits []uint8) {
	for i := range p.Limits {
		if p.Limits[i].Hot > 0 && len(limits) < p.Keys {
			limits = append(limits, uint8(i))
		}
	}
	return limits
}

func (p Plan) isGateway(node string) bool { return slices.Contains(p.GatewayNames(), node) }

// GatewayNames returns the names of the nodes that hold no keys.
func (p Plan) GatewayNames() []string {
	names := make([]string, min(max(p.Gateways, 0), MaxNodes))
	for i := range names {
		names[i] = nodeName(max(p.Nodes, 0) + i)
	}
	return names
}

func nodeName(i int) string {
	if i < 26 {
		return string(rune('a' + i))
	}
	return nodeName(i/26-1) + nodeName(i%26)
}

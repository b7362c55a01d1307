package chaos

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Plan describes a run: the fleet, the requests and the faults. New returns one with defaults, Random adds random
// faults, and Parse reads one from YAML.
type Plan struct {
	// Nodes is the number of nodes at the start, 1 to 20. Their names are a, b, c and so on.
	Nodes int `yaml:"nodes" json:"nodes"`

	// Gateways is the number of gateways, which start after the nodes and get the next letters as names. They hold no
	// keys, but clients send requests to them too. A node that joins under the name of a gateway is a gateway. The range is
	// 0 to 19, and Nodes plus Gateways is at most 20.
	Gateways int `yaml:"gateways,omitempty" json:"gateways,omitempty"`

	// Clients is the number of clients, 1 to 64. Each has its own connections. They use gRPC and HTTP in turn.
	Clients int `yaml:"clients" json:"clients"`

	// Keys is the number of keys, 1 to 200,000. Their names are k0, k1 and so on. Half of the requests are for a few of
	// them.
	Keys int `yaml:"keys" json:"keys"`

	// NewKeys brings the keys into use one after the other, evenly over the duration. The newest ones are the frequent ones.
	NewKeys bool `yaml:"new_keys,omitempty" json:"new_keys,omitempty"`

	// State gives each node that holds keys a disk for its state. The fleet must be a Saver. Quotas with the durability
	// sync are then budgets: see Spending.
	State bool `yaml:"state,omitempty" json:"state,omitempty"`

	// Proxy puts each node's peer port behind a proxy that keeps accepting connections after the node is killed. The fleet
	// must provide the proxies: see ServeConfig.Proxy.
	Proxy bool `yaml:"proxy,omitempty" json:"proxy,omitempty"`

	// Rate is the number of requests that start each second, over all clients; 1 to 50,000.
	Rate int `yaml:"rate" json:"rate"`

	// Duration is the time during which requests start, 1s to 24h. Rate times duration is at most 10,000,000.
	Duration time.Duration `yaml:"duration" json:"duration_ns"`

	// Seed determines the random keys, the nodes that requests are sent to, and the nodes that "any" stands for.
	Seed uint64 `yaml:"seed" json:"seed"`

	// Timeout is the deadline of every request. It must be more than PeerWait. The default is long enough for a failed host
	// to be replaced.
	Timeout time.Duration `yaml:"timeout" json:"timeout_ns"`

	// PeerWait is how long nodes wait for each other. The default is long, because a small machine that runs a whole
	// fleet and its clients sometimes keeps a process waiting for a tenth of a second.
	PeerWait time.Duration `yaml:"peer_wait" json:"peer_wait_ns"`

	// Detection is how long the fleet may take to notice that a node is frozen or cut off.
	Detection time.Duration `yaml:"detection" json:"detection_ns"`

	// Delay and Loss apply to every packet between nodes. They need a fleet with Networks.
	Delay time.Duration `yaml:"delay,omitempty" json:"delay_ns,omitempty"`
	Loss  float64       `yaml:"loss,omitempty" json:"loss,omitempty"` // percent

	// Limits are distributed over the keys by weight.
	Limits []Limit `yaml:"limits" json:"limits"`

	// Steps are the faults. They are carried out in order of their times, one after the other. If a step is not over when the next
	// step should begin, the next step is late.
	Steps []Step `yaml:"steps,omitempty" json:"steps,omitempty"`

	// Surge, if not nil, replaces the checks by LLM calls. It requires State, no Limits or Steps, and a fleet from Serve
	// without Networks. Clients and Detection have no effect.
	Surge *Surge `yaml:"surge,omitempty" json:"surge,omitempty"`
}

// A Limit is the limit of some keys.
type Limit struct {
	// Limit is a steady rate, a sliding window, or a quota that is never refilled or is for a day or longer, in the usual grammar.
	// It must not have a ban.
	Limit string `yaml:"limit" json:"limit"`

	// Weight determines the share of keys with this limit, relative to the other limits; 1 to 1,000.
	Weight int `yaml:"weight,omitempty" json:"weight"`

	// Hot, if not 0, makes this the limit of one key only, which gets that share of all requests. The sum over all
	// limits must be less than 1. Weight is ignored then.
	Hot float64 `yaml:"hot,omitempty" json:"hot,omitempty"`

	// Cost is the largest cost of a request; each has a random cost from 1 to Cost. Default: 1.
	Cost int64 `yaml:"cost,omitempty" json:"cost"`

	// Group, if not empty, joins this limit with the others of the same Group, 8 at most. A request for a key of one of them
	// checks a key of each, with the same cost, and is admitted by all or by none. A Fleet that is no AllChecker ignores it.
	Group string `yaml:"group,omitempty" json:"group,omitempty"`

	// Reserve makes the requests for a budget reservations. Each is settled within a second, at a random cost from 0 to the
	// reserved one. In a Group, the other keys of the request are reserved too, and must be budgets.
	Reserve bool `yaml:"reserve,omitempty" json:"reserve,omitempty"`

	// Durability, OnLost and ColdStart have the usual values; "" means the defaults: async, share and full.
	Durability string `yaml:"durability,omitempty" json:"durability,omitempty"`
	OnLost     string `yaml:"on_lost,omitempty" json:"on_lost,omitempty"`
	ColdStart  string `yaml:"cold_start,omitempty" json:"cold_start,omitempty"`

	written bucket.Limit // set by withDefaults
	parsed  bucket.Limit // the same without its calendar window: see windows.go
}

// A Step is one fault, or the end of one.
type Step struct {
	// At is the time at which it begins, relative to the first request.
	At time.Duration `yaml:"at" json:"at_ns"`

	// Do is join, leave, kill, restart, pause, throttle, cut, heal, flap, rolling-restart, deploy, hang-up, kill-all, fill-disk or
	// lose-disk. A kill-all kills all nodes at once, and starts them again. A lose-disk kills a node, and starts it with an empty disk. A deploy
	// replaces all nodes that hold keys in waves, by nodes with the first free names. A hang-up is a fault of clients: for
	// a time, some of them check several limits at once, hang up early, and send the check again with the same ID to
	// another node.
	Do string `yaml:"do" json:"do"`

	// Node is the name of the affected node, or "any" for a random one that is up. A join without Node uses the next
	// free name. A cut or a flap is between Node and To.
	Node string `yaml:"node,omitempty" json:"node,omitempty"`

	// HolderOf may be used instead of Node. It names a key, whose holder is the affected node.
	HolderOf string `yaml:"holder-of,omitempty" json:"holder_of,omitempty"`

	// Kills lists further nodes to kill, each by name or as "any". They are killed together, once the delay After has passed
	// since the leave, kill or pause began. If a pause has After equal to For, they die when the frozen node resumes.
	Kills []string      `yaml:"kills,omitempty" json:"kills,omitempty"`
	After time.Duration `yaml:"after,omitempty" json:"after_ns,omitempty"`

	// For is the duration of a pause, a throttle, a flap, a fill-disk or a hang-up.
	For time.Duration `yaml:"for,omitempty" json:"for_ns,omitempty"`

	// Every is the interval between the cuts of a flap. Each cut is healed after half of it. For a throttle, it is the
	// interval between the stalls, by default a second. For a kill-all in order, it is the time from a node being ready to
	// the start of the next one.
	Every time.Duration `yaml:"every,omitempty" json:"every_ns,omitempty"`

	// Stall is how long a throttled node stands still each time: 1ms to 1s, and less than Every.
	Stall time.Duration `yaml:"stall,omitempty" json:"stall_ns,omitempty"`

	// How is the way in which a restart ends the node: kill, the default, or leave. For a kill-all it is the way in which
	// the nodes start: together, the default, or in-order, where each starts when the one before it is ready. For a cut or a
	// flap it is what happens to packets: drop, the default, or reject.
	How string `yaml:"how,omitempty" json:"how,omitempty"`

	// Ports is what a cut or a flap blocks: all, the default, or peer.
	Ports string `yaml:"ports,omitempty" json:"ports,omitempty"`

	// LoseDisk names a node, or is "any". After a kill-all that node starts with an empty disk. If it is the first in order, it
	// cannot know of the others and decides alone, so "any" never stands for that one.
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

// rule returns how s, a cut or a flap, blocks traffic.
func (s Step) rule() Rule { return Rule{Reject: s.How == Reject, PeerOnly: s.Ports == PeerPort} }

// Values of Step.How in a kill-all.
const (
	Together = "together"
	InOrder  = "in-order"
)

// throttleEvery is the default of Step.Every in a throttle.
const throttleEvery = time.Second

// New returns a plan of 30 seconds without faults.
func New() Plan {
	return Plan{
		Nodes: 3, Clients: 4, Keys: 2000, Rate: 1000, Duration: 30 * time.Second, Seed: 1,
		Timeout: 10 * time.Second, PeerWait: 250 * time.Millisecond, Detection: 5 * time.Second,
		Limits: []Limit{
			{Limit: "quota 20", Weight: 2},
			{Limit: "quota 20", Weight: 1, Durability: "sync"},
			{Limit: "quota 1", Weight: 3, Durability: "sync", OnLost: "deny", ColdStart: "empty"}, // spent before the first fault
			{Limit: "quota 8", Weight: 2, Durability: "sync", OnLost: "deny", ColdStart: "empty"}, // spent during the first fault
			{Limit: "30/m burst 10", Weight: 2},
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

// withDefaults returns p with the zero fields of its limits and steps filled in.
func (p Plan) withDefaults() Plan {
	limits := make([]Limit, len(p.Limits))
	for i, l := range p.Limits {
		l.Weight, l.Cost = max(l.Weight, 1), max(l.Cost, 1)
		if parsed, err := bucket.ParseLimit(l.Limit); err == nil {
			l.written, l.parsed = parsed, either(isLongWindow(parsed), bucket.Limit{Burst: parsed.Burst}, parsed)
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
			s.Every = throttleEvery
		}
		steps[i] = s
	}
	p.Steps = steps
	return p
}

// weight returns the weight of l in the distribution of keys that are not hot.
func (l Limit) weight() int {
	if l.Hot > 0 {
		return 0
	}
	return l.Weight
}

// hot returns the limits of the hot keys, in the order of the keys: k0, k1 and so on.
func (p Plan) hot() (limits []uint8) {
	for i := range p.Limits {
		if p.Limits[i].Hot > 0 && len(limits) < p.Keys {
			limits = append(limits, uint8(i))
		}
	}
	return limits
}

// isGateway reports whether the node with the given name is a gateway, which holds no keys.
func (p Plan) isGateway(node string) bool { return slices.Contains(p.GatewayNames(), node) }

// GatewayNames returns the names of the nodes that hold no keys.
func (p Plan) GatewayNames() []string {
	names := make([]string, min(max(p.Gateways, 0), MaxNodes))
	for i := range names {
		names[i] = name(max(p.Nodes, 0) + i)
	}
	return names
}

// name returns the name of the i-th node.
func name(i int) string {
	if i < 26 {
		return string(rune('a' + i))
	}
	return name(i/26-1) + name(i%26)
}

package cluster

import (
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/ring"
)

// A ReportQuery selects the optional parts of a Report. Forget, BeginAnew and Unknown are commands
// that change the node.
type ReportQuery struct {
	// Hot is how many of the hottest keys to report, 0 to 100.
	Hot int `json:"hot,omitempty"`

	// Holds requests Report.Holds.
	Holds bool `json:"holds,omitempty"`

	// Events requests up to 100 events: those with a Seq above After if Boot matches the node's,
	// and otherwise the latest.
	Events bool   `json:"events,omitempty"`
	After  uint64 `json:"after,omitempty"`
	Boot   uint64 `json:"boot,omitempty"`

	// Forget names members that Node.Forget has removed.
	Forget []ring.Member `json:"forget,omitempty"`

	// BeginAnew writes off lost spend: see Node.BeginAnew.
	BeginAnew bool `json:"begin_anew,omitempty"`

	// Unknown, if not 0, announces the cluster's count of partitions with lost spend.
	Unknown int `json:"unknown,omitempty"`

	// Schedulers requests Report.Schedulers.
	Schedulers bool `json:"schedulers,omitempty"`

	// Upgraded requests Report.Upgraded.
	Upgraded bool `json:"upgraded,omitempty"`

	// Key, if set, requests a KeyReport, and records the key's decisions for 15 s. Seen is the last
	// Seq received.
	Key  string `json:"key,omitempty"`
	Seen uint64 `json:"seen,omitempty"`
}

// A Report is a node's description of itself.
type Report struct {
	Node    ring.Member `json:"node"`
	Boot    uint64      `json:"boot,string"` // changes on restart
	Version string      `json:"version"`
	Role    Role        `json:"role"`
	Ready   bool        `json:"ready"`
	Served  bool        `json:"served"` // has been ready since it started

	Deciding   bool          `json:"deciding"`   // false without a quorum, and at a gateway
	Members    int           `json:"members"`    // known members
	Epoch      string        `json:"epoch"`      // of its ring
	Policy     string        `json:"policy"`     // hash of its policy
	Uptime     time.Duration `json:"uptime_ns"`  // since Run
	Partitions int           `json:"partitions"` // partitions held
	Wanted     int           `json:"wanted"`     // partitions assigned but not yet held
	Keys       int           `json:"keys"`       // buckets in memory
	Reserved   int           `json:"reserved"`   // reservations on its keys
	Evicted    uint64        `json:"evicted"`    // buckets dropped because MaxKeys was reached
	Leases     int64         `json:"leases"`     // leases borrowed
	Decisions  Decisions     `json:"decisions"`

	Unknown   int `json:"unknown,omitempty"`    // held partitions whose spend is lost
	BegunAnew int `json:"begun_anew,omitempty"` // those that ReportQuery.BeginAnew wrote off

	SteppedDown  bool `json:"stepped_down,omitempty"`  // it holds no keys because of its disk or a broken link
	JournalFails bool `json:"journal_fails,omitempty"` // it cannot write its journal

	RejectedReload string `json:"rejected_reload,omitempty"` // see Config.RejectedReload

	// Upgraded is the holder count in the node's snapshot from a release without a journal; 0 if
	// there is none or it is not merged yet.
	Upgraded int `json:"upgraded,omitempty"`

	Hot    []HotKey   `json:"hot,omitempty"`
	Holds  []byte     `json:"holds,omitempty"` // partition bitmap, least significant bit first
	Events []Event    `json:"events,omitempty"`
	Lost   int        `json:"lost,omitempty"` // requested events that were already dropped
	Key    *KeyReport `json:"key,omitempty"`

	// Schedulers is truncated to fit in a message.
	Schedulers []schedule.Stats `json:"schedulers,omitempty"`

	// Err, if set, is why the report is empty. Silent distinguishes no response from a node too old
	// for the query.
	Err    string `json:"error,omitempty"`
	Silent bool   `json:"silent,omitempty"`
}

// A KeyReport is what a node knows of one key.
type KeyReport struct {
	Partition ring.Partition `json:"partition"`
	Holds     bool           `json:"holds"`   // this node decides on it
	Holder    ring.Member    `json:"holder"`  // last known
	Term      protocol.Term  `json:"term"`    // last known
	Replica   bool           `json:"replica"` // the node keeps a replica of the bucket

	// Bucket is nil if the bucket is full or held elsewhere.
	Bucket *BucketReport `json:"bucket,omitempty"`

	// Lease and Denial are nil if the node has none.
	Lease  *LeaseReport  `json:"lease,omitempty"`
	Denial *DenialReport `json:"denial,omitempty"`

	// Seen has this node's last 64 decisions while the key was watched, oldest first.
	Seen []WatchedDecision `json:"seen,omitempty"`
}

// A BucketReport is the level of a bucket.
type BucketReport struct {
	Limit string        `json:"limit"`
	Burst int64         `json:"burst"`
	Level int64         `json:"level"`             // tokens
	Full  time.Duration `json:"full_ns"`           // time to refill, or bucket.Never for a quota
	Lent  int64         `json:"lent,omitempty"`    // tokens that others may spend
	For   time.Duration `json:"lent_ns,omitempty"` // until the last lease expires
}

// A LeaseReport is a node's lease of a key.
type LeaseReport struct {
	Holder ring.Member   `json:"holder"`
	Left   int64         `json:"left"`    // tokens
	For    time.Duration `json:"left_ns"` // until expiry
	Spends uint64        `json:"spends"`  // checks that it allowed
}

// A DenialReport describes a cached denial.
type DenialReport struct {
	Holder ring.Member   `json:"holder"`
	Limit  string        `json:"limit"`
	Cost   int64         `json:"cost"`
	For    time.Duration `json:"left_ns"` // until expiry
}

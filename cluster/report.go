package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A Question asks a node for a Report. The zero value asks for the basic parts only. Forget,
// BeginAnew and Unknown are commands that change the node. The other fields ask for more parts.
type Question struct {
	// Hot is how many of the hottest keys to report, 0 to 100.
	Hot int `json:"hot,omitempty"`

	// Holds asks for the partitions that the node holds.
	Holds bool `json:"holds,omitempty"`

	// Events asks for up to 100 events. If Boot is the node's current run, these are the events
	// whose Seq is greater than the field After. Otherwise they are the node's latest events.
	Events bool   `json:"events,omitempty"`
	After  uint64 `json:"after,omitempty"`
	Boot   uint64 `json:"boot,omitempty"`

	// Forget names members that Node.Forget has removed. The node neither counts them nor looks for
	// them any more.
	Forget []ring.Member `json:"forget,omitempty"`

	// BeginAnew makes the node do its part of Node.BeginAnew.
	BeginAnew bool `json:"begin_anew,omitempty"`

	// Unknown, if not 0, announces the number of unknown partitions in the cluster.
	Unknown int `json:"unknown,omitempty"`

	// Schedulers asks for Report.Schedulers.
	Schedulers bool `json:"schedulers,omitempty"`

	// Upgraded asks for Report.Upgraded.
	Upgraded bool `json:"upgraded,omitempty"`

	// Key, if not empty, asks for a KeyReport, and makes the node keep the key's decisions for 15
	// s. Seen is the Seq of the last Sight that the sender has.
	Key  string `json:"key,omitempty"`
	Seen uint64 `json:"seen,omitempty"`
}

const (
	maxReportedHot    = 100
	maxReportedEvents = 100

	// reportWait is how long a node may take to report.
	reportWait = 500 * time.Millisecond
)

// A Report is a node's description of itself.
type Report struct {
	Node    ring.Member `json:"node"`
	Boot    uint64      `json:"boot,string"` // distinguishes two runs of the node
	Version string      `json:"version"`
	Role    Role        `json:"role"`
	Ready   bool        `json:"ready"`
	Served  bool        `json:"served"` // the node has been ready in this run, even if it is not ready at the moment

	Deciding   bool          `json:"deciding"`   // false while more than half of the holders do not hear it, and at a gateway
	Members    int           `json:"members"`    // the number of members that it knows
	Epoch      string        `json:"epoch"`      // the epoch of its ring
	Policy     string        `json:"policy"`     // hash of its policy
	Uptime     time.Duration `json:"uptime_ns"`  // since Run
	Partitions int           `json:"partitions"` // the number of partitions that it holds
	Wanted     int           `json:"wanted"`     // the number of partitions that it should hold and does not have yet
	Keys       int           `json:"keys"`       // buckets in memory
	Reserved   int           `json:"reserved"`   // the number of reservations for the keys that it holds
	Evicted    uint64        `json:"evicted"`    // buckets dropped because MaxKeys was reached
	Leases     int64         `json:"leases"`     // the number of leases that it has from holders
	Decisions  Decisions     `json:"decisions"`

	Unknown   int `json:"unknown,omitempty"`    // the number of partitions that it holds and whose spend is lost
	BegunAnew int `json:"begun_anew,omitempty"` // the number of those that Question.BeginAnew has written off

	SteppedDown  bool `json:"stepped_down,omitempty"`  // it holds no keys because of its disk or a broken link
	JournalFails bool `json:"journal_fails,omitempty"` // it cannot write its journal

	RejectedReload string `json:"rejected_reload,omitempty"` // see Config.RejectedReload

	// Upgraded is the number of holders in the node's last snapshot from a release without a
	// journal. It is 0 if there was none, and until the cluster has merged it.
	Upgraded int `json:"upgraded,omitempty"`

	Hot    []HotKey   `json:"hot,omitempty"`
	Holds  []byte     `json:"holds,omitempty"` // one bit for each partition; the lowest bit of the first byte is partition 0
	Events []Event    `json:"events,omitempty"`
	Lost   int        `json:"lost,omitempty"` // the number of requested events that the node does not keep any more
	Key    *KeyReport `json:"key,omitempty"`

	// Schedulers has fewer instances than Service.Stats if they are too long for a message.
	Schedulers []schedule.Stats `json:"schedulers,omitempty"`

	// Err is the reason why the report is empty, or "". Silent is true if the node did not respond.
	// It is false if the node is too old to know the question.
	Err    string `json:"error,omitempty"`
	Silent bool   `json:"silent,omitempty"`
}

// A KeyReport is what a node knows of one key.
type KeyReport struct {
	Partition ring.Partition `json:"partition"`
	Holds     bool           `json:"holds"`   // this node decides on it
	Holder    ring.Member    `json:"holder"`  // the holder, as far as the node knows
	Term      Term           `json:"term"`    // the holder's term, as far as the node knows
	Replica   bool           `json:"replica"` // the node keeps a replica of the bucket

	// Bucket describes the bucket if this node is the holder. It is nil if the bucket is full, or
	// if another node holds it.
	Bucket *BucketReport `json:"bucket,omitempty"`

	// Lease and Denial are the node's lease and its cached denial of the key, or nil.
	Lease  *LeaseReport  `json:"lease,omitempty"`
	Denial *DenialReport `json:"denial,omitempty"`

	// Seen has the last decisions on the key at this node, the oldest first, and at most 64. The
	// node keeps them only while somebody watches the key.
	Seen []Sight `json:"seen,omitempty"`
}

// A BucketReport is the level of a bucket.
type BucketReport struct {
	Limit string        `json:"limit"`
	Burst int64         `json:"burst"`
	Level int64         `json:"level"`             // tokens
	Full  time.Duration `json:"full_ns"`           // the time until it is full if no request comes, or bucket.Never for a quota
	Lent  int64         `json:"lent,omitempty"`    // tokens that others may spend
	For   time.Duration `json:"lent_ns,omitempty"` // the time until the last lease ends
}

// A LeaseReport is a node's lease of a key.
type LeaseReport struct {
	Holder ring.Member   `json:"holder"`
	Left   int64         `json:"left"`    // tokens
	For    time.Duration `json:"left_ns"` // the time until the lease ends
	Spends uint64        `json:"spends"`  // checks that it allowed
}

// A DenialReport is a denial that a node repeats.
type DenialReport struct {
	Holder ring.Member   `json:"holder"`
	Limit  string        `json:"limit"`
	Cost   int64         `json:"cost"`
	For    time.Duration `json:"left_ns"` // the time until the node asks the holder again
}

// Report runs the commands in q, and reports the rest. Most of the report is empty before the node
// has joined.
func (n *Node) Report(q Question) Report {
	defer n.guard.Catch(nil)
	s := n.Status()
	begunAnew := n.runCommands(commands{forget: q.Forget, unknownTotal: q.Unknown, beginAnew: q.BeginAnew})
	r := n.describe(&s, q)
	r.BegunAnew = begunAnew
	return r
}

// commands are the changes that a Question carries.
type commands struct {
	forget       []ring.Member
	unknownTotal int
	beginAnew    bool
}

func (n *Node) runCommands(c commands) (begunAnew int) {
	if len(c.forget) > 0 {
		n.membership.forgetMembers(c.forget)
	}
	if c.unknownTotal > 0 {
		n.unknown.setUnknown(c.unknownTotal)
	}
	if c.beginAnew {
		begunAnew = n.unknown.beginAnew()
	}
	return begunAnew
}

// describe returns the report for q, and ignores its commands.
func (n *Node) describe(s *Status, q Question) Report {
	r := Report{
		Node: n.self.name, Boot: n.self.boot, Version: n.self.config.Version, Role: s.Role, Ready: s.Ready, Deciding: s.Deciding, Members: len(s.Members),
		Epoch: s.Epoch, Policy: s.Policy, Uptime: s.Uptime, Partitions: s.Partitions, Wanted: s.Wanted, Keys: s.Keys,
		Reserved: s.Reservations, Evicted: s.Evicted, Leases: n.borrower.Count(), Decisions: n.Decisions(), Served: n.self.hasServed(),
	}
	r.SteppedDown, r.RejectedReload = s.SteppedDown == s.Node, s.RejectedReload
	r.Unknown, r.JournalFails = len(n.store.UnknownPartitions()), s.State != nil && s.State.JournalErr != ""
	if q.Upgraded {
		r.Upgraded = driver.Read(n.driver, func(c *core.Core) int { return core.UpgradeOf(c).Merged() })
	}
	if q.Schedulers {
		r.Schedulers = n.scheduler.Stats()
	}
	if q.Hot > 0 {
		r.Hot = n.hot.List(min(q.Hot, maxReportedHot))
	}
	if q.Holds && s.Deciding {
		r.Holds = make([]byte, (n.driver.Partitions()+7)/8)
		for p := range n.driver.Partitions() {
			if n.driver.Holds(ring.Partition(p)) {
				r.Holds[p/8] |= 1 << (p % 8)
			}
		}
	}
	if q.Events {
		if q.Boot == n.self.boot {
			r.Events, r.Lost, _ = n.self.events.After(q.After, maxReportedEvents)
		} else {
			r.Events = n.self.events.Latest(maxReportedEvents)
		}
	}
	if q.Key != "" {
		r.Key = n.reportKey(q.Key, q.Seen)
	}
	return r
}

// reportKey reports on key, including its decisions after the given sequence number. It returns nil
// before the node has joined, and for an invalid key.
func (n *Node) reportKey(key string, seen uint64) *KeyReport {
	v := n.peers.View()
	if v == nil || bucket.CheckKey(key) != nil {
		return nil
	}
	now, h := n.self.now(), ring.Hash(key)
	p := v.Table.Partition(h)
	k := &KeyReport{Partition: p, Holds: n.driver.Holds(p) && n.driver.IsDeciding(now)}
	k.Holder, k.Term = n.driver.Route(p)
	_, k.Replica = n.replicas.State(now, int(p), key)
	if k.Holds {
		k.Bucket = reportBucket(n.store, now, p, key)
	}
	if l := n.borrower.Find(h, key); l != nil {
		if left, until := l.Tokens(); now < until {
			k.Lease = &LeaseReport{Holder: l.Holder(), Left: left, For: until.Sub(now), Spends: l.Spends()}
		}
	}
	k.Denial = (*DenialReport)(n.denials.Describe(now, h, key))
	k.Seen = n.checker.watches.Watch(now, key, seen)
	return k
}

// reportBucket reports on the bucket of key, or returns nil if it is full.
func reportBucket(store *bucket.Store, now bucket.Instant, p ring.Partition, key string) *BucketReport {
	st, ok := store.State(now, int(p), key)
	if !ok {
		return nil
	}
	b := &BucketReport{Limit: st.Limit.String(), Burst: st.Limit.Burst, For: st.LentFor}
	if st.LentFor > 0 { // otherwise st.Lent has only the tokens of lost leases
		b.Lent = st.Lent
	}
	peek := bucket.Request{Key: key, Limit: st.Limit}
	var d bucket.Decision
	if err := store.TakeInto(now, int(p), &peek, &d); err == nil { // the error would be that the bucket has just moved
		b.Level, b.Full = d.Remaining, d.ResetAfter
	}
	return b
}

// onReport serves a Question or a Lookup from another node.
func (n *Node) onReport(a *Ask) {
	var q struct {
		Question
		lookupRequest
	}
	if err := json.Unmarshal(a.Body, &q); err != nil {
		a.Answer.Status, a.Answer.Reason = Invalid, "the query is not JSON: "+err.Error()
		return
	}
	var (
		body []byte
		err  error
	)
	if q.Lookup != nil {
		body, err = n.onLookup(q.lookupRequest)
	} else {
		body, err = n.encodeReport(q.Question)
	}
	switch {
	case err != nil:
		a.Answer.Status, a.Answer.Reason = Invalid, err.Error()
	case len(body) > MaxBody:
		a.Answer.Status, a.Answer.Reason = Invalid, fmt.Sprintf("the report has %d bytes, expected at most %d", len(body), MaxBody)
	default:
		a.Answer.Status, a.Answer.Holder, a.Answer.Body = Decided, n.self.name, body
	}
}

// encodeReport returns the response to q as JSON. It reports less about schedulers if it is too
// long for a message, then fewer hot keys, and then fewer events. The sender gets the other events
// with its next question.
func (n *Node) encodeReport(q Question) ([]byte, error) {
	for r := n.Report(q); ; {
		switch body, err := json.Marshal(r); {
		case err != nil || len(body) <= MaxBody || len(r.Schedulers)+len(r.Hot) == 0 && len(r.Events) <= 1:
			return body, err
		case len(r.Schedulers) > 0:
			r.Schedulers = halveSchedulers(r.Schedulers)
		case len(r.Hot) > 0:
			r.Hot = r.Hot[:len(r.Hot)/2]
		default:
			r.Events = r.Events[:len(r.Events)/2]
		}
	}
}

// halveSchedulers halves the longest lists of instances, and keeps those with the most waiters.
// If there are none, it drops half of the schedulers.
func halveSchedulers(all []schedule.Stats) []schedule.Stats {
	longest := 0
	for i := range all {
		longest = max(longest, len(all[i].Instances))
	}
	if longest == 0 {
		return all[:len(all)/2]
	}
	for i := range all {
		slices.SortStableFunc(all[i].Instances, func(a, b schedule.InstanceStats) int { return cmp.Compare(b.Waiters, a.Waiters) })
		all[i].Instances = all[i].Instances[:min(len(all[i].Instances), longest/2)]
	}
	return all
}

// Reports asks all members, including this one, and returns their reports in order of their ids.
// The function q returns the question for each member. If a member has not responded after half a
// second, or when ctx ends, its report has an Err. Reports returns ErrNotReady before the node has
// joined.
func (n *Node) Reports(ctx context.Context, q func(ring.Member) Question) (_ []Report, err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return nil, ErrNotReady
	}
	reports := make([]Report, len(v.Members))
	var all sync.WaitGroup
	for i, m := range v.Members {
		if m.Conn == nil {
			reports[i] = n.Report(q(m.ID))
			continue
		}
		crash.Go(n.guard.Context(ctx), &all, func() { reports[i] = n.forwarder.requestReport(ctx, m, q(m.ID)) })
	}
	all.Wait()
	slices.SortFunc(reports, func(a, b Report) int { return cmp.Compare(a.Node, b.Node) })
	return reports, nil
}

// requestReport returns m's response to q.
func (f *forwarder) requestReport(ctx context.Context, m *peers.Member, q Question) Report {
	var r Report
	if isSilent, err := f.callJSON(ctx, m, q, &r); err != nil {
		return Report{Node: m.ID, Role: roleOf(m.Member), Policy: telemetry.PolicyHash(m.Policy), Err: err.Error(), Silent: isSilent}
	}
	r.Node, r.Err, r.Silent = m.ID, "", false
	return r
}

// callJSON sends question to m in an OpReport, and decodes the body of the response. After an
// error, isSilent is false if m has rejected the Ask.
func (f *forwarder) callJSON(ctx context.Context, m *peers.Member, question, answer any) (isSilent bool, _ error) {
	body, err := json.Marshal(question)
	if err != nil {
		return true, err
	}
	if len(body) > MaxBody {
		return true, fmt.Errorf("the query has %d bytes, expected at most %d", len(body), MaxBody)
	}
	ask := f.peers.NewAsk(OpReport)
	ask.Body, ask.Wait = body, reportWait
	m.Conn.Ask(ask)
	if err := awaitAsk(ctx, ask); err != nil {
		return true, err // the transport still uses the Ask
	}
	defer f.peers.ReleaseAsk(ask)
	switch {
	case ask.Err != nil:
		return true, ask.Err
	case ask.Answer.Status != Decided:
		return false, fmt.Errorf("its version does not support reports: %s", ask.Answer.Reason)
	}
	return true, json.Unmarshal(ask.Answer.Body, answer)
}

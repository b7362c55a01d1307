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
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

const (
	maxReportedHot    = 100
	maxReportedEvents = 100

	reportWait = 500 * time.Millisecond
)

// report runs the commands in q, and reports the rest. Most of the report is empty before the node
// has joined.
func (n *Node) report(q ReportQuery) Report {
	defer n.guard.Catch(nil)
	s := n.Status()
	begunAnew := n.runCommands(commands{forget: q.Forget, unknownTotal: q.Unknown, beginAnew: q.BeginAnew})
	r := n.describe(&s, q)
	r.BegunAnew = begunAnew
	return r
}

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
		begunAnew = n.unknown.writeOff()
	}
	return begunAnew
}

func (n *Node) describe(s *Status, q ReportQuery) Report {
	r := Report{
		Node: n.self.name, Boot: n.self.boot, Version: n.self.config.Version, Role: s.Role, Ready: s.Ready,
		Deciding: s.Deciding, Members: len(s.Members),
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

// reportKey returns nil before the node has joined, and for an invalid key.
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

// reportBucket returns nil for a full bucket.
func reportBucket(store *store.Store, now bucket.Instant, p ring.Partition, key string) *BucketReport {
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
	if err := store.TakeInto(now, int(p), &peek, &d); err == nil { // fails only if the bucket has just moved
		b.Level, b.Full = d.Remaining, d.ResetAfter
	}
	return b
}

// A reportRequest is the body of an OpReport. It has one of its two parts.
type reportRequest struct {
	ReportQuery
	lookupRequest
}

// onReport serves a ReportQuery or a Lookup from another node.
func (n *Node) onReport(req *protocol.Request) {
	var q reportRequest
	if err := json.Unmarshal(req.Body, &q); err != nil {
		req.Response.Status, req.Response.Reason = protocol.Invalid, "the query is not JSON: "+err.Error()
		return
	}
	var (
		body []byte
		err  error
	)
	if q.Lookup != nil {
		body, err = n.onLookup(q.lookupRequest)
	} else {
		body, err = n.encodeReport(q.ReportQuery)
	}
	switch {
	case err != nil:
		req.Response.Status, req.Response.Reason = protocol.Invalid, err.Error()
	case len(body) > protocol.MaxBody:
		req.Response.Status, req.Response.Reason = protocol.Invalid, fmt.Sprintf("the report has %d bytes, expected at most %d", len(body), protocol.MaxBody)
	default:
		req.Response.Status, req.Response.Holder, req.Response.Body = protocol.Decided, n.self.name, body
	}
}

// encodeReport truncates the report to fit in a message. The next query gets the omitted events.
func (n *Node) encodeReport(q ReportQuery) ([]byte, error) {
	for r := n.report(q); ; {
		switch body, err := json.Marshal(r); {
		case err != nil || len(body) <= protocol.MaxBody || len(r.Schedulers)+len(r.Hot) == 0 && len(r.Events) <= 1:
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

// Reports queries all members, including this one, with q's ReportQuery for each. Results are sorted
// by ID. A report has an Err after half a second without a response, or if ctx ends. It returns
// ErrNotReady before the node has joined.
func (n *Node) Reports(ctx context.Context, q func(ring.Member) ReportQuery) (_ []Report, err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return nil, ErrNotReady
	}
	reports := make([]Report, len(v.Members))
	var all sync.WaitGroup
	for i, m := range v.Members {
		if m.Conn == nil {
			reports[i] = n.report(q(m.ID))
			continue
		}
		crash.Go(n.guard.Context(ctx), &all, func() { reports[i] = n.forwarder.requestReport(ctx, m, q(m.ID)) })
	}
	all.Wait()
	slices.SortFunc(reports, func(a, b Report) int { return cmp.Compare(a.Node, b.Node) })
	return reports, nil
}

func (f *forwarder) requestReport(ctx context.Context, m *peers.Member, q ReportQuery) Report {
	var r Report
	if isSilent, err := f.callJSON(ctx, m, q, &r); err != nil {
		return Report{Node: m.ID, Role: roleOf(m.Member), Policy: telemetry.PolicyHash(m.Policy), Err: err.Error(), Silent: isSilent}
	}
	r.Node, r.Err, r.Silent = m.ID, "", false
	return r
}

// callJSON does an OpReport round trip. After an error, isSilent is false if m rejected the request.
func (f *forwarder) callJSON(ctx context.Context, m *peers.Member, request, response any) (isSilent bool, _ error) {
	body, err := json.Marshal(request)
	if err != nil {
		return true, err
	}
	if len(body) > protocol.MaxBody {
		return true, fmt.Errorf("the query has %d bytes, expected at most %d", len(body), protocol.MaxBody)
	}
	req := f.peers.NewRequest(protocol.OpReport)
	req.Body, req.Wait = body, reportWait
	m.Conn.Send(req)
	if err := awaitRequest(ctx, req); err != nil {
		return true, err // the transport still uses the Request
	}
	defer f.peers.ReleaseRequest(req)
	switch {
	case req.Err != nil:
		return true, req.Err
	case req.Response.Status != protocol.Decided:
		return false, fmt.Errorf("its version does not support reports: %s", req.Response.Reason)
	}
	return true, json.Unmarshal(req.Response.Body, response)
}

package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/ring"
)

// A scheduler queues calls to a rate-limited upstream, and serves their tenants fairly.

const (
	schedulerWindow = 10 * time.Second // period over which a scheduler's rates and waits are averaged
	queuesShown     = 10               // per scheduler
)

// A schedulerView describes one scheduler across the cluster. Rates are per second.
type schedulerView struct {
	Name     string        `json:"name"`
	Waiting  int           `json:"waiting"`
	Served   float64       `json:"served"`
	Rejected float64       `json:"rejected"`
	Canceled float64       `json:"canceled"`
	Local    float64       `json:"local"`   // calls scheduled without the holder
	Wait     time.Duration `json:"wait_ns"` // mean of the served requests
	Queues   []queueView   `json:"queues"`  // longest first; null if the client is not an admin
}

// A queueView describes the instance of a scheduler for one key.
type queueView struct {
	Key     string        `json:"key"`
	Node    ring.Member   `json:"node"`
	Waiting int           `json:"waiting"`
	Paused  time.Duration `json:"paused_ns"`
	Limits  []learnedView `json:"limits"`
	Tenants []tenantView  `json:"tenants"`

	Upstreams []upstreamView `json:"upstreams"`
}

type upstreamView struct {
	Name    string        `json:"name"`
	Running int           `json:"running"`
	Served  uint64        `json:"served"`
	Paused  time.Duration `json:"paused_ns"`
	Down    bool          `json:"down"`
}

// A learnedView compares a configured limit with the one learned from the upstream's responses.
type learnedView struct {
	Name       string `json:"name"`
	Configured string `json:"configured"`
	Learned    string `json:"learned"`
}

type tenantView struct {
	Name    string  `json:"name"`
	Waiting int     `json:"waiting"`
	Share   float64 `json:"share"`
}

// A schedulerHistory merges the members' scheduler statistics, and keeps their recent counters to
// compute rates. The zero value is ready.
type schedulerHistory struct {
	polls []schedulerPoll // within schedulerWindow, at most one per second
}

type schedulerPoll struct {
	at     time.Time
	counts map[memberRun]map[string]schedulerCounts // by scheduler name
}

// A memberRun identifies one process of a member, because a restart resets its counters.
type memberRun struct {
	member ring.Member
	boot   uint64
}

type schedulerCounts struct{ served, rejected, canceled, local, waited float64 }

// merge records one poll, and returns its schedulers sorted by name.
func (h *schedulerHistory) merge(now time.Time, reports []cluster.Report) []schedulerView {
	h.polls = slices.DeleteFunc(h.polls, func(p schedulerPoll) bool { return now.Sub(p.at) > schedulerWindow })
	poll := schedulerPoll{now, map[memberRun]map[string]schedulerCounts{}}
	views := map[string]schedulerView{}
	for i := range reports {
		r := &reports[i]
		run, counts := memberRun{r.Node, r.Boot}, map[string]schedulerCounts{}
		poll.counts[run] = counts
		for j := range r.Schedulers {
			s := &r.Schedulers[j]
			v := views[s.Name]
			v.addQueues(r.Node, s)
			counts[s.Name] = countsOf(s)
			if before, at, ok := h.oldest(run, s.Name); ok && now.After(at) {
				v.addRates(before, counts[s.Name], now.Sub(at))
			}
			views[s.Name] = v
		}
	}
	if len(h.polls) == 0 || now.Sub(h.polls[len(h.polls)-1].at) >= time.Second {
		h.polls = append(h.polls, poll)
	}
	return slices.SortedFunc(maps.Values(views), func(a, b schedulerView) int { return cmp.Compare(a.Name, b.Name) })
}

// oldest returns the earliest counters of a scheduler at one member.
func (h *schedulerHistory) oldest(run memberRun, name string) (_ schedulerCounts, at time.Time, ok bool) {
	for _, p := range h.polls {
		if counts, found := p.counts[run][name]; found {
			return counts, p.at, true
		}
	}
	return schedulerCounts{}, time.Time{}, false
}

func countsOf(s *schedule.Stats) schedulerCounts {
	c := schedulerCounts{served: float64(s.Served), canceled: float64(s.Left), local: float64(s.Local), waited: float64(s.Waited)}
	for _, n := range s.Rejected {
		c.rejected += float64(n)
	}
	return c
}

// addRates adds the growth of one member's counters.
func (v *schedulerView) addRates(before, after schedulerCounts, elapsed time.Duration) {
	rate := func(from, to float64) float64 { return max(to-from, 0) / elapsed.Seconds() }
	waited := float64(v.Wait)*v.Served + rate(before.waited, after.waited)
	v.Served += rate(before.served, after.served)
	if v.Served > 0 {
		v.Wait = time.Duration(waited / v.Served)
	}
	v.Rejected += rate(before.rejected, after.rejected)
	v.Canceled += rate(before.canceled, after.canceled)
	v.Local += rate(before.local, after.local)
}

// addQueues adds one member's waiters and instances, and keeps the longest queues.
func (v *schedulerView) addQueues(node ring.Member, s *schedule.Stats) {
	v.Name = s.Name
	v.Waiting += s.Waiters
	for _, in := range s.Instances {
		q := queueView{Key: keyparts.Show(in.Key), Node: node, Waiting: in.Waiters, Paused: in.Paused}
		if parts, ok := strings.CutPrefix(in.Key, "scheduler/"+s.Name+"/"); ok {
			q.Key = showParts(parts)
		}
		for _, l := range in.Limits {
			q.Limits = append(q.Limits, learnedView{l.Name, l.Configured.String(), l.Learned.String()})
		}
		for _, t := range in.Tenants {
			q.Tenants = append(q.Tenants, tenantView{showParts(t.Tenant), t.Waiters, t.Share})
		}
		for _, u := range in.Upstreams {
			q.Upstreams = append(q.Upstreams, upstreamView(u))
		}
		v.Queues = append(v.Queues, q)
	}
	slices.SortStableFunc(v.Queues, func(a, b queueView) int {
		return cmp.Or(cmp.Compare(b.Waiting, a.Waiting), cmp.Compare(b.Paused, a.Paused), cmp.Compare(a.Key, b.Key))
	})
	v.Queues = v.Queues[:min(len(v.Queues), queuesShown)]
}

// showParts decodes the key parts that a policy has encoded. Other text, such as a tenant from the
// Go API, is returned unchanged.
func showParts(parts string) string {
	if text, ok := strings.CutPrefix(keyparts.Show("1:x"+parts), "x: "); ok && parts != "" { // Show expects a limit's name first
		return text
	}
	return parts
}

// visibleSchedulers omits the queues unless admin is set, because keys and tenants name callers.
func visibleSchedulers(views []schedulerView, admin bool) []schedulerView {
	if !admin {
		views = slices.Clone(views)
		for i := range views {
			views[i].Queues = nil
		}
	}
	return views
}

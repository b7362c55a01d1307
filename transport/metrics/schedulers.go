package metrics

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/transport/peer"
)

// A scheduler queues calls to a rate-limited upstream, and serves their tenants fairly. A learned
// limit is a configured limit as lowered by the upstream's responses.

// rankedTenants is how many tenants of a scheduler are exported. They are labeled by rank, because
// their names are unbounded and only for admins.
const rankedTenants = 5

// schedulersTable returns the metrics about schedulers. Package schedule bounds the number of their names.
func schedulersTable() []Metric {
	each := func(read func(*schedule.Stats, put)) func(*Moment, put) {
		return func(m *Moment, put put) {
			for i := range m.Schedulers {
				read(&m.Schedulers[i], put)
			}
		}
	}
	eachUpstream := func(value func(schedule.UpstreamStats) float64) func(*Moment, put) {
		return each(func(s *schedule.Stats, put put) {
			for name, u := range mergeUpstreams(s) {
				put(value(u), s.Name, name)
			}
		})
	}
	return []Metric{
		gauges("noria_scheduler_waiting", "Queue length: requests waiting for their turn at this node.",
			[]string{"scheduler"}, each(func(s *schedule.Stats, put put) { put(float64(s.Waiters), s.Name) })),
		histograms("noria_scheduler_wait_seconds", "Time that admitted requests waited for their turn.",
			[]string{"scheduler"}, func(m *Moment, put putHistogram) {
				for i := range m.Schedulers {
					put(waitHistogram(&m.Schedulers[i]), m.Schedulers[i].Name)
				}
			}),
		counters("noria_scheduler_requests_total",
			"Requests that left the queue, by result: served, canceled (by the client), or rejected as full, too_late, paused or unavailable.",
			[]string{"scheduler", "result"}, each(putSchedulerResults)),
		counters("noria_scheduler_local_turns_total", "Turns ordered by this node alone, because the scheduler's holder was unavailable.",
			[]string{"scheduler"}, each(func(s *schedule.Stats, put put) { put(float64(s.Local), s.Name) })),
		gauges("noria_scheduler_tenant_share_ratio",
			"Share of recent use by the five largest tenants, in the longest queue that this node orders. Rank 1 is the largest; the console shows their names.",
			[]string{"scheduler", "rank"}, each(putTenantShares)),
		gauges("noria_scheduler_learned_limit_ratio",
			"Rate learned from the upstream divided by the configured rate; the lowest among the queues that this node orders.",
			[]string{"scheduler", "limit"}, each(putLearnedLimits)),
		gauges("noria_scheduler_paused_seconds",
			"Time left of a pause that the upstream requested; the longest among the queues that this node orders.",
			[]string{"scheduler"}, each(putLongestPause)),
		gauges("noria_scheduler_upstream_running",
			"Requests running at an upstream, from all gateways; the sum over the 20 most recently active queues that this node orders.",
			[]string{"scheduler", "upstream"}, eachUpstream(func(u schedule.UpstreamStats) float64 { return float64(u.Running) })),
		gauges("noria_scheduler_upstream_paused_seconds",
			"Time left of an upstream's pause for all tenants; the longest among the queues that this node orders.",
			[]string{"scheduler", "upstream"}, eachUpstream(func(u schedule.UpstreamStats) float64 { return u.Paused.Seconds() })),
		gauges("noria_scheduler_upstream_down",
			"1 if the upstream has an outage in any queue that this node orders. It ends when a request of that queue succeeds there. Health checks do not affect it.",
			[]string{"scheduler", "upstream"}, eachUpstream(func(u schedule.UpstreamStats) float64 { return boolToFloat(u.Down) })),
	}
}

// waitHistogram converts the cumulative counts of s.
func waitHistogram(s *schedule.Stats) peer.Histogram {
	h, below := peer.Histogram{Sum: s.Waited.Seconds()}, uint64(0)
	for _, w := range s.Waits {
		h.Bounds, h.Counts = append(h.Bounds, w.AtMost.Seconds()), append(h.Counts, w.Count-below)
		below = w.Count
	}
	h.Counts = append(h.Counts, s.Served-below)
	return h
}

// putSchedulerResults also exports zeros, so that rate() sees the first rejection.
func putSchedulerResults(s *schedule.Stats, put put) {
	put(float64(s.Served), s.Name, "served")
	put(float64(s.Left), s.Name, "canceled")
	for _, reason := range []schedule.Reason{schedule.Full, schedule.TooLate, schedule.Paused, schedule.Unavailable} {
		put(float64(s.Rejected[reason]), s.Name, string(reason))
	}
}

func putTenantShares(s *schedule.Stats, put put) {
	if len(s.Instances) == 0 {
		return
	}
	longest := slices.MaxFunc(s.Instances, func(a, b schedule.InstanceStats) int { return cmp.Compare(a.Waiters, b.Waiters) })
	tenants := slices.SortedFunc(slices.Values(longest.Tenants), func(a, b schedule.TenantStats) int {
		return cmp.Compare(b.Share, a.Share)
	})
	for i, t := range tenants[:min(len(tenants), rankedTenants)] {
		put(t.Share, s.Name, strconv.Itoa(i+1))
	}
}

func putLearnedLimits(s *schedule.Stats, put put) {
	lowest := map[string]float64{}
	for _, instance := range s.Instances {
		for _, l := range instance.Limits {
			if l.Configured.Tokens == 0 { // not a rate
				continue
			}
			ratio := float64(l.Learned.Tokens) / float64(l.Configured.Tokens) * (float64(l.Configured.Per) / float64(l.Learned.Per))
			if other, ok := lowest[l.Name]; !ok || ratio < other {
				lowest[l.Name] = ratio
			}
		}
	}
	for name, ratio := range lowest {
		put(ratio, s.Name, name)
	}
}

func putLongestPause(s *schedule.Stats, put put) {
	var longest time.Duration
	for _, instance := range s.Instances {
		longest = max(longest, instance.Paused)
	}
	put(longest.Seconds(), s.Name)
}

// mergeUpstreams combines the load and state of each upstream across the queues of s.
func mergeUpstreams(s *schedule.Stats) map[string]schedule.UpstreamStats {
	byName := map[string]schedule.UpstreamStats{}
	for _, instance := range s.Instances {
		for _, u := range instance.Upstreams {
			other := byName[u.Name]
			byName[u.Name] = schedule.UpstreamStats{
				Running: u.Running + other.Running, Paused: max(u.Paused, other.Paused), Down: u.Down || other.Down,
			}
		}
	}
	return byName
}

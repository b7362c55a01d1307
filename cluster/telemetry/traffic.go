package telemetry

import (
	"maps"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// maxCounted bounds the tracked limits. Those idle for a minute are evicted.
	maxCounted = 4096

	// minute is the number of seconds that a Tally covers.
	minute = 60

	// seenPerShard retains about 100,000 to 200,000 callers.
	seenPerShard = 100_000/recentShards + 1
)

// A Who identifies the sender of a request: by ID, or by address if it has no ID. The zero value is an unknown sender.
type Who struct {
	ID       string     `json:"id,omitempty"`
	Namesake bool       `json:"namesake,omitempty"` // the ID, from a token or proxy, equals that of an API key
	Address  netip.Addr `json:"address,omitzero"`
}

// A Caller has the tier and organization of a sender's last request.
type Caller struct {
	Who  Who       `json:"who"`
	Tier string    `json:"tier,omitempty"`
	Org  string    `json:"org,omitempty"`
	At   time.Time `json:"at"`
}

// A Tally counts the requests under one limit. Requests includes Refusals.
type Tally struct {
	Requests int64 `json:"requests"`
	Refusals int64 `json:"refusals"`
}

// Traffic records request counts, callers and recent rejections for named limits, in bounded
// memory. The zero value is ready for concurrent use.
type Traffic struct {
	seen recentMap[callerRecord]

	// Separate, so that forged addresses cannot evict identified senders.
	identified, anonymous recentMap[[]Refusal]

	counters atomic.Pointer[map[string]*counter] // by limit name; copy-on-write

	mu     sync.Mutex
	second int64 // of the last Update; guarded by mu
}

type callerRecord struct {
	tier, org string
	at        int64 // Unix nanoseconds
}

// A counter is one limit's cumulative counts.
type counter struct {
	requests, rejections atomic.Int64
	past                 [minute]Tally // at the start of each second; guarded by Traffic.mu
}

// Count counts a request under the named limit, and whether that limit rejected it.
func (t *Traffic) Count(limit string, isRejected bool) {
	c := t.allCounters()[limit]
	if c == nil {
		if c = t.addCounter(limit); c == nil {
			return
		}
	}
	c.requests.Add(1)
	if isRejected {
		c.rejections.Add(1)
	}
}

func (t *Traffic) allCounters() map[string]*counter {
	if all := t.counters.Load(); all != nil {
		return *all
	}
	return nil
}

// addCounter returns nil at capacity.
func (t *Traffic) addCounter(limit string) *counter {
	t.mu.Lock()
	defer t.mu.Unlock()
	old := t.allCounters()
	if c := old[limit]; c != nil || len(old) >= maxCounted {
		return c
	}
	c := new(counter)
	all := map[string]*counter{strings.Clone(limit): c}
	maps.Copy(all, old)
	t.counters.Store(&all)
	return c
}

func (c *counter) total() Tally { return Tally{c.requests.Load(), c.rejections.Load()} }

// Update advances the window of Tallies. Call it at least once per second.
func (t *Traffic) Update(now bucket.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	second, all := int64(now)/int64(time.Second), t.allCounters()
	if second <= t.second {
		return
	}
	for _, c := range all {
		for s := max(t.second, second-minute) + 1; s <= second; s++ {
			c.past[s%minute] = c.total()
		}
	}
	t.second = second
	if len(all) >= maxCounted {
		busy := maps.Clone(all)
		maps.DeleteFunc(busy, func(_ string, c *counter) bool { return t.lastMinute(c) == Tally{} })
		t.counters.Store(&busy)
	}
}

// lastMinute requires t.mu.
func (t *Traffic) lastMinute(c *counter) Tally {
	now, then := c.total(), c.past[(t.second+1)%minute]
	return Tally{now.Requests - then.Requests, now.Refusals - then.Refusals}
}

// Tallies returns the last minute's counts by limit name, omitting idle limits.
func (t *Traffic) Tallies() map[string]Tally {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]Tally{}
	for limit, c := range t.allCounters() {
		if last := t.lastMinute(c); last != (Tally{}) {
			all[limit] = last
		}
	}
	return all
}

// AddCaller records c as the last request of c.Who.
func (t *Traffic) AddCaller(c Caller) {
	t.seen.update(hashOf(&t.seen, c.Who), seenPerShard, func(s callerRecord) callerRecord {
		if s.tier != c.Tier || s.org != c.Org {
			s.tier, s.org = strings.Clone(c.Tier), strings.Clone(c.Org)
		}
		s.at = c.At.UnixNano()
		return s
	})
}

// LastSeen returns a sender's last request, if remembered.
func (t *Traffic) LastSeen(who Who) (_ Caller, ok bool) {
	s, ok := t.seen.get(hashOf(&t.seen, who))
	return Caller{Who: who, Tier: s.tier, Org: s.org, At: time.Unix(0, s.at)}, ok
}

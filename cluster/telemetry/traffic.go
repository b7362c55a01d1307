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
	// maxCounted is the largest number of limits whose requests a node counts. A limit without traffic for a minute makes room.
	maxCounted = 4096

	// minute is the number of seconds that a Tally covers.
	minute = 60

	// seenPerShard makes a node remember the last 100,000 callers or so, and at most twice as many.
	seenPerShard = 100_000/recentShards + 1
)

// A Who identifies the sender of a request: by ID, or by address if it has no ID. The zero value is an unknown sender.
type Who struct {
	ID       string     `json:"id,omitempty"`
	Namesake bool       `json:"namesake,omitempty"` // the ID is from a token or a proxy, and an API key has the same one
	Address  netip.Addr `json:"address,omitzero"`
}

// A Caller has the tier and the organisation of a sender's last request.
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

// Traffic records the requests that a node has judged by named limits: their number, their callers and the last refusals. Its
// memory is bounded. The zero value is ready to use, and the methods are safe for concurrent use.
type Traffic struct {
	seen recent[sighting]

	// Anybody can make up addresses, so the refusals of senders without an ID evict no others.
	named, nameless recent[[]Refusal]

	counters atomic.Pointer[map[string]*counter] // by the name of the limit; the map is replaced and never changed

	mu     sync.Mutex
	second int64 // of the last Update; guarded by mu
}

// A sighting is a Caller in its compact form.
type sighting struct {
	tier, org string
	at        int64 // Unix nanoseconds
}

// A counter counts the requests under one limit since it was made.
type counter struct {
	requests, refusals atomic.Int64
	past               [minute]Tally // the counts at the beginning of each of the last seconds; guarded by Traffic.mu
}

// Count counts one request under the limit with the given name. The argument isRefused is true if this limit has refused it.
func (t *Traffic) Count(limit string, isRefused bool) {
	c := t.allCounters()[limit]
	if c == nil {
		if c = t.addCounter(limit); c == nil {
			return
		}
	}
	c.requests.Add(1)
	if isRefused {
		c.refusals.Add(1)
	}
}

func (t *Traffic) allCounters() map[string]*counter {
	if all := t.counters.Load(); all != nil {
		return *all
	}
	return nil
}

// addCounter returns the counter of a limit, or nil if there is no room for it.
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

func (c *counter) total() Tally { return Tally{c.requests.Load(), c.refusals.Load()} }

// Update moves the minute that Tallies covers. The node calls it at least once a second.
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

// lastMinute returns the counts of c in the last minute. The caller holds t.mu.
func (t *Traffic) lastMinute(c *counter) Tally {
	now, then := c.total(), c.past[(t.second+1)%minute]
	return Tally{now.Requests - then.Requests, now.Refusals - then.Refusals}
}

// Tallies returns the counts of the last minute by the name of the limit. It leaves out limits without requests.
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
	t.seen.update(hashOf(&t.seen, c.Who), seenPerShard, func(s sighting) sighting {
		if s.tier != c.Tier || s.org != c.Org {
			s.tier, s.org = strings.Clone(c.Tier), strings.Clone(c.Org)
		}
		s.at = c.At.UnixNano()
		return s
	})
}

// LastSeen returns the last request of a sender. ok is false if the node does not remember one.
func (t *Traffic) LastSeen(who Who) (_ Caller, ok bool) {
	s, ok := t.seen.get(hashOf(&t.seen, who))
	return Caller{Who: who, Tier: s.tier, Org: s.org, At: time.Unix(0, s.at)}, ok
}

package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

const (
	// scanWait is how long Look waits for the scan of a member that responds.
	scanWait = 3 * time.Second

	// The pauses between the Asks for the result of a scan double from pollMin to pollMax.
	pollMin = time.Millisecond
	pollMax = 20 * time.Millisecond
)

// A Lookup asks a node about the buckets that it holds and the requests that it has decided. It
// changes nothing.
type Lookup struct {
	// Patterns make the node scan its keys. It returns up to Most keys for each, or fewer if they
	// do not fit into a message.
	Patterns []bucket.Pattern `json:"patterns,omitempty"`
	Most     int              `json:"most,omitempty"`

	// List makes the node return all keys of one pattern, in as many messages as it takes. Do not
	// combine it with Patterns.
	List *Listing `json:"list,omitempty"`

	// RefusedTo and RefusedAt ask for the last rejections of these senders and at these keys.
	RefusedTo []telemetry.Who  `json:"refused_to,omitempty"`
	RefusedAt []bucket.Pattern `json:"refused_at,omitempty"`

	Levels  []bucket.Match  `json:"levels,omitempty"`  // asks for the level of each key under the limit paired with it
	Callers []telemetry.Who `json:"callers,omitempty"` // asks for the last request of each
	Tallies bool            `json:"tallies,omitempty"` // asks for the counts of the last minute
}

// scanTime returns how long the scan for l may take.
func (l *Lookup) scanTime() time.Duration {
	if l.List != nil {
		return listWait
	}
	return scanWait
}

// Findings are one node's response to a Lookup.
type Findings struct {
	Node ring.Member `json:"-"`
	Err  error       `json:"-"` // the reason why the node has no findings, or nil

	// Matches has an element for each pattern. Searched has a bit for each partition that the scan
	// has covered, as Report.Holds does.
	Matches    []bucket.Matches `json:"matches,omitempty"`
	Searched   []byte           `json:"searched,omitempty"`
	Partitions int              `json:"partitions,omitempty"` // of the whole ring
	Unknown    int              `json:"unknown,omitempty"`    // the number of the node's partitions whose spend is lost

	// Listed has the keys for Lookup.List, unless TooMany is true: more than MaxListed match.
	Listed  []ListedKey `json:"-"`
	TooMany bool        `json:"too_many,omitempty"`
	HasMore bool        `json:"has_more,omitempty"` // see Listing.Batch

	Refusals []telemetry.Refusal        `json:"refusals,omitempty"` // the newest first
	Levels   map[string]bucket.Level    `json:"levels,omitempty"`   // by key, of the keys that the node holds
	Callers  []telemetry.Caller         `json:"callers,omitempty"`
	Tallies  map[string]telemetry.Tally `json:"tallies,omitempty"`
}

// A lookupRequest is the body of an OpReport that has a Lookup.
type lookupRequest struct {
	Lookup *Lookup `json:"lookup,omitempty"`
	Scan   uint64  `json:"scan,omitempty"`   // the same random number in all Asks for one Lookup
	Offset int     `json:"offset,omitempty"` // the number of listed keys that the sender has received
}

// A lookupResponse is the response to a lookupRequest.
type lookupResponse struct {
	Findings *Findings `json:"findings,omitempty"`
	Scanning bool      `json:"scanning,omitempty"` // the sender has to ask again
	Busy     bool      `json:"busy,omitempty"`     // the node has no room for the scan

	Page    []ListedKey `json:"page,omitempty"`    // the keys from lookupRequest.Offset on; the findings follow the last page
	Expired bool        `json:"expired,omitempty"` // the node has dropped the other pages
}

// Traffic returns the node's record of requests by limit and caller. Gateways and other adapters
// write it, and Look reads it.
func (n *Node) Traffic() *telemetry.Traffic { return &n.traffic }

// Look asks each member for which ask returns a Lookup, including this one, and returns their
// findings in order of their ids. It waits half a second for a silent member, three seconds for a
// scan, and 15 for a listing. It returns ErrNotReady before the node has joined.
func (n *Node) Look(ctx context.Context, ask func(ring.Member) *Lookup) (_ []Findings, err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return nil, ErrNotReady
	}
	all := make([]Findings, len(v.Members))
	var asks sync.WaitGroup
	for i, m := range v.Members {
		if l := ask(m.ID); l != nil {
			crash.Go(n.guard.Context(ctx), &asks, func() {
				all[i], all[i].Err = n.awaitFindings(ctx, m, lookupRequest{Lookup: l, Scan: rand.Uint64()})
				all[i].Node = m.ID
				for r := range all[i].Refusals {
					all[i].Refusals[r].Node = m.ID
				}
			})
		}
	}
	asks.Wait()
	all = slices.DeleteFunc(all, func(f Findings) bool { return f.Node == "" })
	slices.SortFunc(all, func(a, b Findings) int { return cmp.Compare(a.Node, b.Node) })
	return all, nil
}

// MaxLevels is the maximum number of keys in one call of Levels.
const MaxLevels = 256

// Levels returns the level of each key under the limit paired with it, by key. It changes nothing.
// It leaves out a key whose holder does not respond or has just changed. It waits and fails as Look
// does.
func (n *Node) Levels(ctx context.Context, keys []bucket.Match) (map[string]bucket.Level, error) {
	v := n.peers.View()
	if v == nil {
		return nil, ErrNotReady
	}
	asks := map[ring.Member]*Lookup{}
	for _, k := range keys {
		p := v.Table.Partition(ring.Hash(k.Key))
		holder, _ := n.driver.Route(p)
		for _, m := range slices.Compact([]ring.Member{holder, v.Table.Target(p)}) { // either may be out of date
			if asks[m] == nil {
				asks[m] = new(Lookup)
			}
			asks[m].Levels = append(asks[m].Levels, k)
		}
	}
	all, err := n.Look(ctx, func(m ring.Member) *Lookup { return asks[m] })
	levels := make(map[string]bucket.Level, len(keys))
	for i := range all {
		maps.Copy(levels, all[i].Levels)
	}
	return levels, err
}

// awaitFindings asks m until it has finished q. A member responds to each Ask immediately, because
// heartbeats and replicas wait behind it.
func (n *Node) awaitFindings(ctx context.Context, m *peers.Member, q lookupRequest) (Findings, error) {
	end := n.self.now() + bucket.Instant(q.Lookup.scanTime())
	var listed []ListedKey
	for pause := pollMin; ; pause = min(2*pause, pollMax) {
		var a lookupResponse
		if m.Conn == nil {
			a = n.serveLookup(q)
		} else if _, err := n.forwarder.callJSON(ctx, m, q, &a); err != nil {
			return Findings{}, fmt.Errorf("it did not respond: %w", err)
		}
		switch {
		case a.Findings != nil:
			a.Findings.Listed = listed
			return *a.Findings, nil
		case a.Busy:
			return Findings{}, fmt.Errorf("it is busy with %d other searches", maxScans)
		case a.Expired, n.self.now() >= end:
			return Findings{}, fmt.Errorf("its search timed out after %v", q.Lookup.scanTime())
		case len(a.Page) > 0:
			listed = append(listed, a.Page...)
			q.Offset = len(listed)
			continue
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return Findings{}, err
		}
	}
}

// serveLookup serves q without waiting for its scan.
func (n *Node) serveLookup(q lookupRequest) lookupResponse {
	l, f := q.Lookup, new(Findings)
	if len(l.Patterns)+len(l.RefusedTo)+len(l.RefusedAt) > 0 || l.List != nil {
		a := n.scans.poll(n.self.now(), q)
		if f = a.Findings; f == nil {
			return a
		}
	}
	f.Levels = n.levelsOf(l.Levels)
	for _, who := range l.Callers {
		if c, ok := n.traffic.LastSeen(who); ok {
			f.Callers = append(f.Callers, c)
		}
	}
	if l.Tallies {
		f.Tallies = n.traffic.Tallies()
	}
	return lookupResponse{Findings: f}
}

// levelsOf returns the levels of those of the given keys that this node decides on.
func (n *Node) levelsOf(keys []bucket.Match) map[string]bucket.Level {
	v, now := n.peers.View(), n.self.now()
	if v == nil || !n.driver.IsDeciding(now) {
		return nil
	}
	levels := make(map[string]bucket.Level, len(keys))
	for _, k := range keys {
		if level, err := n.store.Level(now, int(v.Table.Partition(ring.Hash(k.Key))), k.Key, k.Limit); err == nil {
			levels[k.Key] = level
		}
	}
	return levels
}

// onLookup serves q from another node. It drops keys until the response fits into a message.
func (n *Node) onLookup(q lookupRequest) ([]byte, error) {
	a := n.serveLookup(q)
	for most := q.Lookup.Most / 2; ; most /= 2 {
		body, err := json.Marshal(a)
		if err != nil || len(body) <= MaxBody || most <= 0 || a.Findings == nil {
			return body, err
		}
		for i := range a.Findings.Matches {
			a.Findings.Matches[i].Keep(most)
		}
	}
}

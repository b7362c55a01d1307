package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/scan"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

const (
	scanWait = 3 * time.Second

	// Polling for a scan's result backs off exponentially.
	pollMin = time.Millisecond
	pollMax = 20 * time.Millisecond
)

// A Lookup is a read-only query of a node's buckets and recent requests.
type Lookup struct {
	// Patterns starts a key scan, which returns up to MaxKeys keys each, as far as they fit in a message.
	Patterns []store.Pattern `json:"patterns,omitempty"`
	MaxKeys  int             `json:"most,omitempty"`

	// List requests all keys of one pattern, paginated. Do not combine it with Patterns.
	List *Listing `json:"list,omitempty"`

	// RefusedTo and RefusedAt request recent rejections, by caller and by key.
	RefusedTo []telemetry.Who `json:"refused_to,omitempty"`
	RefusedAt []store.Pattern `json:"refused_at,omitempty"`

	Levels  []store.Match   `json:"levels,omitempty"`  // requests each key's level under its limit
	Callers []telemetry.Who `json:"callers,omitempty"` // requests each caller's last request
	Tallies bool            `json:"tallies,omitempty"` // requests the last minute's counts
}

func (l *Lookup) scanTime() time.Duration {
	if l.List != nil {
		return listWait
	}
	return scanWait
}

// A LookupResult is one node's response to a Lookup.
type LookupResult struct {
	Node ring.Member `json:"-"`
	Err  error       `json:"-"` // why the lookup failed, or nil

	// Matches has one element per pattern. Searched is a bitmap of scanned partitions, like Report.Holds.
	Matches    []store.Matches `json:"matches,omitempty"`
	Searched   []byte          `json:"searched,omitempty"`
	Partitions int             `json:"partitions,omitempty"` // of the whole ring
	Unknown    int             `json:"unknown,omitempty"`    // partitions here whose spend is lost

	// Listed has the keys for Lookup.List, unless TooMany is true: more than MaxListed match.
	Listed  []ListedKey `json:"-"`
	TooMany bool        `json:"too_many,omitempty"`
	HasMore bool        `json:"has_more,omitempty"` // see Listing.Batch

	Refusals []telemetry.Refusal        `json:"refusals,omitempty"` // the newest first
	Levels   map[string]store.Level     `json:"levels,omitempty"`   // by key, of the keys that the node holds
	Callers  []telemetry.Caller         `json:"callers,omitempty"`
	Tallies  map[string]telemetry.Tally `json:"tallies,omitempty"`
}

// A lookupRequest is the body of an OpReport that has a Lookup.
type lookupRequest struct {
	Lookup *Lookup `json:"lookup,omitempty"`
	Scan   uint64  `json:"scan,omitempty"`   // random ID, the same in all polls
	Offset int     `json:"offset,omitempty"` // keys received so far
}

type lookupResponse struct {
	Result   *LookupResult `json:"findings,omitempty"`
	Scanning bool          `json:"scanning,omitempty"` // poll again
	Busy     bool          `json:"busy,omitempty"`     // the scan queue is full

	Page    []ListedKey `json:"page,omitempty"`    // the keys from lookupRequest.Offset on; Result follows the last page
	Expired bool        `json:"expired,omitempty"` // the remaining pages were dropped
}

// Traffic returns the node's record of requests by limit and caller. Gateways and other adapters
// write it, and Lookup reads it.
func (n *Node) Traffic() *telemetry.Traffic { return &n.traffic }

// Lookup queries each member, including this one, for which ask returns a Lookup. Results are sorted
// by ID. Timeouts are 0.5 s for a silent member, 3 s for a scan, and 15 s for a listing. It returns
// ErrNotReady before the node has joined.
func (n *Node) Lookup(ctx context.Context, ask func(ring.Member) *Lookup) (_ []LookupResult, err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return nil, ErrNotReady
	}
	all := make([]LookupResult, len(v.Members))
	var asks sync.WaitGroup
	for i, m := range v.Members {
		if l := ask(m.ID); l != nil {
			crash.Go(n.guard.Context(ctx), &asks, func() {
				all[i], all[i].Err = n.awaitLookupResult(ctx, m, lookupRequest{Lookup: l, Scan: rand.Uint64()})
				all[i].Node = m.ID
				for r := range all[i].Refusals {
					all[i].Refusals[r].Node = m.ID
				}
			})
		}
	}
	asks.Wait()
	all = slices.DeleteFunc(all, func(f LookupResult) bool { return f.Node == "" })
	slices.SortFunc(all, func(a, b LookupResult) int { return cmp.Compare(a.Node, b.Node) })
	return all, nil
}

// MaxLevels is the maximum number of keys in one call of Levels.
const MaxLevels = 256

// Levels reads each key's level under its limit, omitting keys whose holder is unresponsive or has
// just changed. It waits and fails as Lookup does.
func (n *Node) Levels(ctx context.Context, keys []store.Match) (map[string]store.Level, error) {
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
	all, err := n.Lookup(ctx, func(m ring.Member) *Lookup { return asks[m] })
	levels := make(map[string]store.Level, len(keys))
	for i := range all {
		maps.Copy(levels, all[i].Levels)
	}
	return levels, err
}

// awaitLookupResult polls m for the result of q, because a blocking request would delay heartbeats and
// replication.
func (n *Node) awaitLookupResult(ctx context.Context, m *peers.Member, q lookupRequest) (LookupResult, error) {
	end := n.self.now() + bucket.Instant(q.Lookup.scanTime())
	var listed []ListedKey
	for pause := pollMin; ; pause = min(2*pause, pollMax) {
		var a lookupResponse
		if m.Conn == nil {
			a = n.serveLookup(q)
		} else if _, err := n.forwarder.callJSON(ctx, m, q, &a); err != nil {
			return LookupResult{}, fmt.Errorf("it did not respond: %w", err)
		}
		switch {
		case a.Result != nil:
			a.Result.Listed = listed
			return *a.Result, nil
		case a.Busy:
			return LookupResult{}, fmt.Errorf("it is busy with %d other searches", scan.MaxPending)
		case a.Expired, n.self.now() >= end:
			return LookupResult{}, fmt.Errorf("its search timed out after %v", q.Lookup.scanTime())
		case len(a.Page) > 0:
			listed = append(listed, a.Page...)
			q.Offset = len(listed)
			continue
		}
		if err := clock.Sleep(ctx, pause); err != nil {
			return LookupResult{}, err
		}
	}
}

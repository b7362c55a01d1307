package cluster

import (
	"context"
	"encoding/json"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/scan"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// This file serves a Lookup, an operator's query of a node's keys and recent requests. Key scans
// are slow, so they run in the background while the requester polls.

const (
	maxScannedKeys       = 10_000 // for one pattern
	maxScannedRejections = 20
)

// serveLookup serves q without waiting for its scan.
func (n *Node) serveLookup(q lookupRequest) lookupResponse {
	l, f := q.Lookup, new(LookupResult)
	if len(l.Patterns)+len(l.RefusedTo)+len(l.RefusedAt) > 0 || l.List != nil {
		a := n.pollScan(n.self.now(), q)
		if f = a.Result; f == nil {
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
	return lookupResponse{Result: f}
}

func (n *Node) levelsOf(keys []store.Match) map[string]store.Level {
	v, now := n.peers.View(), n.self.now()
	if v == nil || !n.driver.IsDeciding(now) {
		return nil
	}
	levels := make(map[string]store.Level, len(keys))
	for _, k := range keys {
		if level, err := n.store.Level(now, int(v.Table.Partition(ring.Hash(k.Key))), k.Key, k.Limit); err == nil {
			levels[k.Key] = level
		}
	}
	return levels
}

// onLookup serves a peer's q, truncating the response to fit in a message.
func (n *Node) onLookup(q lookupRequest) ([]byte, error) {
	a := n.serveLookup(q)
	for most := q.Lookup.MaxKeys / 2; ; most /= 2 {
		body, err := json.Marshal(a)
		if err != nil || len(body) <= protocol.MaxBody || most <= 0 || a.Result == nil {
			return body, err
		}
		for i := range a.Result.Matches {
			a.Result.Matches[i].Keep(most)
		}
	}
}

// pollScan starts q's scan, or returns its next page, or finally its result.
func (n *Node) pollScan(now bucket.Instant, q lookupRequest) lookupResponse {
	job := scan.Job[ListedKey, *LookupResult]{ID: q.Scan, Deadline: now + bucket.Instant(q.Lookup.scanTime())}
	job.Run = func(ctx context.Context) ([]ListedKey, *LookupResult) {
		f := n.runScan(ctx, q.Lookup, job.Deadline)
		return f.Listed, f
	}
	switch keys, findings, status := n.scans.Poll(now, job, q.Offset); status {
	case scan.Done:
		return lookupResponse{Result: findings}
	case scan.Busy:
		return lookupResponse{Busy: true}
	case scan.Expired:
		return lookupResponse{Scanning: true, Expired: true}
	default:
		return lookupResponse{Scanning: true, Page: firstPage(keys)}
	}
}

// runScan runs the slow parts of l. Without a quorum it omits buckets, because they may be stale.
func (n *Node) runScan(ctx context.Context, l *Lookup, deadline bucket.Instant) *LookupResult {
	now := n.self.now()
	ctx, cancel := context.WithTimeout(ctx, deadline.Sub(now))
	defer cancel()
	f := &LookupResult{Partitions: n.driver.Partitions()}
	if len(l.Patterns) > 0 && n.driver.IsDeciding(now) {
		f.Matches, f.Searched = n.store.Find(ctx, now, l.Patterns, min(l.MaxKeys, maxScannedKeys))
		f.Unknown = len(n.store.UnknownPartitions())
	}
	if v := n.peers.View(); l.List != nil && v != nil && n.driver.IsDeciding(now) {
		l.List.scan(ctx, now, n.store, v.Table, f)
		f.Unknown = len(n.store.UnknownPartitions())
	}
	if len(l.RefusedTo)+len(l.RefusedAt) > 0 {
		f.Refusals = n.traffic.Refusals(l.RefusedTo, l.RefusedAt, maxScannedRejections)
	}
	return f
}

package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
)

// A node keeps up to three copies of a partition. This file merges a copy into any of them, by the
// laws of package copies. A description says which changes a copy has, and a copyFloor which
// versions a failover requires.

type (
	version       = copies.Version[Term]
	description   = copies.Description[Term]
	partitionCopy = copies.Copy[Term]
	storedCopy    = copies.Stored[Term]
	copyFloor     = copies.Floor[Term]
)

func versionAt(term Term, seq uint64) version { return version{Term: term, Seq: seq} }

// A wholeCopy is a copy outside a store.
type wholeCopy struct {
	partitionCopy
	contents copies.Contents
}

// A place is one of a node's stores.
type place uint8

const (
	inStore    place = iota // Config.Store: served, or frozen (read-only)
	inReplicas              // Config.Replicas
	inSaved                 // Config.Saved: from disk or a leaving node, or set aside
)

// copyIn returns the local copy of p in a place.
func (n *Core) copyIn(now bucket.Instant, p int, at place) *storedCopy {
	switch q := &n.parts[p]; at {
	case inReplicas:
		return copies.In(n.Replicas, p, q.replica.get().description)
	case inSaved:
		return copies.In(n.Saved, p, q.saved().get().description)
	default:
		return copies.In(n.Store, p, q.describeOwn(now))
	}
}

// describeOwn describes the buckets in Config.Store.
func (q *partition) describeOwn(now bucket.Instant) description {
	d := q.frozen().get().description
	if final := versionAt(q.ownTerm, copies.Final); q.state == holding {
		d = description{Last: final, Full: final, ServedUntil: now}
	} else if q.equalsHeirReplica() {
		d.Last.Seq = q.replication.get().changeSeq
	}
	return d
}

func (n *Core) floorOf(now bucket.Instant, p int) copyFloor {
	f := n.parts[p].floor.get()
	return copyFloor{Announced: f.announced, Watermark: f.watermark.get(), IsMerging: n.agreement.IsMerging(now)}
}

// exportLocal returns the local copy of p in a place, for mergeCopy.
func (n *Core) exportLocal(now bucket.Instant, p int, from place) *wholeCopy {
	s := n.copyIn(now, p, from)
	n.backlog.touched += s.Store.Len(p) + partitionOverhead
	if q := &n.parts[p]; q.state != absent || q.saved().get().Exists() || from != inReplicas { // otherwise there is no other copy to compare it with
		s.ReadAncestors()
	}
	return &wholeCopy{s.Copy, s.Export(now)}
}

// maxReturned limits the merged copies that are remembered per cold partition, one whose buckets
// were lost in a failover.
const maxReturned = 16

// mergeCopy merges c into the local copy of p in a place.
//
// It journals the result if c's source may now be dropped: at a holder, and among the saved buckets.
// The sources of frozen buckets and replicas stay until a holder has journaled them.
func (n *Core) mergeCopy(now bucket.Instant, p int, to place, c *wholeCopy) {
	q := &n.parts[p]
	var returned []partitionCopy
	switch to {
	case inStore:
		returned = n.returned[p]
	case inReplicas:
		n.replicas.purge(p)
	case inSaved:
		n.saved.open(p)
	}
	own := n.copyIn(now, p, to)
	if !own.Merge(now, &c.partitionCopy, c.contents, n.floorOf(now, p), returned) {
		return
	}
	if to == inStore && !own.Loss.IsCold {
		delete(n.returned, p)
	} else if to == inStore && c.Full.Seq > 0 {
		n.returned[p] = append(returned[max(len(returned)+1-maxReturned, 0):], c.partitionCopy)
	}
	switch {
	case to == inReplicas:
		q.replica.edit().onMerged(own.Description)
	case to == inSaved:
		q.saved().edit().onMerged(own.Description)
		n.recordCopy(now, p)
	case q.state == holding:
		n.watchForks(now, p)
		n.recordCopy(now, p)
		n.queueReplica(p) // only a full replica carries loss marks, merge metadata and imported request IDs
	default:
		q.frozen().edit().onMerged(own.Description)
	}
}

// mergeSaved merges p's saved buckets, if any, into Config.Store, and drops them.
func (n *Core) mergeSaved(now bucket.Instant, p int) {
	if q := &n.parts[p]; q.saved().get().Exists() {
		if !n.includes(now, p, &n.copyIn(now, p, inSaved).Copy) { // most are outdated, and not worth exporting
			n.mergeCopy(now, p, inStore, n.exportLocal(now, p, inSaved))
		}
		n.saved.drop(p)
	}
}

// includes reports whether the buckets of p in Config.Store have all of c.
func (n *Core) includes(now bucket.Instant, p int, c *partitionCopy) bool {
	return n.copyIn(now, p, inStore).Compare(c, n.floorOf(now, p)) == copies.Includes
}

// stashReplica moves the replica of p to the saved buckets.
func (n *Core) stashReplica(now bucket.Instant, p int) {
	c := n.exportLocal(now, p, inReplicas)
	n.replicas.drop(p)
	n.mergeCopy(now, p, inSaved, c)
}

package core

import (
	"math"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// This file lists the fields of peer messages. Each function both encodes and decodes.
//
// To add a field, add a line with the record's next unused number, from firstRequired on if a node
// that skipped it would compute a wrong result. Never reuse a number. State files will not
// carry it. Package protocol has the rules for mixed clusters.

func (c *codec) message(m *Message) {
	uintField(c, 1, &m.Kind, kinds-1)
	uintField(c, 2, &m.Boot, math.MaxUint64)
	uintField(c, 3, &m.Epoch, math.MaxUint64)
	uintField(c, 4, &m.Round, math.MaxUint64)
	uintField(c, 5, &m.Fleet, math.MaxUint64)
	packedField(c, 6, &m.Wanted, appendPartitions, (*reader).partitions)
	packedField(c, 7, &m.MissingVoters, appendIncarnations, (*reader).incarnations)
	packedField(c, 8, &m.Exited, appendIncarnations, (*reader).incarnations)
	packedField(c, 9, &m.MissingNonVoters, appendIncarnations, (*reader).incarnations)
	for i := range listField(c, 10, &m.Parts, c.r.parcels) {
		c.parcel(&m.Parts[i])
	}
	flagField(c, 11, &m.Awaited)
	uintField(c, 12, &m.Stage, stages-1)
	flagField(c, 13, &m.Inherits)
	textField(c, 14, &m.Quorum, math.MaxInt)
	flagField(c, 15, &m.resigns)
	uintField(c, 16, &m.mergeState, mergeStates-1)
	flagField(c, firstRequired, &m.isEvacuation)
	c.end()
}

func (c *codec) reply(r *Reply) {
	flagField(c, 1, &r.Known)
	uintField(c, 2, &r.Epoch, math.MaxUint64)
	uintField(c, 3, &r.Boot, math.MaxUint64)
	flagField(c, 4, &r.Founded)
	packedField(c, 5, &r.MissingVoters, appendIncarnations, (*reader).incarnations)
	packedField(c, 6, &r.Exited, appendIncarnations, (*reader).incarnations)
	packedField(c, 7, &r.MissingNonVoters, appendIncarnations, (*reader).incarnations)
	packedField(c, 8, &r.Left, appendIncarnations, (*reader).incarnations)
	uintField(c, 9, &r.Stage, stages-1)
	flagField(c, 10, &r.Inherits)
	uintField(c, 11, &r.SessionID, math.MaxUint64)
	textField(c, 12, &r.Quorum, math.MaxInt)
	uintField(c, 13, &r.UpgradeHolders, maxHolders)
	packedField(c, 14, &r.Partitions, appendPartitionInfos, (*reader).partitionInfos)
	packedField(c, 15, &r.Taken, appendPartitions, (*reader).partitions)
	packedField(c, 16, &r.Partial, appendPartitions, (*reader).partitions)
	packedField(c, 17, &r.Rejected, appendPartitions, (*reader).partitions)
	flagField(c, 18, &r.defersFailover)
	for i := range listField(c, 19, &r.reports, nil) {
		c.replicaReport(&r.reports[i])
	}
	packedField(c, 20, &r.awaited, appendPartitions, (*reader).partitions)
	packedField(c, 21, &r.raisedTerms, appendPartitionInfos, (*reader).partitionInfos)
	packedField(c, 22, &r.DeposedBy, appendPartitionInfos, (*reader).partitionInfos)
	packedField(c, 23, &r.unconfirmed, appendPartitions, (*reader).partitions)
	packedField(c, 24, &r.wantedOffers, appendPartitions, (*reader).partitions)
	packedField(c, 25, &r.redirects, appendPartitionInfos, (*reader).partitionInfos)
	uintField(c, 26, &r.Standing, standings-1)
	c.end()
}

func (c *codec) replicaReport(r *replicaReport) {
	uintField(c, 1, &r.partition, math.MaxUint16)
	uintField(c, 2, &r.announced.Term, maxTerm)
	uintField(c, 3, &r.announced.Seq, math.MaxUint64)
	uintField(c, 4, &r.watermark.Term, maxTerm)
	uintField(c, 5, &r.watermark.Seq, math.MaxUint64)
	flagField(c, 6, &r.hasCopy)
	uintField(c, 7, &r.seq, math.MaxUint64)
	uintField(c, 8, &r.fullSeq, math.MaxUint64)
	uintField(c, 9, &r.savedSeq, math.MaxUint64)
	c.end()
}

// parcel must not reuse the numbers 11, 15, 17 to 20 and 22 to 25, which arrive in a roll from d8c31b6a.
func (c *codec) parcel(p *Parcel) {
	uintField(c, 1, &p.Partition, math.MaxUint16)
	uintField(c, 2, &p.Term, maxTerm)
	for i := range listField(c, 3, &p.Changes, c.r.changes) {
		c.change(&p.Changes[i], p.Partition)
	}
	if c.endsEarly() {
		return
	}
	for i := range listField(c, 4, &p.States, nil) {
		c.state(&p.States[i], new(bool))
	}
	c.requestIDs(5, p)
	c.reservations(6, p)
	uintField(c, 7, &p.Round, math.MaxUint64)
	uintField(c, 8, &p.Chunk, math.MaxInt32)
	uintField(c, 9, &p.Chunks, maxChunks)
	uintField(c, 10, &p.attempt, math.MaxUint32)
	flagField(c, 12, &p.Cold)
	intField(c, 13, &p.ColdFor)
	flagField(c, 14, &p.Stale)
	flagField(c, 16, &p.Watermark)
	uintField(c, 21, &p.LostTerm, maxTerm)
	if optionalField(c, 26, &p.description) {
		c.description(p.description)
	}
	for i := range listField(c, 27, &p.ancestors, nil) {
		uintField(c, 1, &p.ancestors[i].Term, maxTerm)
		uintField(c, 2, &p.ancestors[i].Seq, copies.Final)
		c.end()
	}
	uintField(c, 28, &p.fillSeq, math.MaxUint64)
	uintField(c, 29, &p.baseSeq, math.MaxUint64)
	c.end()
}

func (c *codec) description(d *description) {
	uintField(c, 1, &d.Last.Term, maxTerm)
	uintField(c, 2, &d.Last.Seq, copies.Final)
	uintField(c, 3, &d.Full.Term, maxTerm)
	uintField(c, 4, &d.Full.Seq, copies.Final)
	intField(c, 5, &d.ServedUntil)
	flagField(c, 6, &d.IsMixed)
	flagField(c, 7, &d.IsFromDisk)
	flagField(c, 8, &d.WasFenced)
	uintField(c, 9, &d.Confirmed, copies.Final)
	c.end()
}

func (c *codec) change(change *store.Change, p ring.Partition) {
	c.state(&change.State, &change.Replaces)
	if c.isDecoding {
		change.Partition = int(p)
	}
}

func (c *codec) state(s *store.State, replaces *bool) {
	textField(c, 1, &s.Key, bucket.MaxKey)
	c.sharedLimit(2, 3, &s.Limit)
	intField(c, 4, &s.Debt)
	intField(c, 5, &s.Left)
	if c.endsEarly() {
		return
	}
	flagField(c, 6, replaces)
	intField(c, 7, &s.Waived)
	intField(c, 8, &s.Assumed)
	intField(c, 9, &s.Lent)
	intField(c, 10, &s.LentFor)
	textField(c, 11, &s.Steps, store.MaxStepBytes)
	intField(c, 12, &s.Penalty.BannedFor)
	intField(c, 13, &s.Penalty.StrikesFor)
	intField(c, 14, &s.Penalty.ExemptFor)
	uintField(c, 15, &s.Penalty.Strikes, math.MaxInt32)
	c.end()
}

// sharedLimit defines a limit at its first use in a message, and refers to it by index. A new
// ignorable field must use limit instead, or a node that skipped it would miss the definition.
func (c *codec) sharedLimit(definition, reference field, l *bucket.Limit) {
	var index, defined int
	if !c.isDecoding {
		known := c.limits.count
		index, _ = c.limits.number(l)
		defined = c.limits.count - known
	}
	for range recordsField(c, definition, defined) {
		c.limit(l)
		if c.isDecoding {
			c.r.limits = append(c.r.limits, *l)
		}
	}
	uintField(c, reference, &index, maxRecords)
	switch {
	case !c.isDecoding:
	case index < len(c.r.limits):
		*l = c.r.limits[index]
	default:
		c.r.fail("limit %d is not defined", index)
	}
}

func (c *codec) limit(l *bucket.Limit) {
	intField(c, 1, &l.Tokens)
	intField(c, 2, &l.Per)
	intField(c, 3, &l.Burst)
	intField(c, 4, &l.Queue)
	uintField(c, 5, &l.Window, math.MaxUint8)
	textField(c, 6, &l.Zone, maxZone)
	intField(c, 7, &l.Ban.First)
	intField(c, 8, &l.Ban.Max)
	c.end()
}

// requestIDs encodes those of p and of its changes as one list, which is decoded into p.IDs.
func (c *codec) requestIDs(f field, p *Parcel) {
	if c.isDecoding {
		for i := range listField(c, f, &p.IDs, nil) {
			c.requestID(&p.IDs[i])
		}
	} else if recordsField(c, f, p.countIDs()) > 0 {
		p.eachID(func(r store.ChargedID) { c.requestID(&r) })
	}
}

func (c *codec) requestID(r *store.ChargedID) {
	ownedTextField(c, 1, &r.Key, bucket.MaxKey)
	ownedTextField(c, 2, &r.ID, bucket.MaxID)
	intField(c, 3, &r.Age)
	flagField(c, 4, &r.Refunded)
	flagField(c, 5, &r.Decision.Allowed)
	flagField(c, 6, &r.Decision.Degraded)
	uintField(c, 7, &r.Decision.Source, math.MaxUint8)
	intField(c, 8, &r.Decision.Remaining)
	intField(c, 9, &r.Decision.RetryAfter)
	intField(c, 10, &r.Decision.ResetAfter)
	intField(c, 11, &r.Decision.Delay)
	textField(c, 12, &r.Decision.Node, ring.MaxMember)
	c.end()
}

// reservations is like requestIDs.
func (c *codec) reservations(f field, p *Parcel) {
	if c.isDecoding {
		for i := range listField(c, f, &p.Reserved, nil) {
			c.reservation(&p.Reserved[i])
		}
	} else if recordsField(c, f, p.countReserved()) > 0 {
		p.eachReserved(func(r store.Reserved) { c.reservation(&r) })
	}
}

func (c *codec) reservation(r *store.Reserved) {
	ownedTextField(c, 1, &r.Key, bucket.MaxKey)
	ownedTextField(c, 2, &r.ID, bucket.MaxID)
	c.sharedLimit(3, 4, &r.Limit)
	intField(c, 5, &r.Cost)
	uintField(c, 6, &r.Round, math.MaxUint64)
	intField(c, 7, &r.Left)
	intField(c, 8, &r.MaxRefund)
	intField(c, 9, &r.Debt)
	intField(c, 10, &r.Charged)
	flagField(c, 11, &r.Settled)
	flagField(c, 12, &r.Canceled)
	uintField(c, 13, &r.Step, math.MaxUint64)
	uintField(c, 14, &r.SettledOn, math.MaxUint64)
	intField(c, 15, &r.EarlierRefund)
	c.end()
}

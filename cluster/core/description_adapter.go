package core

import (
	"cmp"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// Releases up to 39e4be8f describe a copy with a few fields of Parcel, which differ by the kind of
// message. This file converts between those and a description, and fits one into a state file.

// describeForOlder sets those fields in the parcels of a stale handoff or a merge.
func describeForOlder(now bucket.Instant, parcels []Parcel, kind Kind, d *description, announced version) {
	for i := range parcels {
		p := &parcels[i]
		if d.ServedUntil != 0 {
			p.StoppedFor = max(now.Sub(d.ServedUntil), 1)
		}
		if kind == Merge {
			p.Whole, p.lastSeq, p.isMixed = d.FullSeq(), lastSeqOf(d), d.IsMixed
		} else {
			p.FromDisk, p.Fenced, p.isAsHandedOff = d.IsFromDisk, d.WasFenced, d.FullSeq() == copies.First
		}
	}
	first := &parcels[0]
	if kind == Merge {
		first.Incomplete = !first.Cold && first.Whole == 0
		return
	}
	first.Incomplete = d.FullSeq() == 0 || d.Full.Term == announced.Term && d.Full.Seq < announced.Seq
	first.LastOfHolder = d.IsFinal()
}

// newOffer returns the parcel that offers c to m.
func newOffer(now bucket.Instant, m *member, p ring.Partition, c *savedCopy) Parcel {
	if c.IsMixed && !m.isTagged() { // version 8 lacks isMixed, but assumes that a copy without a sequence number may have any change
		return versionedParcel(p, versionAt(c.Term(), 0))
	}
	offer := versionedParcel(p, versionAt(c.Term(), lastSeqOf(&c.description)))
	offer.Stale, offer.isMixed = c.FullSeq() != copies.Final, c.IsMixed
	if m.isTagged() {
		offer.describe(now, c.description)
	}
	return offer
}

// lastSeqOf returns the last message that the copy includes at its term.
func lastSeqOf(d *description) uint64 {
	if d.Last.Term < d.Full.Term {
		return d.Full.Seq
	}
	return d.Last.Seq
}

// markLossForOlder repeats the term of a loss, which the buckets also record.
func markLossForOlder(parcels []Parcel, lost Term) {
	for i := range parcels {
		if lost < parcels[i].Term {
			parcels[i].LostTerm = lost
		}
	}
}

// describedByOlder returns the description of an older release's stale handoff, merge or offer. What
// it omits is unknown.
func (p *Parcel) describedByOlder(sent bucket.Instant, kind Kind) description {
	last, full := p.lastSeq, p.Whole
	d := description{IsMixed: p.isMixed, IsFromDisk: p.FromDisk || kind == Merge, WasFenced: p.Fenced}
	switch {
	case kind == Handoff && p.LastOfHolder:
		last, full = copies.Final, copies.Final
	case kind == Handoff: // it may include a former holder's unreplicated changes
		d.IsMixed = true
		if !p.Incomplete {
			full = copies.First
		}
	case p.Chunks == 0: // an offer, which is Stale for a replica
		last = p.seq()
		if !p.Stale {
			full = copies.Final
		}
	}
	d.Last = versionAt(cmp.Or(p.Term, 1), last)
	if full > 0 {
		d.Full = versionAt(d.Last.Term, full)
	}
	if p.StoppedFor > 0 {
		d.ServedUntil = sent - bucket.Instant(p.StoppedFor)
	}
	return d
}

// descriptionMark begins the key of a state whose rest is an encoded description. The layout of state
// files cannot gain a field. Such a state has no debt, so an older release neither keeps it nor passes
// it on, and it describes only the record that it is in.
const descriptionMark = "\xfdcopy"

// packedStates returns the States of p in version 8 and state files. Only a parcel without buckets
// carries its description.
func (p *Parcel) packedStates() []bucket.State {
	if p.description == nil || p.Chunks > 0 {
		return p.States
	}
	c := codec{b: []byte(descriptionMark)}
	c.description(p.description)
	return []bucket.State{{Key: string(c.b), Limit: bucket.Limit{Burst: bucket.MaxQuota}}}
}

// unpackDescription is the inverse of packedStates. An invalid description is unknown.
func (p *Parcel) unpackDescription() {
	if p.Chunks > 0 || len(p.States) != 1 || !strings.HasPrefix(p.States[0].Key, descriptionMark) {
		return
	}
	c, d := newDecoding([]byte(p.States[0].Key[len(descriptionMark):])), new(description)
	c.description(d)
	p.States = nil
	if c.r.finish() == nil {
		p.description = d
	}
}

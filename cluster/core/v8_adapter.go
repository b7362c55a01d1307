package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// The layout of version 8 cannot gain a field, so newer facts travel in older fields, as values that
// older releases handle safely. This file converts between those and the named fields that all other
// code reads. State files need the conversions of messages, parcels and entries for good; those of
// transfers and replies are only for members that speak version 8.

const (
	incompleteColdFor   = -1 // Parcel.Incomplete: the copy lacks buckets
	lastOfHolderColdFor = -2 // Parcel.LastOfHolder: a holder's final state
	awaitedRound        = 1  // Message.Awaited, in Parts[0].Round: a request waits for it
	voterSetsEpoch      = 1  // Message.SavesVoters: the writer saves voter sets
)

// packed returns the wire values of Epoch and Round.
func (m *Message) packed() (epoch, round uint64) {
	epoch, round = m.Epoch, m.Round
	if m.SavesVoters {
		epoch = voterSetsEpoch
	}
	if m.Fleet != 0 { // the cluster ID
		round = uint64(m.Fleet)
	}
	return epoch, round
}

// packed returns the wire values of Round, ColdFor and Stale.
func (p *Parcel) packed(isAwaited bool) (round uint64, coldFor time.Duration, stale bool) {
	round, coldFor = p.Round, p.ColdFor
	if isAwaited {
		round = awaitedRound
	}
	switch {
	case p.Incomplete:
		coldFor = incompleteColdFor
	case p.LastOfHolder:
		coldFor = lastOfHolderColdFor
	case p.Whole != 0: // the sequence number of the full replica that the copy includes
		coldFor = time.Duration(p.Whole)
	}
	// One bit serves three message kinds. Stale transfers no ownership, and Supersedes replaces an
	// older replica.
	return round, coldFor, p.Stale || p.Supersedes || p.Watermark
}

// packState stores Waived in Left if there is no window, and Assumed in an unused LentFor. With
// leased tokens, Assumed is omitted and counts as spent.
func packState(s *bucket.State) (left, lentFor time.Duration) {
	left, lentFor = s.Left, s.LentFor
	if s.Limit.Window == bucket.None {
		left = time.Duration(s.Waived)
	}
	if s.Assumed > 0 && s.Lent == 0 {
		lentFor = -time.Duration(s.Assumed)
	}
	return left, lentFor
}

func unpackState(s *bucket.State) {
	if s.Limit.Window == bucket.None {
		s.Waived, s.Left = int64(s.Left), 0
	}
	if assumed := -int64(s.LentFor); assumed > 0 && s.Lent == 0 {
		s.Assumed, s.LentFor = assumed, 0
	}
}

// packAllowed stores Gone as a denial, since only allowed requests are remembered.
func packAllowed(r *bucket.Remembered) bool { return r.Decision.Allowed && !r.Gone }

func unpackAllowed(r *bucket.Remembered) { r.Gone = !r.Decision.Allowed }

// unpack moves packed values to their own fields after decoding.
func (m *Message) unpack() {
	if m.hasClusterID() {
		m.Fleet, m.Round = Term(m.Round), 0
	}
	if m.Kind == Beat && m.Boot == 0 && m.Epoch == voterSetsEpoch { // only a journaled heartbeat lacks Boot
		m.SavesVoters, m.Epoch = true, 0
	}
	if m.hasChanges() && m.Parts[0].Round == awaitedRound {
		m.Awaited, m.Parts[0].Round = true, 0
	}
	for i := range m.Parts {
		p := &m.Parts[i]
		p.unpackDescription()
		switch {
		case p.ColdFor == incompleteColdFor:
			p.Incomplete, p.ColdFor = true, 0
		case !p.Cold && p.ColdFor == lastOfHolderColdFor:
			p.LastOfHolder, p.ColdFor = true, 0
		case !p.Cold && p.ColdFor > 0:
			p.Whole, p.ColdFor = uint64(p.ColdFor), 0
		}
		if p.Stale && (m.Kind == Replicate || m.Kind == Release) {
			p.Supersedes, p.Watermark, p.Stale = m.Kind == Replicate, m.Kind == Release, false
		}
	}
}

// packTransfer adapts the parcels of one full copy to m's version. last is the parcel count of the
// previous attempt, or 0.
//
// ColdFor has room for one fact per parcel, so further ones get an empty parcel of their own.
func packTransfer(m *member, kind Kind, parcels []Parcel, last int) []Parcel {
	if m.isTagged() {
		return parcels
	}
	first := &parcels[0]
	header := Parcel{
		Partition: first.Partition, Term: first.Term, Round: first.Round, Stale: first.Stale,
		Fenced: first.Fenced, FromDisk: first.FromDisk, LostTerm: first.LostTerm, StoppedFor: first.StoppedFor,
	}
	extra := header
	if first.Incomplete && kind == Handoff {
		first.Cold, first.ColdFor = true, 0
	}
	if first.Cold {
		extra.Whole, first.Whole = first.Whole, 0
	}
	extra.LastOfHolder, first.LastOfHolder = first.LastOfHolder, false
	if extra.LastOfHolder || extra.Whole != 0 {
		parcels = append(parcels, extra)
	}
	// The parcel count stands for the attempt, so each has more parcels than the one before.
	if len(parcels) > 1 && last < len(parcels)+maxPadding {
		for len(parcels) <= last {
			parcels = append(parcels, header)
		}
	}
	for i := range parcels {
		parcels[i].Chunk, parcels[i].Chunks, parcels[i].attempt = i, len(parcels), 0
	}
	return parcels
}

// maxPadding limits the empty parcels of a retry. Counts then repeat, which is ambiguous only if all
// attempts in between were lost entirely.
const maxPadding = 64

// pack copies the named fields of a version 8 reply into those that it can encode.
func (r *Reply) pack(kind Kind) {
	switch {
	case r == nil || r.isTagged:
	case kind == Claim:
		r.Over = packReports(r.reports)
		if r.defersFailover { // a claimer fails over only if all views are equal
			r.Epoch = 0
		}
	case kind == Handoff:
		r.Over, r.Places = r.raisedTerms, placesOf(r.awaited)
	case kind == Replicate:
		r.Over = append(placesOf(r.unconfirmed), r.deposedBy...)
	case kind == Merge:
		r.Over, r.Partly = r.redirects, r.wantedOffers
	}
}

// unpack is the inverse of pack.
func (r *Reply) unpack(kind Kind) {
	switch {
	case r == nil || r.isTagged:
	case kind == Claim:
		r.reports, r.defersFailover = unpackReports(r.Over), r.Epoch == 0
	case kind == Handoff:
		r.raisedTerms, r.awaited = r.Over, nil
		for _, at := range r.Places {
			r.awaited = append(r.awaited, at.Partition)
		}
	case kind == Replicate:
		r.unconfirmed, r.deposedBy = nil, nil
		for _, at := range r.Over {
			if at.Term == 0 {
				r.unconfirmed = append(r.unconfirmed, at.Partition)
			} else {
				r.deposedBy = append(r.deposedBy, at)
			}
		}
	case kind == Merge:
		r.redirects, r.wantedOffers = r.Over, r.Partly
	}
}

// hasPackedRejection reports whether a Replicate's reply rejects p, even before unpack.
func (r *Reply) hasPackedRejection(p ring.Partition) bool { return placeOf(r.Over, p) != nil }

func placesOf(partitions []ring.Partition) (places []Place) {
	for _, p := range partitions {
		places = append(places, Place{Partition: p})
	}
	return places
}

// packReports uses up to four Places per report. Status selects what Term and Copy mean:
//
//	Sends    the watermark
//	Nothing  the announced version
//	Keeps    seq and fullSeq; an earlier Keeps has savedSeq
func packReports(reports []replicaReport) (places []Place) {
	for _, r := range reports {
		add := func(status Status, first Term, second uint64) {
			places = append(places, Place{Partition: r.partition, Status: status, Term: first, Copy: Term(second)})
		}
		if r.watermark != (version{}) {
			add(Sends, r.watermark.Term, r.watermark.Seq)
		}
		if r.announced != (version{}) {
			add(Nothing, r.announced.Term, r.announced.Seq)
		}
		if r.savedSeq != 0 {
			add(Keeps, Term(r.savedSeq), copies.Final)
		}
		if r.hasCopy {
			add(Keeps, Term(r.seq), r.fullSeq)
		}
	}
	return places
}

func unpackReports(places []Place) (reports []replicaReport) {
	for same := range chunkBy(places, func(a, b Place) bool { return a.Partition == b.Partition }) {
		r := replicaReport{partition: same[0].Partition}
		for _, at := range same {
			switch at.Status {
			case Sends:
				r.watermark = versionAt(at.Term, uint64(at.Copy))
			case Nothing:
				r.announced = versionAt(at.Term, uint64(at.Copy))
			case Keeps:
				r.hasCopy, r.savedSeq, r.seq, r.fullSeq = true, r.seq, uint64(at.Term), uint64(at.Copy)
			}
		}
		reports = append(reports, r)
	}
	return reports
}

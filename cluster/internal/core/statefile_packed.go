package core

import (
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// The layout of stored data cannot gain a field, so some facts are special values of other fields.
// This file converts between those and the named fields that all other code reads.

const (
	notColdFor     = -1 // in Parcel.ColdFor, it cancels Cold; only read
	voterSetsEpoch = 1  // Message.SavesVoters
)

// packed returns the stored values of Epoch and Round.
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

// Parcel flags. Readers ignore the other bits.
const (
	staleFlag = 1 << 0 // Parcel.Stale, or Parcel.Watermark in a Release
	lossFlag  = 1 << 2 // a term and a duration follow, which Load does not need; only read
)

func (p *Parcel) packedFlags() byte {
	if p.Stale || p.Watermark {
		return staleFlag
	}
	return 0
}

func (r *reader) flags(p *Parcel) {
	flags := r.byte()
	p.Stale = flags&staleFlag != 0
	if flags&lossFlag != 0 {
		r.term()
		r.int()
	}
}

// packState stores Waived (debt beyond a lowered burst) in Left if there is no window, and Assumed
// (debt presumed for a lost bucket) in an unused LentFor. With leased tokens, Assumed is omitted
// and counts as spent.
func packState(s *store.State) (left, lentFor time.Duration) {
	left, lentFor = s.Left, s.LentFor
	if s.Limit.Window == bucket.None {
		left = time.Duration(s.Waived)
	}
	if s.Assumed > 0 && s.Lent == 0 {
		lentFor = -time.Duration(s.Assumed)
	}
	return left, lentFor
}

func unpackState(s *store.State) {
	if s.Limit.Window == bucket.None {
		s.Waived, s.Left = int64(s.Left), 0
	}
	if assumed := -int64(s.LentFor); assumed > 0 && s.Lent == 0 {
		s.Assumed, s.LentFor = assumed, 0
	}
}

// packReserved stores a settlement's SettledOn in Step and its EarlierRefund as a negative MaxRefund,
// which readers ignore once a reservation has ended. Other reservations omit EarlierRefund.
func packReserved(r *store.Reserved) (step uint64, maxRefund int64) {
	if !r.Settled || r.Limit.Window == bucket.Sliding { // a sliding window needs neither
		return r.Step, r.MaxRefund
	}
	return r.SettledOn, -r.EarlierRefund
}

func unpackReserved(r *store.Reserved) {
	if r.Settled && r.Limit.Window != bucket.Sliding {
		r.SettledOn, r.EarlierRefund, r.Step, r.MaxRefund = r.Step, max(-r.MaxRefund, 0), 0, 0
	}
}

// packAllowed stores Refunded as a denial, since only allowed requests are remembered.
func packAllowed(r *store.ChargedID) bool { return r.Decision.Allowed && !r.Refunded }

func unpackAllowed(r *store.ChargedID) { r.Refunded = !r.Decision.Allowed }

// unpack moves packed values to their own fields after decoding.
func (m *Message) unpack() {
	if m.hasClusterID() {
		m.Fleet, m.Round = Term(m.Round), 0
	}
	if m.Kind == Heartbeat && m.Boot == 0 && m.Epoch == voterSetsEpoch { // only a journaled heartbeat lacks Boot
		m.SavesVoters, m.Epoch = true, 0
	}
	for i := range m.Parts {
		p := &m.Parts[i]
		p.unpackDescription()
		if !p.Cold || p.ColdFor == notColdFor {
			p.Cold, p.ColdFor = false, 0
		}
		if m.Kind == Release {
			p.Watermark, p.Stale = p.Stale, false
		}
	}
}

// descriptionMark prefixes an encoded description (which changes a copy has) that is stored as the
// key of a state, because the layout of state files cannot gain a field. The description applies
// only to its own record.
const descriptionMark = "\xfdcopy"

// packedStates returns the States of p in state files. Only a parcel without buckets
// carries its description.
func (p *Parcel) packedStates() []store.State {
	if p.description == nil || p.Chunks > 0 {
		return p.States
	}
	c := codec{b: []byte(descriptionMark)}
	c.description(p.description)
	return []store.State{{Key: string(c.b), Limit: bucket.Limit{Burst: bucket.MaxQuota}}}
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

package core

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file encodes the optional fields of v8_layout.go, which state files have from format 5 on.

// extendedBit, in the length of a key or time zone, signals that optional "history" fields follow:
// sliding window steps, penalties and bans. Other entries keep their encoding. Older releases
// reject such a length rather than misread it.
const extendedBit = 1 << 13

// Parcel flags. Older releases know only staleFlag.
const (
	staleFlag  = 1 << iota // the buckets transfer no ownership
	fencedFlag             // with staleFlag: their holder had lost its quorum
	lossFlag               // Parcel.LostTerm and Parcel.StoppedFor follow
	diskFlag               // with staleFlag: they were loaded from disk
)

// appendFlags appends the flag byte and the fields that it signals.
func (p *Parcel) appendFlags(b []byte, stale bool) []byte {
	var marks byte
	if stale {
		marks = staleFlag
	}
	if stale && p.Fenced {
		marks |= fencedFlag
	}
	if stale && p.FromDisk {
		marks |= diskFlag
	}
	if !p.hasLossFlag() {
		return append(b, marks)
	}
	b = binary.AppendUvarint(append(b, marks|lossFlag), uint64(p.LostTerm))
	return binary.AppendVarint(b, int64(p.StoppedFor))
}

// hasLossFlag reports whether p has the fields that date it against a failover that lost buckets.
func (p *Parcel) hasLossFlag() bool { return p.LostTerm != 0 || p.StoppedFor != 0 }

func (r *reader) flags(p *Parcel) {
	marks := r.byte()
	p.Stale = marks&staleFlag != 0
	p.Fenced, p.FromDisk = p.Stale && marks&fencedFlag != 0, p.Stale && marks&diskFlag != 0
	p.LostTerm, p.StoppedFor = 0, 0
	if marks&lossFlag != 0 {
		p.LostTerm, p.StoppedFor = r.term(), time.Duration(r.int())
	}
}

// historyBytes bounds the encoded optional fields, excluding steps.
const historyBytes = 70

// HasHistory reports whether m has a field that older releases cannot read and AppendWithoutHistory omits.
func (m *Message) HasHistory() bool {
	for i := range m.Parts {
		if m.Parts[i].hasLossFlag() {
			return true
		}
	}
	return m.HasWindowsOrBans()
}

// HasWindowsOrBans reports whether m has user-visible history: steps, a penalty, or a limit unknown
// to older releases.
func (m *Message) HasWindowsOrBans() bool {
	for i := range m.Parts {
		if m.Parts[i].Fenced || m.Parts[i].hasHistory() {
			return true
		}
	}
	return false
}

func (p *Parcel) hasHistory() bool {
	inState := func(s bucket.State) bool { return s.HasHistory() || s.Limit.KeepsHistory() }
	inReserved := func(r bucket.Reserved) bool { return r.Step != 0 || r.Limit.KeepsHistory() }
	inChange := func(c bucket.Change) bool { return inState(c.State) || slices.ContainsFunc(c.Reserved, inReserved) }
	return slices.ContainsFunc(p.States, inState) || slices.ContainsFunc(p.Changes, inChange) ||
		slices.ContainsFunc(p.Reserved, inReserved) ||
		slices.ContainsFunc(p.captured, func(c bucket.Captured) bool { return inReserved(c.Reserved()) })
}

// AppendWithoutHistory is Append for state formats before 5. It omits steps, penalties, bans and newer flags.
func (m *Message) AppendWithoutHistory(b []byte) []byte {
	return m.appendV8(b, &limitTable{omitsHistory: true})
}

func appendExtendedText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))|extendedBit), s...)
}

func (r *reader) extendedText(most int) (s string, isExtended bool) {
	n := r.uint()
	return r.textOfLength(n&^extendedBit, most), n&extendedBit != 0
}

func appendHistory(b []byte, s *bucket.State) []byte {
	b = appendText(b, s.Steps)
	b = binary.AppendVarint(b, int64(s.Penalty.BannedFor))
	b = binary.AppendVarint(b, int64(s.Penalty.StrikesFor))
	b = binary.AppendVarint(b, int64(s.Penalty.ExemptFor))
	return binary.AppendUvarint(b, uint64(s.Penalty.Strikes))
}

func (r *reader) history(s *bucket.State) {
	s.Steps = r.text(bucket.MaxStepBytes)
	p := &s.Penalty
	p.BannedFor, p.StrikesFor, p.ExemptFor = time.Duration(r.int()), time.Duration(r.int()), time.Duration(r.int())
	p.Strikes = r.uintUpTo(math.MaxInt32)
}

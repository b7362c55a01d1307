package core

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// History consists of optional fields: the steps and penalty of a state, the ban of a limit, and the step of a reservation. They follow the
// entry's key or time zone, whose length then has the bit extendedBit. Entries without them keep their encoding. Older releases
// reject such a length, so they never misread the fields.
const extendedBit = 1 << 13

// These bits share one byte of a parcel. Older releases know only staleMark.
const (
	staleMark  = 1 << iota
	fencedMark // only with staleMark
	lossMark   // Parcel.LostTerm and Parcel.StoppedFor follow
	diskMark   // only with staleMark
)

// appendMarks appends that byte, and the fields that it announces.
func (p *Parcel) appendMarks(b []byte, stale bool) []byte {
	var marks byte
	if stale {
		marks = staleMark
	}
	if stale && p.Fenced {
		marks |= fencedMark
	}
	if stale && p.FromDisk {
		marks |= diskMark
	}
	if !p.hasLossMark() {
		return append(b, marks)
	}
	b = binary.AppendUvarint(append(b, marks|lossMark), uint64(p.LostTerm))
	return binary.AppendVarint(b, int64(p.StoppedFor))
}

func (p *Parcel) hasLossMark() bool { return p.LostTerm != 0 || p.StoppedFor != 0 }

func (r *reader) marks(p *Parcel) {
	marks := r.byte()
	p.Stale = marks&staleMark != 0
	p.Fenced, p.FromDisk = p.Stale && marks&fencedMark != 0, p.Stale && marks&diskMark != 0
	p.LostTerm, p.StoppedFor = 0, 0
	if marks&lossMark != 0 {
		p.LostTerm, p.StoppedFor = r.term(), time.Duration(r.int())
	}
}

// historyBytes is the largest encoded size of a state's optional fields, without its steps.
const historyBytes = 70

// HasHistory reports whether m has any field that older releases cannot read, and that AppendWithoutHistory leaves out.
func (m *Message) HasHistory() bool {
	for i := range m.Parts {
		if m.Parts[i].hasLossMark() {
			return true
		}
	}
	return m.HasWindowsOrBans()
}

// HasWindowsOrBans reports whether m has the part of history that users would miss: steps, a penalty, or a limit that older releases
// do not know.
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
	return slices.ContainsFunc(p.States, inState) || slices.ContainsFunc(p.Changes, inChange) || slices.ContainsFunc(p.Reserved, inReserved) ||
		slices.ContainsFunc(p.captured, func(c bucket.Captured) bool { return inReserved(c.Reserved()) })
}

// AppendWithoutHistory is Append in the encoding of state formats before 5. It leaves out steps, penalties, bans and the newer
// marks of parcels.
func (m *Message) AppendWithoutHistory(b []byte) []byte {
	return m.append(b, &limitTable{omitsHistory: true})
}

// appendExtendedText is appendText for a string that optional fields follow.
func appendExtendedText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))|extendedBit), s...)
}

// extendedText is text, and reports whether optional fields follow.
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

package core

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/noriahq/noria/bucket/store"
)

// This file encodes the optional fields of statefile.go, which stored data has from format 5 on.

// extendedBit, in the length of a key or time zone, signals that optional "history" fields follow:
// sliding window steps, penalties and bans.
const extendedBit = 1 << 13

// historyBytes bounds the encoded optional fields, excluding steps.
const historyBytes = 70

func appendExtendedText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))|extendedBit), s...)
}

func (r *reader) extendedText(most int) (s string, isExtended bool) {
	n := r.uint()
	return r.textOfLength(n&^extendedBit, most), n&extendedBit != 0
}

func appendHistory(b []byte, s *store.State) []byte {
	b = appendText(b, s.Steps)
	b = binary.AppendVarint(b, int64(s.Penalty.BannedFor))
	b = binary.AppendVarint(b, int64(s.Penalty.StrikesFor))
	b = binary.AppendVarint(b, int64(s.Penalty.ExemptFor))
	return binary.AppendUvarint(b, uint64(s.Penalty.Strikes))
}

func (r *reader) history(s *store.State) {
	s.Steps = r.text(store.MaxStepBytes)
	p := &s.Penalty
	p.BannedFor, p.StrikesFor, p.ExemptFor = time.Duration(r.int()), time.Duration(r.int()), time.Duration(r.int())
	p.Strikes = r.uintUpTo(math.MaxInt32)
}

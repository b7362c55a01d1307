package scenario

import (
	"testing"
	"time"
)

// A second node shows the same Loss, and dates it after the last sample of the first.
func TestHandoffKeepsMark(t *testing.T) {
	const firstTerm = 1 << 20
	for term, expected := range map[uint64]int{firstTerm + 1: 1, firstTerm: 2, 2 * firstTerm: 2} {
		k := &keyHistory{placements: []Placement{
			{At: time.Second, Holders: 1, Copies: 1, Term: firstTerm, IsCold: true, ColdSince: 990 * time.Millisecond},
			{At: 1100 * time.Millisecond, Holders: 2, Copies: 2, Term: term, IsCold: true, ColdSince: 1020 * time.Millisecond},
		}}
		if k.findMarks(); len(k.marks) != expected {
			t.Errorf("at term %d there are %d marks, expected %d", term, len(k.marks), expected)
		}
	}
}

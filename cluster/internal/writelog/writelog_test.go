package writelog

import (
	"errors"
	"fmt"
	"testing"
)

// send makes one attempt, and returns w with the version for the next.
func send(l *Log, w Write) (next Write, isApplied, isStale bool) {
	current, _ := l.Apply(w, func() error {
		isApplied = true
		return nil
	})
	w.Version = current
	return w, isApplied, current != 0
}

func TestLateWriteYieldsToConflictingOnes(t *testing.T) {
	reset, block := Write{Key: "k", Term: 1}, Write{Key: "k", Term: 1, IsBlock: true}
	others := func(n int) (all []Write) {
		for i := range n {
			all = append(all, Write{Key: fmt.Sprint(i), Term: 1})
		}
		return all
	}
	for _, tt := range []struct {
		name               string
		late               Write
		meanwhile          []Write
		isApplied, isStale bool
	}{
		{"reset", reset, nil, true, false},
		{"reset after reset", reset, []Write{reset}, false, false},
		{"reset after reset and block", reset, []Write{reset, block}, false, false},
		{"reset after block", reset, []Write{block}, false, true},
		{"block after block", block, []Write{block}, true, false},
		{"block after reset", block, []Write{reset, block}, false, true},
		{"after other keys", reset, others(maxKeys), true, false},
		{"after an old reset", reset, append([]Write{reset}, others(maxKeys)...), false, false},
		{"after a forgotten reset", reset, append([]Write{reset}, others(2*maxKeys)...), false, true},
		{"after another term", reset, []Write{{Key: "other", Term: 3}}, false, true},
		{"after another partition's term", reset, []Write{{Partition: 1, Key: "other", Term: 3}}, true, false},
	} {
		var l Log
		send(&l, block)
		send(&l, reset)
		tt.late.IsConditional = true
		late, isApplied, isStale := send(&l, tt.late)
		if isApplied || !isStale {
			t.Fatalf("%s: a write without a version is not stale", tt.name)
		}
		for _, w := range tt.meanwhile {
			send(&l, w)
		}
		again, isApplied, isStale := send(&l, late)
		if isApplied != tt.isApplied || isStale != tt.isStale {
			t.Errorf("%s: applied %t, stale %t; want %t, %t", tt.name, isApplied, isStale, tt.isApplied, tt.isStale)
		}
		if _, isApplied, _ = send(&l, again); isStale && !isApplied {
			t.Errorf("%s: the repetition is not applied", tt.name)
		}
	}
}

func TestVersionOfAnotherHolderIsStale(t *testing.T) {
	var a, b Log
	w := Write{Key: "k", IsConditional: true}
	ofA, _, _ := send(&a, w)
	ofB, _, _ := send(&b, w)
	_, _, isStaleAtA := send(&a, ofB)
	if _, _, isStaleAtB := send(&b, ofA); !isStaleAtA || !isStaleAtB {
		t.Error("a log accepts the other's version")
	}
}

func TestFailedResetDoesNotStandInForAnother(t *testing.T) {
	var l Log
	w, _, _ := send(&l, Write{Key: "k", IsConditional: true})
	moved := errors.New("moved")
	if _, err := l.Apply(w, func() error { return moved }); !errors.Is(err, moved) {
		t.Fatal(err)
	}
	if _, isApplied, _ := send(&l, w); !isApplied {
		t.Error("the next reset is dropped")
	}
}

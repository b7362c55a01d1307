package commit

import "testing"

// A full queue rejects takes, but no settlement or refund.
func TestFullQueueAcceptsUrgentChanges(t *testing.T) {
	var q queue
	for i := range maxQueued + 1 {
		if got := q.add(new(waiter)); got != (i < maxQueued) {
			t.Fatalf("take %d is accepted: %t", i, got)
		}
	}
	if !q.add(&waiter{IsUrgent: true}) {
		t.Error("an urgent change is rejected")
	}
}

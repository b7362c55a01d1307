package quorum

import "testing"

// A vote that a proposer has counted must survive a crash, so the save of an earlier record reveals nothing.
func TestVoteStaysHiddenUntilItsOwnRecordIsSaved(t *testing.T) {
	var pending []uint64
	table := NewTable(Config{
		Self: Peer{ID: "a", Boot: 1}, Durable: true, Save: func(_ []byte, seq uint64) { pending = append(pending, seq) },
	})
	a, from := NewAgreement(table), &member{}
	for round := range uint64(3) {
		from.status.ballot = ballot{round + 1, "b", 1}
		a.acceptor.onRequest(from)
	}
	for _, seq := range pending {
		if table.self.status.promised == from.status.ballot {
			t.Fatalf("the last promise is visible before record %d is saved", seq)
		}
		a.Saved(seq)
	}
	if got := table.self.status.promised; got != from.status.ballot {
		t.Errorf("promised %v after all saves, want %v", got, from.status.ballot)
	}
}

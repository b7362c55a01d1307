package gossip

import (
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// An ElectionState (election state) round-trips, and truncated metadata is rejected.
func TestStandingRoundTrip(t *testing.T) {
	for _, s := range []ElectionState{
		{Candidate: true}, {Candidate: true, Stranded: true}, {Retiring: true, Seat: "pod-1", Successor: 1<<63 | 1, Needs: 300},
	} {
		sent := meta{label: "l", ring: "r", peer: "p:1", clients: "c:1", standing: s, domain: "host-1"}
		b := sent.encode()
		if got, err := parseMeta(protocol.AppendTagged(b, 999, []byte("a later field"))); err != nil || got != sent {
			t.Errorf("%+v arrives as %+v, %v", sent, got, err)
		}
		for size := range b {
			if got, err := parseMeta(b[:size]); err == nil {
				t.Errorf("%d of %d bytes are read as %+v", size, len(b), got)
			}
		}
	}
}

// Candidates reserve room for any seat (ring name), because oversized metadata makes memberlist panic.
func TestCandidateHasRoomForSeat(t *testing.T) {
	for size := range 300 {
		c, err := Config{
			ID: "a", Candidate: true, Label: strings.Repeat("l", size), PeerAddr: "10.0.0.1:1", Domain: strings.Repeat("d", MaxDomain),
		}.validate()
		if err != nil {
			return
		}
		m := c.meta(true, 1)
		m.standing = ElectionState{Retiring: true, Seat: ring.Member(strings.Repeat("s", ring.MaxMember)), Successor: 1, Needs: 1<<16 - 1}
		if got := len(m.encode()); got > memberlist.MetaMaxSize {
			t.Fatalf("with a label of %d bytes the metadata grows to %d", size, got)
		}
	}
	t.Error("no label is too long")
}

package cluster

import (
	"fmt"

	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// A ring's epoch hashes only the inputs of its table, so nodes with different ring libraries can
// have equal epochs but different tables. ring.Fingerprint detects that. It is constant, so
// membership changes cause no false report. Such a node is reported but not rejected, because it
// would then enforce every limit on its own.

// otherRings returns the first few members of v whose ring library computes other tables than this
// node's. It skips those that announce no fingerprint.
func otherRings(v *peers.View) (ids []ring.Member) {
	if len(v.Members) == 0 {
		return nil
	}
	own := v.Members[v.Self].RingFingerprint
	for _, m := range v.Members {
		if own != 0 && m.RingFingerprint != 0 && m.RingFingerprint != own && len(ids) < peers.MaxNames {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func addRingWarning(s *Status, v *peers.View) {
	if ids := otherRings(v); len(ids) > 0 {
		s.Warnings = append(s.Warnings, fmt.Sprintf(
			"ring library versions differ: %v and this node compute different partition tables, "+
				"so handoffs stall and a failover leaves keys without a holder; %s",
			ids, advice.RingLibrary.For(s.Embedded)))
	}
}

// logRingMismatch logs when a mismatch begins and ends, not each member of a rollout.
func logRingMismatch(self *localNode, old, v *peers.View) {
	switch was, is := otherRings(old), otherRings(v); {
	case len(was) == 0 && len(is) > 0:
		self.log.Warn("ring library versions differ: members compute different partition tables",
			"peer", is, "help", self.advise(advice.RingLibrary))
	case len(was) > 0 && len(is) == 0:
		self.log.Info("no member computes different partition tables")
	}
}

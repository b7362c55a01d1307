package cluster_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/peers"
)

const ringMismatch = "ring library versions differ"

func ringWarning(n *cluster.Node) string {
	warnings := n.Status().Warnings
	if i := slices.IndexFunc(warnings, func(w string) bool { return strings.HasPrefix(w, ringMismatch) }); i >= 0 {
		return warnings[i]
	}
	return ""
}

// Both sides report a mismatch while it lasts, and log it once. Other membership changes report none.
func TestOtherRingLibraryIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logs nodeLogs
		c := clustertest.StartWith(t, logs.setup(func(c *cluster.Config) {
			c.Embedded = true
			if strings.HasPrefix(c.Name, "new") {
				cluster.SetRingFingerprint(c, 2)
			}
		}), "a", "b", "c")
		c.Leave("c")
		if got := logs.lines("", ringMismatch); len(got) > 0 {
			t.Errorf("with one library the logs have %q", got)
		}
		c.Add("new1", "new2")
		for name, others := range map[string]string{"a": "[new1 new2]", "new1": "[a b]"} {
			if got := ringWarning(c.Node(name)); !strings.Contains(got, others) || !strings.Contains(got, "go.mod") {
				t.Errorf("%s warns %q, want %s and the fix", name, got, others)
			}
			if got := logs.lines(name, ringMismatch); len(got) != 1 || !strings.Contains(got[0], "buraksezer/consistent") {
				t.Errorf("%s logs %q, want one line with the library", name, got)
			}
		}
		c.Leave("a")
		c.Leave("b")
		if got, ends := ringWarning(c.Node("new1")), logs.lines("new1", "no member computes"); got != "" || len(ends) != 1 {
			t.Errorf("after the rollout new1 warns %q, and logs %q", got, ends)
		}
	})
}

// A member whose metadata is full announces no fingerprint.
func TestMemberWithoutRingFingerprintIsNotReported(t *testing.T) {
	var v peers.View
	for _, m := range []gossip.Member{{ID: "a", RingFingerprint: 1}, {ID: "b"}} {
		v.Add(&peers.Member{Member: m}, &m)
	}
	for v.Self = range v.Members {
		if got := cluster.OtherRings(&v); len(got) > 0 {
			t.Errorf("%s reports %v", v.Members[v.Self].ID, got)
		}
	}
}

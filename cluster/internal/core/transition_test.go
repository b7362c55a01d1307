package core

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/ring"
)

// An idle node's memory does not depend on the joins, leaves and failovers that led to its view.
func TestConvergedNodesKeepNoTransitions(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	expectNone := func(after string, ids ...ring.Member) {
		t.Helper()
		tc.settle()
		for _, id := range ids {
			n := tc.cores[id]
			for p := range n.parts {
				if left := n.parts[p].transition.value; left != nil {
					t.Errorf("after %s, %s keeps %+v for partition %d", after, id, *left, p)
				}
			}
			for _, m := range n.order {
				if m.replicas != nil || m.handoffs != nil {
					t.Errorf("after %s, %s keeps the queues for %s", after, id, m.id)
				}
			}
		}
		if !strings.Contains(tc.holders(), string(ids[len(ids)-1])) {
			t.Errorf("after %s, the holders are %s, want some at %s", after, tc.holders(), ids[len(ids)-1])
		}
	}
	expectNone("the start", "a", "b", "c")
	tc.start("d", false)
	tc.setMembers("a", "b", "c", "d")
	expectNone("a join", "a", "b", "c", "d")
	tc.kill("a")
	tc.settle()
	expectNone("a failover", "b", "c", "d")
}

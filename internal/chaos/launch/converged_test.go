package launch

import (
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
)

// A node that has stepped down holds no partitions, so only its outage shows that it is still cut off.
func TestConvergenceNeedsQuorumAtEachNode(t *testing.T) {
	for _, tt := range []struct {
		outage      time.Duration
		frozen      []string
		isConverged bool
	}{{0, nil, true}, {time.Second, nil, false}, {time.Second, []string{"c"}, true}} {
		members := []cluster.MemberStatus{{ID: "a", Partitions: 8}, {ID: "b"}, {ID: "c"}}[:2+len(tt.frozen)]
		nodes := []cluster.Status{
			{Node: "a", Ready: true, Members: members, Partitions: 8},
			{Node: "b", Ready: true, Members: members, SteppedDown: "b", Outage: tt.outage},
		}
		if err := CheckConverged(nodes, tt.frozen); (err == nil) != tt.isConverged {
			t.Errorf("an outage of %v with %v frozen: got %v, want converged: %t", tt.outage, tt.frozen, err, tt.isConverged)
		}
	}
}

package evacuation

import (
	"testing"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

func TestLeaversBeginWithDifferentReceivers(t *testing.T) {
	v := new(peers.View)
	for _, id := range []ring.Member{"a", "b", "c", "d", "e", "x", "y", "z"} {
		m := gossip.Member{ID: id}
		m.Draining, m.Retiring, m.Gateway = id < "d", id == "d" || id == "e", id == "b"
		v.Add(&peers.Member{Member: m}, &m)
	}
	receivers := []gossip.Member{{ID: "z"}, {ID: "y"}, {ID: "x"}, {ID: "?"}} // the last one is missing
	for self, want := range map[ring.Member]string{"a": "zyx?", "c": "yxz?", "d": "xzy?", "e": "zyx?"} {
		v.Self = v.Index(self)
		got := ""
		for _, m := range spread(receivers, v) {
			got += string(m.ID)
		}
		if got != want {
			t.Errorf("%s tries %s, want %s", self, got, want)
		}
	}
	v.Members[v.Self].Successor = receivers[1].IncarnationID()
	if got := spread(receivers, v)[0].ID; got != "y" {
		t.Errorf("a leaver begins with %s, want its successor y", got)
	}
}

package cluster

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/protocol"
)

// A claim that is sent before the core knows of a crashed member's exit has to be repeated.
func TestExitIsKnownBeforeViewSendsMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, transport, _ := scriptedNode(t, nil)
		var sent atomic.Int64
		transport.onCoreMessage = func(*protocol.Request) {
			sent.Add(1)
			if absent := n.driver.Absent(); len(absent) > 0 {
				t.Errorf("a message is sent while %v may still be running", absent)
			}
		}
		exited := members.Incarnations{core.Incarnation{ID: "e"}: {}}
		if err := n.membership.installView(members.Assessment{Members: n.peers.View().Gossiped, Excluded: exited, Exited: exited}); err != nil {
			t.Fatal(err)
		}
		if n.guard.Wait(); sent.Load() == 0 {
			t.Error("the view has sent no message")
		}
	})
}

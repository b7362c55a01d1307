package cluster_test

import (
	"testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/ring"
)

// withVersions gives the named nodes another newest protocol version, as of their next start.
func withVersions(newest map[string]uint32) clustertest.Setup {
	return clustertest.Setup{Config: func(c *cluster.Config) {
		cluster.SetNewestProtocol(c, newest[c.Name])
		c.Ring.Partitions = 32
	}}
}

func TestSharedVersionFollowsUpgradeAndRollback(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		newest := map[string]uint32{}
		c := clustertest.StartWith(t, withVersions(newest), "a", "b")
		for _, version := range []uint32{8, 9, 8} {
			newest["c"] = version
			c.Add("c")
			for _, want := range []struct {
				from    string
				to      ring.Member
				version uint32
			}{{"a", "b", 9}, {"a", "c", version}, {"c", "a", version}, {"a", "unknown", 8}} {
				v := c.Node(want.from).PeerView()
				if got := v.Member(want.to).Version(); got != want.version {
					t.Errorf("c speaks %d: %s shares version %d with %s, want %d", version, want.from, got, want.to, want.version)
				}
				if got := v.HoldersSpeak(9); got != (version == 9) {
					t.Errorf("c speaks %d: HoldersSpeak(9) = %t at %s", version, got, want.from)
				}
			}
			c.Kill("c")
		}
	})
}

func TestHandshakeRevealsRollbackBeforeGossip(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := clustertest.Start(t, "a", "b").Node("a")
		b := a.PeerView().Member("b")
		for _, step := range []struct {
			process string
			boot    uint64
			want    uint32
		}{{"an earlier", b.Boot - 1, 9}, {"a later", b.Boot + 1, 8}} {
			if err := a.Hello(cluster.Hello{Protocol: 8, Label: "noria", Ring: a.Status().Ring, ID: "b", Boot: step.boot}); err != nil {
				t.Fatal(err)
			}
			if got := b.Version(); got != step.want {
				t.Errorf("after the handshake of %s process, the shared version is %d, want %d", step.process, got, step.want)
			}
		}
	})
}

package peer_test

import (
	"context"
	"maps"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A mesh counts the connections that each host has opened to each other host.
type mesh struct {
	mu    sync.Mutex
	pairs map[[2]string]int // hosts; guarded by mu
}

func (m *mesh) record(from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pairs[[2]string{from, to}]++
}

func (m *mesh) all() map[[2]string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	ways := map[[2]string]int{}
	maps.Copy(ways, m.pairs)
	return ways
}

// countConnections returns overGRPC with every connection counted in m. Nodes whose names begin with g are gateways.
func countConnections(m *mesh) clustertest.Setup {
	return clustertest.Setup{
		Transport: func(n *clustertest.Net, host string) protocol.Transport {
			return &lazyTransport{net: n, host: host, dialed: m.record}
		},
		Config: func(c *cluster.Config) {
			if strings.HasPrefix(c.Name, "g") {
				c.Role = cluster.RoleGateway
			}
		},
	}
}

// With gateways, limits stay exact through a failover, streams lead only to holders, and gateway
// churn moves no partition.
func TestClusterGateways(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		m := &mesh{pairs: map[[2]string]int{}}
		c := clustertest.StartWith(t, countConnections(m), "a", "b", "c", "g1", "g2", "g3", "g4", "g5", "g6")
		holders := map[string]bool{}
		for _, name := range []string{"a", "b", "c"} {
			_, addr := c.Node(name).Addrs()
			host, _, err := net.SplitHostPort(addr)
			if err != nil {
				t.Fatal(err)
			}
			holders[host] = true
		}
		for _, key := range []string{"a", "user:42"} {
			if got := spendConcurrently(t, c, key, parseLimit(t, "quota 100"), 1000); got != 100 {
				t.Errorf("%d of 1000 checks of %q allowed, want 100", got, key)
			}
		}
		time.Sleep(time.Minute) // until all periodic work has run
		for way, count := range m.all() {
			lanes := 2 // checks and heartbeats
			if holders[way[0]] {
				lanes++ // moves
			}
			if !holders[way[1]] || count > lanes {
				t.Errorf("%s has connected %d times to %s, holders are %v", way[0], count, way[1], holders)
			}
		}
		if got, want := len(m.all()), 3*(9-1); got != want {
			t.Errorf("%d host pairs are connected, want %d", got, want)
		}
		epoch := c.Node("b").Status().Epoch
		before, err := c.Node("b").Locate("user:42")
		if err != nil {
			t.Fatal(err)
		}
		c.Add("g7")
		c.Leave("g1")
		if now, err := c.Node("b").Locate("user:42"); err != nil || now != before || c.Node("g7").Status().Epoch != epoch {
			t.Errorf("after a gateway joined and another left: %+v, %v, was %+v; epoch %s, was %s",
				now, err, before, c.Node("g7").Status().Epoch, epoch)
		}
		c.Kill(c.Holder("user:42"))
		time.Sleep(5 * time.Second)
		c.Settle()
		if got := spendConcurrently(t, c, "user:42", parseLimit(t, "quota 100"), 500); got != 0 {
			t.Errorf("%d of 500 checks of a quota that was spent allowed after its holder's death, want 0", got)
		}
		if got := spendConcurrently(t, c, "new", parseLimit(t, "quota 100"), 500); got != 100 {
			t.Errorf("%d of 500 checks of a new quota allowed, want 100", got)
		}
		d, err := c.Node("g2").Check(context.Background(), bucket.Request{Key: "user:42", Limit: parseLimit(t, "10/s"), Cost: 1})
		if err != nil || d.Degraded {
			t.Errorf("Check = %+v, %v; want the response from a holder", d, err)
		}
	})
}

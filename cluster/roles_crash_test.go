package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A fast rollout that kills its pods can remove all holders before a new pod is promoted. A killed
// pod's address refuses connections only briefly, and then vanishes. Checks must wait for the new
// holders, whenever the gateways' next heartbeats are due.
func TestRolloutKillsAllHolders(t *testing.T) {
	testtier.Slow(t)
	for _, phase := range []time.Duration{0, 300 * time.Millisecond, 600 * time.Millisecond} {
		for _, missesExit := range []bool{false, true} {
			t.Run(fmt.Sprintf("after %v, a gateway misses an exit: %t", phase, missesExit), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { killAllHolders(t, phase, missesExit) })
			})
		}
	}
}

func killAllHolders(t *testing.T, phase time.Duration, missesExit bool) {
	const addressLifetime = 200 * time.Millisecond
	var hosts []string // in starting order
	holders, gateways := numbered("old", 3), numbered("new", 4)
	c := clustertest.StartWith(t, overPeerTransport(t, clustertest.Setup{Config: func(c *cluster.Config) {
		c.Role, c.Holders = cluster.RoleAuto, len(holders)
		hosts = append(hosts, strings.TrimSuffix(c.Gossip, ":7946"))
	}}), holders[0])
	c.Add(holders[1:]...)
	c.Add(gateways...)
	settleRoles(c)
	time.Sleep(phase)

	holderHosts, gatewayHosts := hosts[:len(holders)], hosts[len(holders):]
	if missesExit {
		c.Net.Cut(holderHosts[:1], gatewayHosts[:1])
	}
	for _, holder := range holders {
		c.Kill(holder)
	}
	time.Sleep(addressLifetime)
	c.Net.Cut(holderHosts, gatewayHosts)

	load := linkLoad{Cluster: c, t: t}
	load.run(8*time.Second, gateways...)
	var rejected int64
	for key := range load.rejected {
		rejected += load.rejected[key].Load()
	}
	if rejected > 0 {
		t.Errorf("%d checks within their limits were rejected", rejected)
	}
}

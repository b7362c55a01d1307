package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Each of three gateways is partitioned in turn, so every scheduler and bucket loses its holder
// once. The quorum side keeps serving, the minority adds only what on_lost allows, budgets stay
// exact, and the order is fair again after healing.
func TestSchedulerInPartition(t *testing.T) {
	testtier.Long(t)
	for _, onLost := range []string{"deny", "share"} {
		t.Run(onLost, func(t *testing.T) {
			if prefix := os.Getenv(bridgeEnv); prefix != "" {
				partitionEach(t, prefix, onLost)
			} else {
				rerunOnBridge(t)
			}
		})
	}
}

func partitionEach(t *testing.T, prefix, onLost string) {
	t.Helper()
	l := newScarceLoad(t, "10.214.0.1", "calls", "tokens", "slots")
	var minority atomic.Pointer[harness.Node]
	l.rejects = func(n *harness.Node) bool { return onLost == "deny" && n == minority.Load() } // each partition is shorter than queue.wait
	fields, burst := ", on_lost: deny, durability: sync", float64(scarceBurst)
	if onLost == "share" {
		fields, burst = "", 2*scarceBurst // by default, the successor misses what a partitioned holder admits before it stops
	}
	fleet := harness.Start(t, 3,
		harness.Options{Binary: bridgedBinary(t, prefix), Args: []string{"--insecure"}, Env: []string{l.policy("scheduler", fields)}})
	l.start(fleet)
	l.expectService("connected", 0.2, fleet.Alive()...)
	began, ended := map[string]time.Time{}, map[string]time.Time{}
	for _, n := range fleet.Alive() {
		neighbors := func(command string) {
			l.capped.Add(1)
			for _, other := range fleet.Others(n) {
				(&hosts{t: t}).ip("-n %s neigh "+command, prefix+n.Name, bridgedHost(other.Name))
				(&hosts{t: t}).ip("-n %s neigh "+command, prefix+other.Name, bridgedHost(n.Name))
			}
		}
		minority.Store(n)
		began[n.Name] = time.Now()
		neighbors("replace %s dev eth0 lladdr 02:00:00:00:00:01 nud permanent") // drops packets silently
		time.Sleep(11 * time.Second)                                            // the node's slots expire
		l.expectService("without "+n.Name, 0.2, fleet.Others(n)...)
		neighbors("del %s dev eth0")
		fleet.WaitAgreed()
		waitReplicas(t, fleet)
		ended[n.Name] = time.Now()
		l.expectService("with "+n.Name, 0.2, fleet.Alive()...)
	}
	l.finish(fleet.Node("a"))

	isShare := func(c scarceCall) bool {
		return onLost == "share" && c.at.After(began[c.node]) && c.at.Before(ended[c.node])
	}
	for _, route := range []string{"calls", "tokens"} {
		calls := l.upstream.callsOf(route)
		if onLost == "deny" {
			for _, at := range began {
				allowForHeirWait(calls, at)
			}
		}
		l.expectRate(calls, 4.0/3, burst+scarceBurst/3.0)
		l.expectRate(slices.DeleteFunc(calls, isShare), 1, burst)
		for node, at := range began {
			alone := slices.DeleteFunc(l.upstream.callsOf(route), func(c scarceCall) bool {
				return c.node != node || c.at.Sub(at) < 5*time.Second || c.at.Sub(at) > 15*time.Second
			})
			t.Logf("%s: %s served %d calls in 10s without a quorum", route, node, len(alone))
			l.expectRate(alone, 1.0/3, scarceBurst/3.0)
			if onLost == "deny" && len(alone) > 0 || onLost == "share" && len(alone) < 10*scarceRate/3/2 {
				t.Errorf("%s: %s did not follow on_lost: %s", route, node, onLost)
			}
		}
	}
}

// allowForHeirWait backdates the calls that a failover may have held back. A sync check whose heir was
// lost at cut is charged at once, but is admitted only when a new heir has confirmed it.
func allowForHeirWait(calls []scarceCall, cut time.Time) {
	const failover = 4 * time.Second
	for i := range calls {
		if c := &calls[i]; c.at.After(cut) && c.at.Sub(cut) < failover {
			c.earliest = slices.MaxFunc([]time.Time{c.sent, cut.Add(-scarceTransit)}, time.Time.Compare)
		}
	}
}

// bridgeEnv has the name prefix of the network namespaces, in a test that rerunOnBridge started.
const bridgeEnv = "E2E_BRIDGE"

func bridgedHost(node string) string { return fmt.Sprint("10.214.0.", node[0]) }

// rerunOnBridge creates network namespaces for the nodes a, b and c, and runs t again in a fourth
// one that connects them.
func rerunOnBridge(t *testing.T) {
	t.Helper()
	h, prefix := hosts{t: t}, fmt.Sprintf("noria-bridge-%d-", os.Getpid())
	for _, name := range []string{"hub", "a", "b", "c"} {
		if out, err := exec.CommandContext(t.Context(), "ip", "netns", "add", prefix+name).CombinedOutput(); err != nil {
			testtier.Missing(t, "network namespaces need root and iproute2: %v: %s", err, out)
		}
		t.Cleanup(func() { _ = exec.Command("ip", "netns", "del", prefix+name).Run() }) // the test's context has ended
		h.ip("-n %s link set lo up", prefix+name)
	}
	h.ip("-n %shub link add br0 up type bridge", prefix)
	h.ip("-n %shub addr add 10.214.0.1/24 dev br0", prefix)
	for _, node := range []string{"a", "b", "c"} {
		h.ip("-n %shub link add to-%s type veth peer name eth0 netns %s", prefix, node, prefix+node)
		h.ip("-n %shub link set to-%s master br0 up", prefix, node)
		h.ip("-n %s addr add %s/24 dev eth0", prefix+node, bridgedHost(node))
		h.ip("-n %s link set eth0 up", prefix+node)
	}
	cmd := exec.CommandContext(t.Context(), "ip", "netns", "exec", prefix+"hub", os.Args[0],
		"-test.v", "-test.timeout=5m", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), bridgeEnv+"="+prefix, "NO_PROXY=*")
	out, err := cmd.CombinedOutput()
	t.Log(strings.ReplaceAll("\n"+string(out), "\n", "\n| "))
	if err != nil {
		t.Error(err)
	}
}

// bridgedBinary returns a script that moves "serve --name NODE" from loopback to the node's namespace and address.
func bridgedBinary(t *testing.T, prefix string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "noria")
	script := fmt.Sprintf(`#!/usr/bin/env bash
printf -v host 10.214.0.%%d "'$3"
exec ip netns exec "%s$3" %q "${@/127.0.0.1/$host}"
`, prefix, harness.Build(t))
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

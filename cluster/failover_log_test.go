package cluster_test

import (
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// nodeLogs collects the logs of all nodes.
type nodeLogs struct{ buffer syncBuffer }

func (l *nodeLogs) setup(adjust func(*cluster.Config)) clustertest.Setup {
	return clustertest.Setup{Config: func(c *cluster.Config) {
		c.Logger = slog.New(slog.NewTextHandler(&l.buffer, nil))
		adjust(c)
	}}
}

// lines returns the lines with text, of the nodes whose names begin with node.
func (l *nodeLogs) lines(node, text string) (found []string) {
	for line := range strings.Lines(l.buffer.String()) {
		if strings.Contains(line, " node="+node) && strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// Each node that takes over logs one line. Handoffs log none.
func TestFailoverIsLoggedOnce(t *testing.T) {
	testtier.Slow(t)
	for name, role := range map[string]cluster.Role{"holders": cluster.RoleHolder, "an elected gateway": cluster.RoleAuto} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var logs nodeLogs
				c := clustertest.StartWith(t, logs.setup(func(c *cluster.Config) {
					c.Role = role
					if role == cluster.RoleAuto {
						c.Holders = 3
					}
				}), "a", "b", "c")
				c.Add("d", "e")
				c.Leave("b")
				time.Sleep(2 * time.Second)
				c.Kill("c")
				time.Sleep(5 * time.Second)
				total := 0
				for _, name := range c.Names() {
					total += checkFailoverLine(t, c.Node(name), logs.lines(name, "failover complete"))
				}
				if total == 0 {
					t.Error("no node took over")
				}
				if lines := logs.lines("", "before its handoff"); len(lines) > 0 {
					t.Errorf("a crash or a complete handoff logs %q", lines)
				}
			})
		})
	}
}

func TestExitDuringHandoffIsLogged(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var logs nodeLogs
		c := clustertest.StartWith(t, logs.setup(func(*cluster.Config) {}), "a", "b", "c")
		c.Net.SetLatency(20 * time.Millisecond)
		go c.Node("c").Leave(t.Context())
		for len(logs.lines("", "leaving=[c]")) < 3 {
			time.Sleep(time.Millisecond)
		}
		c.Kill("c")
		time.Sleep(10 * time.Second)
		if len(logs.lines("", `msg="member exited before its handoff was complete"`)) == 0 {
			t.Errorf("no warning in:\n%s", logs.buffer.String())
		}
	})
}

// checkFailoverLine compares lines with n's events, and returns how many partitions n took over from c.
func checkFailoverLine(t *testing.T, n *cluster.Node, lines []string) (count int) {
	t.Helper()
	for _, ev := range n.Events() {
		if ev.Kind == cluster.EventPromoted {
			count += ev.Partitions
		}
	}
	if len(lines) != min(count, 1) {
		t.Fatalf("%s took over %d partitions, and logs %q", n.Status().Node, count, lines)
	}
	want := regexp.MustCompile(fmt.Sprintf(`peer=\[c\] partition_count=%d cold_count=0 took=(\S+)`, count))
	for _, line := range lines {
		match := want.FindStringSubmatch(line)
		if match == nil {
			t.Fatalf("the log has %q, want %s", line, want)
		}
		if took, err := time.ParseDuration(match[1]); err != nil || took < 0 || took >= 2*time.Second {
			t.Errorf("the log has %q, want the time since the crash", line)
		}
	}
	return count
}

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

// A homeFleet has nodes whose addresses stay the same over restarts. Its first node has no seeds.
type homeFleet struct {
	t     *testing.T
	label string
	env   []string
	more  []string
	seed  string // gossip address of a
	addrs map[string][]string
}

func newHomeFleet(t *testing.T, more ...string) *homeFleet {
	return &homeFleet{
		t: t, label: "home-" + time.Now().Format("150405.000000000"), env: []string{"XDG_STATE_HOME=" + t.TempDir()}, more: more,
		seed: harness.FreeAddr(t), addrs: map[string][]string{},
	}
}

// start starts the node called name, with the same flags each time, and returns it when it is ready.
func (f *homeFleet) start(name string) *harness.Node {
	f.t.Helper()
	var seeds []string
	gossip := f.seed
	if name != "a" {
		seeds, gossip = []string{f.seed}, ""
	}
	if f.addrs[name] == nil {
		if gossip == "" {
			gossip = harness.FreeAddr(f.t)
		}
		f.addrs[name] = []string{"--gossip", gossip, "--peer", harness.FreeAddr(f.t), "--label", f.label}
	}
	n := harness.Serve(f.t, name, seeds, f.env, append(append([]string{}, f.addrs[name]...), f.more...)...)
	n.WaitReady()
	return n
}

// until waits until n has the given number of members and all partitions that it should hold.
func (f *homeFleet) until(n *harness.Node, members int) {
	f.t.Helper()
	for end := time.Now().Add(harness.Hang); ; time.Sleep(20 * time.Millisecond) {
		s, err := n.Status(bounded(f.t))
		if err == nil && s.Ready && len(s.Members) == members && s.Wanted == 0 {
			return
		}
		if time.Now().After(end) {
			f.t.Fatalf("%s: status %+v, %v, want %d members", n.Name, s, err, members)
		}
	}
}

// A fleet of two is restarted node by node, each with its previous flags. No node founds a new fleet, and a spent quota
// stays spent. The first node finds the other one through its file of members. If it has no file or was killed, the other node
// finds it.
func TestFirstNodeRestarted(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, c := range []struct {
		name string
		more []string
		kill bool
	}{
		{"with its file", nil, false},
		{"without a file", []string{"--members-dir", "off"}, false},
		{"killed", nil, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newHomeFleet(t, c.more...)
			a := f.start("a")
			b := f.start("b")
			f.until(a, 2)
			f.until(b, 2)
			spend := harness.Check{Key: "tenant", Limit: "quota 100", Cost: cost(100)}
			if got := mustCheck(t, b.HTTP(), spend); !got.Allowed {
				t.Fatalf("a fresh quota: %+v, want allowed", got)
			}
			time.Sleep(time.Second) // until there is a replica
			if c.kill {
				a.Kill()
			} else {
				a.Stop()
			}
			a = f.start("a")
			if got := mustCheck(t, a.HTTP(), spend); got.Allowed {
				t.Errorf("a gives the spent quota out again: %+v", got)
			}
			f.until(a, 2)
			f.until(b, 2)
			if lines := warnings(b); len(lines) > 1 || len(lines) == 1 && !c.kill {
				t.Errorf("b warns %q; want no warning of a graceful leave, and at most one of a crash", lines)
			}
			b.Stop()
			b = f.start("b")
			if got := mustCheck(t, b.HTTP(), spend); got.Allowed {
				t.Errorf("the spent quota is there again after b's restart: %+v", got)
			}
		})
	}
}

// warnings returns the lines in which n warns of a broken connection to another node.
func warnings(n *harness.Node) (lines []string) {
	for _, line := range n.Log.Lines() {
		if strings.Contains(line, `"WARN"`) && (strings.Contains(line, "lost connection to peer") || strings.Contains(line, "cannot connect to peer")) {
			lines = append(lines, line)
		}
	}
	return lines
}

// members runs noria members with args, and returns its output and its exit status.
func members(t *testing.T, n *harness.Node, args ...string) (out string, status int) {
	t.Helper()
	p := harness.StartProcess(t, "members", nil, append(append([]string{"members"}, args...), "--admin", n.Addr.Admin)...)
	status = p.Wait()
	return p.Log.String(), status
}

// Two of three hosts are gone, and a new one has come. No node decides until the operator runs the command that the log
// names. After that, both living nodes admit new callers. If a frozen node resumes after a new node has taken its name, the
// old node exits.
func TestReplacedHosts(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	f := newHomeFleet(t)
	a, b, c := f.start("a"), f.start("b"), f.start("c")
	f.until(a, 3)
	if out, status := members(t, a, "forget", "b", "--yes"); status != 1 || !strings.Contains(out, "member is alive: b") {
		t.Errorf("members forget of a living member: status %d, %s", status, out)
	}
	b.Pause()
	c.Pause()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Hang)
	defer cancel()
	if _, err := a.Log.Find(ctx, func(line string) bool { return strings.Contains(line, "noria members forget b c") }); err != nil {
		t.Fatalf("the log does not name the command: %v", err)
	}
	d := harness.Serve(t, "d", []string{f.seed}, f.env, "--label", f.label, "--serve-alone")
	ask := func(n *harness.Node, key string) harness.Answer {
		return mustCheck(t, n.HTTP(), harness.Check{Key: key, Limit: "100/m"})
	}
	if out, status := members(t, a); status != 0 || strings.Count(out, "missing") < 3 || !strings.Contains(out, "noria members forget b c") {
		t.Errorf("members: status %d, %s; want b and c missing and the command", status, out)
	}
	if out, status := members(t, a, "forget", "b", "c"); status != 1 || !strings.Contains(out, "both sides admit their full limits") || !strings.Contains(out, "--yes") {
		t.Errorf("members forget without a terminal: status %d, %s; want the cost and how to say yes", status, out)
	}
	if out, status := members(t, a, "forget", "b", "c", "--yes"); status != 0 || !strings.Contains(out, "forgotten: b, c") {
		t.Errorf("members forget: status %d, %s", status, out)
	}
	d.WaitReady()
	f.until(a, 2)
	f.until(d, 2)
	for _, n := range []*harness.Node{a, d} {
		for _, key := range []string{"u1", "u2", "u3", "u4", "u5"} {
			if got := ask(n, n.Name+key); !got.Allowed || got.Source == "degraded" {
				t.Errorf("%s: a new caller gets %+v, want a holder's yes", n.Name, got)
			}
		}
	}

	newer := harness.Serve(t, "b", []string{f.seed}, f.env, "--label", f.label)
	newer.WaitReady()
	b.Resume()
	if status := b.Wait(); status != 2 || !strings.Contains(b.Log.String(), "this older instance is exiting") {
		t.Errorf("the older b ended with %d, want 2 and the reason", status)
	}
	f.until(newer, 3)
	c.Resume() // no other node took its name, so it can come back
	f.until(newer, 4)
	f.until(c, 4)
}

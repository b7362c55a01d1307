package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A fixedAddrCluster keeps its addresses across restarts. Its first node has no seeds.
type fixedAddrCluster struct {
	t     *testing.T
	label string
	env   []string
	args  []string
	seed  string // gossip address of a
	addrs map[string][]string
}

func newFixedAddrCluster(t *testing.T, more ...string) *fixedAddrCluster {
	return &fixedAddrCluster{
		t: t, label: "home-" + time.Now().Format("150405.000000000"), env: []string{"XDG_STATE_HOME=" + t.TempDir()}, args: more,
		seed: harness.FreeAddr(t), addrs: map[string][]string{},
	}
}

func (f *fixedAddrCluster) start(name string) *harness.Node {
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
	n := harness.Serve(f.t, name, seeds, f.env, append(append([]string{}, f.addrs[name]...), f.args...)...)
	n.WaitReady()
	return n
}

func (f *fixedAddrCluster) waitConverged(n *harness.Node, members int) {
	f.t.Helper()
	for end := time.Now().Add(harness.Hang); ; time.Sleep(20 * time.Millisecond) {
		s, err := n.Status(testContext(f.t))
		if err == nil && s.Ready && len(s.Members) == members && s.Wanted == 0 {
			return
		}
		if time.Now().After(end) {
			f.t.Fatalf("%s: status %+v, %v, want %d members", n.Name, s, err, members)
		}
	}
}

// A restarted seedless node rejoins instead of bootstrapping a new cluster. It finds its peer in
// its members file; without one, or after a kill, the peer finds it.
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
			f := newFixedAddrCluster(t, c.more...)
			a := f.start("a")
			b := f.start("b")
			f.waitConverged(a, 2)
			f.waitConverged(b, 2)
			spend := harness.Check{Key: "tenant", Limit: "quota 100", Cost: new(int64(100))}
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
			f.waitConverged(a, 2)
			f.waitConverged(b, 2)
			if lines := peerWarnings(b); len(lines) > 1 || len(lines) == 1 && !c.kill {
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

func peerWarnings(n *harness.Node) (lines []string) {
	for _, line := range n.Log.Lines() {
		if strings.Contains(line, `"WARN"`) &&
			(strings.Contains(line, "lost connection to peer") || strings.Contains(line, "cannot connect to peer")) {
			lines = append(lines, line)
		}
	}
	return lines
}

func runMembers(t *testing.T, n *harness.Node, args ...string) (out string, status int) {
	t.Helper()
	p := harness.StartProcess(t, "members", nil, append(append([]string{"members"}, args...), "--admin", n.Addr.Admin)...)
	status = p.Wait()
	return p.Log.String(), status
}

// After quorum is lost, the command in the log restores service. A frozen node that resumes exits
// if its name was reused.
func TestReplacedHosts(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	f := newFixedAddrCluster(t)
	a, b, c := f.start("a"), f.start("b"), f.start("c")
	f.waitConverged(a, 3)
	if out, status := runMembers(t, a, "forget", "b", "--yes"); status != 1 || !strings.Contains(out, "member is alive: b") {
		t.Errorf("members forget of a live member: status %d, %s", status, out)
	}
	b.Pause()
	c.Pause()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Hang)
	defer cancel()
	if _, err := a.Log.Find(ctx, func(line string) bool { return strings.Contains(line, "noria members forget b c") }); err != nil {
		t.Fatalf("the log does not name the command: %v", err)
	}
	d := harness.Serve(t, "d", []string{f.seed}, f.env, "--label", f.label, "--serve-alone")
	send := func(n *harness.Node, key string) harness.Answer {
		return mustCheck(t, n.HTTP(), harness.Check{Key: key, Limit: "100/m"})
	}
	if out, status := runMembers(t, a); status != 0 || strings.Count(out, "missing") < 3 ||
		!strings.Contains(out, "noria members forget b c") {
		t.Errorf("members: status %d, %s; want b and c missing and the command", status, out)
	}
	if out, status := runMembers(t, a, "forget", "b", "c"); status != 1 ||
		!strings.Contains(out, "both sides admit their full limits") || !strings.Contains(out, "--yes") {
		t.Errorf("members forget without a terminal: status %d, %s; want the cost and how to say yes", status, out)
	}
	documented := strings.NewReplacer("noria members", "", "web-2", "b", "web-3", "c").
		Replace(codeBlock(t, "tasks/operating.md", "noria members"))
	if out, status := runMembers(t, a, strings.Fields(documented+" --yes")...); status != 0 || !strings.Contains(out, "forgotten: b, c") {
		t.Errorf("members forget: status %d, %s", status, out)
	}
	d.WaitReady()
	f.waitConverged(a, 2)
	f.waitConverged(d, 2)
	for _, n := range []*harness.Node{a, d} {
		for _, key := range []string{"u1", "u2", "u3", "u4", "u5"} {
			if got := send(n, n.Name+key); !got.Allowed || got.Source == "degraded" {
				t.Errorf("%s: a new caller gets %+v, want allowed by a holder", n.Name, got)
			}
		}
	}

	newer := harness.Serve(t, "b", []string{f.seed}, f.env, "--label", f.label)
	newer.WaitReady()
	b.Resume()
	if status := b.Wait(); status != 2 || !strings.Contains(b.Log.String(), "this older instance is exiting") {
		t.Errorf("the older b ended with %d, want 2 and the reason", status)
	}
	f.waitConverged(newer, 3)
	c.Resume() // its name was not reused, so it rejoins
	f.waitConverged(newer, 4)
	f.waitConverged(c, 4)
}

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// hosts is a pair of Vagrant-style machines: their default-route interfaces have the same address,
// and a second interface connects them. Each resolves its own name to 127.0.1.1, like Debian.
type hosts struct {
	t          *testing.T
	namespaces [2]string
}

func newHosts(t *testing.T) *hosts {
	t.Helper()
	if os.Geteuid() != 0 {
		testtier.Missing(t, "network namespaces need root")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		testtier.Missing(t, "there is no command ip")
	}
	h := &hosts{t: t}
	for i := range h.namespaces {
		space := fmt.Sprintf("noria-host-%d-%d", os.Getpid(), i+1)
		if out, err := exec.CommandContext(t.Context(), "ip", "netns", "add", space).CombinedOutput(); err != nil {
			testtier.Missing(t, "this machine gives no network namespaces: %v: %s", err, out)
		}
		h.namespaces[i] = space
		names := filepath.Join("/etc/netns", space)
		t.Cleanup(func() {
			_ = exec.Command("ip", "netns", "del", space).Run() // the test's context has ended
			_ = os.RemoveAll(names)
		})
		if err := os.MkdirAll(names, 0o755); err != nil {
			t.Fatal(err)
		}
		table := fmt.Sprintf("127.0.1.1 vm-%d\n192.168.56.1%d vm-%d\n", i+1, 2-i, 2-i)
		if err := os.WriteFile(filepath.Join(names, "hosts"), []byte(table), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	h.ip("link add eth1 netns %s type veth peer name eth1 netns %s", h.namespaces[0], h.namespaces[1])
	for i, space := range h.namespaces {
		h.ip("-n %s link set lo up", space)
		h.ip("-n %s addr add 192.168.56.1%d/24 dev eth1", space, i+1)
		h.ip("-n %s link set eth1 up", space)
		h.ip("-n %s link add eth0 type veth peer name router", space)
		h.ip("-n %s link set router up", space)
		h.ip("-n %s addr add 10.0.2.15/24 dev eth0", space)
		h.ip("-n %s link set eth0 up", space)
		h.ip("-n %s route add default via 10.0.2.2", space)
	}
	return h
}

func (h *hosts) ip(line string, args ...any) {
	h.t.Helper()
	line = fmt.Sprintf(line, args...)
	if out, err := exec.CommandContext(h.t.Context(), "ip", strings.Fields(line)...).CombinedOutput(); err != nil {
		h.t.Fatalf("ip %s: %v: %s", line, err, out)
	}
}

func (h *hosts) waitHealth(machine, status int, want ...string) {
	h.t.Helper()
	for ctx := testContext(h.t); ; time.Sleep(100 * time.Millisecond) {
		p := harness.StartInside(h.t, h.namespaces[machine], "health", "health")
		got, text := p.Wait(), p.Log.String()
		missing := got != status
		for _, w := range want {
			missing = missing || !strings.Contains(text, w)
		}
		if !missing {
			return
		}
		if ctx.Err() != nil {
			h.t.Fatalf("machine %d: noria health ends with %d, want %d, and says %q, want %q", machine+1, got, status, text, want)
		}
	}
}

// Hosts that share a default address need distinct --advertise-peer addresses or names. Otherwise
// neither is ready, and both report the conflict and the fix.
func TestSharedAddress(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	h := newHosts(t)
	for name, c := range map[string]struct {
		flags [2][]string
		one   bool
	}{
		"by address": {[2][]string{{"--advertise-peer", "192.168.56.11"}, {"--advertise-peer", "192.168.56.12"}}, true},
		"by name":    {[2][]string{{"--advertise-peer", "vm-1"}, {"--advertise-peer", "vm-2"}}, true},
		"not at all": {[2][]string{{"--advertise-gossip", "10.0.2.15"}, {"--advertise-gossip", "10.0.2.15"}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			h.t = t
			var nodes [2]*harness.Process
			for i, space := range h.namespaces {
				nodes[i] = harness.StartInside(t, space, fmt.Sprint("n", i+1), append([]string{
					"serve", "--insecure", "--name", fmt.Sprint("n", i+1), "--gossip", "0.0.0.0:7946", "--peer", "0.0.0.0:7947",
					"--join", fmt.Sprintf("192.168.56.1%d:7946", 2-i), "--label", "hosts",
				}, c.flags[i]...)...)
			}
			for i := range nodes {
				if c.one {
					h.waitHealth(i, 0, "one of 2")
					continue
				}
				other := fmt.Sprint("n", 2-i)
				h.waitHealth(i, 1, "not ready", other, "10.0.2.15:794", "--advertise-peer")
				line := nodes[i].FindLine(1, "another node advertises this node's address")
				if !strings.Contains(line, `"level":"WARN"`) || !strings.Contains(line, `"peer":"`+other+`"`) ||
					!strings.Contains(line, "10.0.2.15:794") {
					t.Errorf("n%d warns by %s", i+1, line)
				}
			}
		})
	}
}

package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

func newTestNetworks(t *testing.T, nodes ...string) (n *Networks, addrs map[string]string) {
	t.Helper()
	if os.Geteuid() != 0 {
		testtier.Missing(t, "network namespaces need root")
	}
	n, err := NewNetworks(t.Context(), 0, 0)
	if err != nil {
		testtier.Missing(t, "this machine gives no network namespaces: %v", err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		if left := listNamespaces(t, n.prefix); len(left) > 0 {
			t.Errorf("left are %q", left)
		}
	})
	addrs = map[string]string{}
	for _, node := range nodes {
		host, err := n.add(t.Context(), node)
		if err != nil {
			t.Fatal(err)
		}
		addrs[node] = host
	}
	return n, addrs
}

func listNamespaces(t *testing.T, prefix string) []string {
	t.Helper()
	out, err := exec.Command("ip", "netns", "list").Output()
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for name := range strings.FieldsSeq(string(out)) {
		if strings.HasPrefix(name, prefix) {
			found = append(found, name)
		}
	}
	return found
}

func (n *Networks) reaches(t *testing.T, from, to string) bool {
	t.Helper()
	args := append(n.inside(from)[1:], "ping", "-c", "1", "-W", "1", to)
	if _, err := exec.LookPath("ping"); err != nil {
		testtier.Missing(t, "the command ping is missing")
	}
	return exec.Command("ip", args...).Run() == nil
}

func TestNetworkPartitionAndHeal(t *testing.T) {
	testtier.Realtime(t)
	n, addrs := newTestNetworks(t, "a", "b", "c")
	check := func(when string, cut bool) {
		t.Helper()
		for _, pair := range [][2]string{{"a", "b"}, {"b", "a"}, {"a", "c"}, {"c", "b"}} {
			want := !cut || pair[0] != "b" && pair[1] != "b"
			if got := n.reaches(t, pair[0], addrs[pair[1]]); got != want {
				t.Errorf("%s: %s reaches %s: %v, want %v", when, pair[0], pair[1], got, want)
			}
		}
	}
	check("at first", false)
	for _, o := range []string{"a", "c"} {
		if err := errors.Join(n.cut(t.Context(), "b", o), n.cut(t.Context(), o, "b")); err != nil {
			t.Fatal(err)
		}
	}
	check("cut", true)
	if err := n.heal(t.Context()); err != nil {
		t.Fatal(err)
	}
	check("healed", false)
}

func TestDialRestoresNamespace(t *testing.T) {
	testtier.Realtime(t)
	n, addrs := newTestNetworks(t, "a")
	before, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err = n.dial(ctx, "tcp", net.JoinHostPort(addrs["a"], "1"))
	if err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("dial a port that nobody listens on: %v, want refused by the node", err)
	}
	if after, err := net.InterfaceAddrs(); err != nil || fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("addresses are %v after it, %v; want %v", after, err, before)
	}
}

func TestOnlyStaleNamespacesAreRemoved(t *testing.T) {
	testtier.Realtime(t)
	n, _ := newTestNetworks(t)
	dead := exec.Command("true")
	if err := dead.Run(); err != nil {
		t.Fatal(err)
	}
	left, living, other := fmt.Sprintf("%s%d-a", netPrefix, dead.Process.Pid), fmt.Sprintf("%s%d-a", netPrefix,
		os.Getppid()), "noria-chaotic"
	for _, name := range []string{left, living, other} {
		if err := runIP(t.Context(), "netns", "add", name); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = exec.Command("ip", "netns", "del", name).Run() })
	}
	if err := removeLeftovers(t.Context()); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{left: 0, living: 1, other: 1, n.prefix + "hub": 1} {
		if got := listNamespaces(t, name); len(got) != want {
			t.Errorf("%s: %d are there, want %d", name, len(got), want)
		}
	}
}

// A firewall refuses connections on the ports of its rule, only from the blocked node, and only until it is healed.
func TestFirewall(t *testing.T) {
	testtier.Realtime(t)
	if _, err := exec.LookPath("nft"); err != nil {
		testtier.Missing(t, "the nft command is missing")
	}
	n, addrs := newTestNetworks(t, "a", "b", "c")
	const peer, gossip = "7947", "7946" // inside b's namespace
	for _, port := range []string{peer, gossip} {
		l, err := n.listen("b", net.JoinHostPort(addrs["b"], port))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
	}
	expect := func(from, port string, refused bool) {
		t.Helper()
		space, err := os.Open("/run/netns/" + n.prefix + from)
		if err != nil {
			t.Fatal(err)
		}
		defer space.Close()
		c, err := openIn(space, func() (net.Conn, error) {
			return net.DialTimeout("tcp", net.JoinHostPort(addrs["b"], port), time.Minute)
		})
		if err == nil {
			defer c.Close()
		}
		if !errors.Is(err, either[error](refused, syscall.ECONNREFUSED, nil)) {
			t.Errorf("%s dials port %s: %v, want ECONNREFUSED: %v", from, port, err, refused)
		}
	}
	for _, rule := range []Rule{{Reject: true}, {Reject: true, PeerOnly: true}} {
		if err := errors.Join(n.block(t.Context(), "a", "b", peer, rule), n.block(t.Context(), "b", "a", peer, rule)); err != nil {
			t.Fatal(err)
		}
		expect("a", peer, true)
		expect("a", gossip, !rule.PeerOnly)
		expect("c", peer, false)
		if err := n.heal(t.Context()); err != nil {
			t.Fatal(err)
		}
		expect("a", peer, false)
	}
}

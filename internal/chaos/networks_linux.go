package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Networks gives each node a bridged network namespace, for network partitions (including one-way),
// delay and packet loss. The caller's namespace is unchanged. It needs root, if only in a user
// namespace, and ip from iproute2. Delay and loss also need tc and sch_netem, and firewalls need
// nft.
//
// To drop traffic, it gives the sender a wrong MAC address for the receiver. Unlike a blackhole
// route or a local filter, this causes no error at the sender.
type Networks struct {
	prefix string
	delay  time.Duration
	loss   float64 // percent

	mu        sync.Mutex
	nodes     []string    // nodes with a namespace, by number; guarded by mu
	cuts      [][2]string // blocked directions; guarded by mu
	firewalls []string    // nodes with firewall rules; guarded by mu
	hub       *os.File    // the namespace of the bridge
}

// netPrefix and the process ID begin each namespace name.
const netPrefix = "noria-chaos-"

// NewNetworks removes the namespaces of crashed runs and creates the bridge. delay and loss, in
// percent, apply to every packet that a node sends. The caller must call Close.
func NewNetworks(ctx context.Context, delay time.Duration, loss float64) (_ *Networks, err error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("network namespaces need root: run as root, or remove cuts, delay and loss from the plan")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return nil, errors.New("the ip command is missing: install iproute2")
	}
	if err := removeLeftovers(ctx); err != nil {
		return nil, err
	}
	n := &Networks{prefix: fmt.Sprintf("%s%d-", netPrefix, os.Getpid()), delay: delay, loss: loss}
	defer func() { //nolint:contextcheck // clean up even if ctx has ended
		if err != nil {
			err = errors.Join(err, n.Close())
		}
	}()
	if err := runIP(ctx, "netns", "add", n.prefix+"hub"); err != nil {
		return nil, fmt.Errorf("cannot create network namespaces on this machine: %w", err)
	}
	for _, line := range []string{
		"link set lo up", "link add br0 type bridge", "addr add 10.213.0.1/24 dev br0", "link set br0 up",
	} {
		if err := runIP(ctx, append([]string{"-n", n.prefix + "hub"}, strings.Fields(line)...)...); err != nil {
			return nil, err
		}
	}
	if n.hub, err = os.Open("/run/netns/" + n.prefix + "hub"); err != nil {
		return nil, err
	}
	return n, n.shape(ctx, n.prefix+"hub", "br0", true)
}

// add creates a namespace for a node, if it has none, and returns the node's address.
func (n *Networks) add(ctx context.Context, node string) (host string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if host, ok := n.address(node); ok {
		return host, nil
	}
	number := len(n.nodes)
	n.nodes = append(n.nodes, node) // from here on Close removes it, even after an error
	host, _ = n.address(node)
	space, cable := n.prefix+node, fmt.Sprint("v", number)
	for _, line := range []string{
		"netns add " + space,
		fmt.Sprintf("link add %s netns %shub type veth peer name eth0 netns %s", cable, n.prefix, space),
		fmt.Sprintf("-n %shub link set %s master br0 up", n.prefix, cable),
		fmt.Sprintf("-n %s link set lo up", space),
		fmt.Sprintf("-n %s addr add %s/24 dev eth0", space, host),
		fmt.Sprintf("-n %s link set eth0 up", space),
	} {
		if err := runIP(ctx, strings.Fields(line)...); err != nil {
			return "", err
		}
	}
	return host, n.shape(ctx, space, "eth0", false)
}

// address returns the address of a node, if it has a namespace. n.mu must be held.
func (n *Networks) address(node string) (string, bool) {
	for i, other := range n.nodes {
		if other == node {
			return fmt.Sprint("10.213.0.", i+10), true
		}
	}
	return "", false
}

// inside returns the command prefix that enters a node's namespace.
func (n *Networks) inside(node string) []string {
	return []string{"ip", "netns", "exec", n.prefix + node}
}

// shape adds egress delay and loss to a device. With try, it only tests for support.
func (n *Networks) shape(ctx context.Context, space, device string, try bool) error {
	if n.delay == 0 && n.loss == 0 {
		return nil
	}
	line := fmt.Sprintf("netns exec %s tc qdisc add dev %s root netem delay %dus loss %g%%", space, device, n.delay.Microseconds(), n.loss)
	if err := runIP(ctx, strings.Fields(line)...); err != nil {
		return fmt.Errorf("delay and loss need tc from iproute2 and the sch_netem kernel module (modprobe sch_netem; linux-modules-extra on some systems): %w", err)
	}
	if try {
		return runIP(ctx, strings.Fields(fmt.Sprintf("netns exec %s tc qdisc del dev %s root", space, device))...)
	}
	return nil
}

// cut drops all traffic from one node to another.
func (n *Networks) cut(ctx context.Context, from, to string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, ok := n.address(from); !ok {
		return fmt.Errorf("%s has no network", from)
	}
	host, ok := n.address(to)
	if !ok {
		return fmt.Errorf("%s has no network", to)
	}
	n.cuts = append(n.cuts, [2]string{from, to})
	return runIP(ctx, "-n", n.prefix+from, "neigh", "replace", host, "lladdr", "02:00:00:00:00:01", "dev", "eth0", "nud", "permanent")
}

// block adds a rule to the firewall of the node to, whose peer port is given.
func (n *Networks) block(ctx context.Context, from, to, peerPort string, rule Rule) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	source, ok := n.address(from)
	if !ok {
		return fmt.Errorf("%s has no network", from)
	}
	add := "; add rule ip chaos input ip saddr " + source
	script := "add table ip chaos; add chain ip chaos input { type filter hook input priority 0; }" +
		add + either(rule.PeerOnly, " tcp dport "+peerPort, " tcp flags & rst == 0") + // the other firewall's resets must arrive
		either(rule.Reject, " reject with tcp reset", " drop")
	if !rule.PeerOnly {
		script += add + " ip protocol udp" + either(rule.Reject, " reject", " drop")
	}
	if err := runIP(ctx, "netns", "exec", n.prefix+to, "nft", script); err != nil {
		return fmt.Errorf("firewalls need the nft command from nftables: %w", err)
	}
	if !slices.Contains(n.firewalls, to) {
		n.firewalls = append(n.firewalls, to)
	}
	return nil
}

func (n *Networks) heal(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	var wrong []error
	done := map[[2]string]bool{}
	for _, c := range n.cuts {
		if host, ok := n.address(c[1]); ok && !done[c] {
			wrong = append(wrong, runIP(ctx, "-n", n.prefix+c[0], "neigh", "del", host, "dev", "eth0"))
		}
		done[c] = true
	}
	for _, node := range n.firewalls {
		wrong = append(wrong, runIP(ctx, "netns", "exec", n.prefix+node, "nft", "delete table ip chaos"))
	}
	n.cuts, n.firewalls = nil, nil
	return errors.Join(wrong...)
}

// dial opens a connection from the namespace of the bridge, which can always reach all nodes.
func (n *Networks) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	var d net.Dialer
	// a numeric address is dialed in this goroutine
	return openIn(n.hub, func() (net.Conn, error) { return d.DialContext(ctx, network, addr) })
}

// listen opens a TCP port in a node's namespace.
func (n *Networks) listen(node, addr string) (net.Listener, error) {
	space, err := os.Open("/run/netns/" + n.prefix + node)
	if err != nil {
		return nil, err
	}
	defer space.Close()
	return openIn(space, func() (net.Listener, error) { return net.Listen("tcp", addr) })
}

// openIn enters a network namespace only to call open: a socket stays in the namespace in which it was created.
func openIn[T any](space *os.File, open func() (T, error)) (socket T, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open(fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid()))
	if err != nil {
		return socket, err
	}
	defer own.Close()
	if err := unix.Setns(int(space.Fd()), unix.CLONE_NEWNET); err != nil {
		return socket, fmt.Errorf("enter a network namespace: %w", err)
	}
	socket, err = open()
	if back := unix.Setns(int(own.Fd()), unix.CLONE_NEWNET); back != nil {
		panic(fmt.Sprintf("leave a network namespace: %v", back)) // other goroutines would inherit the wrong namespace
	}
	return socket, err
}

// Close removes all namespaces. The processes in them must have ended. It may be called twice.
func (n *Networks) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hub != nil {
		_ = n.hub.Close() // it was only read
		n.hub = nil
	}
	return removeNetworks(context.Background(), func(pid int) bool { return pid == os.Getpid() })
}

// removeLeftovers removes the namespaces of dead processes.
func removeLeftovers(ctx context.Context) error {
	return removeNetworks(ctx, func(pid int) bool { return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) })
}

var ownNames = regexp.MustCompile(`^` + netPrefix + `(\d+)-[a-z0-9-]+$`)

func removeNetworks(ctx context.Context, match func(pid int) bool) error {
	out, err := exec.CommandContext(ctx, "ip", "netns", "list").Output()
	if err != nil {
		return fmt.Errorf("ip netns list: %w", err)
	}
	var wrong []error
	for line := range strings.Lines(string(out)) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		m := ownNames.FindStringSubmatch(name)
		if m == nil {
			continue
		}
		if pid, err := strconv.Atoi(m[1]); err == nil && match(pid) {
			wrong = append(wrong, runIP(ctx, "netns", "del", name))
		}
	}
	return errors.Join(wrong...)
}

func runIP(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "ip", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

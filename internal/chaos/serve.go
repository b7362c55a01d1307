package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
)

// ServeConfig configures the processes of Serve.
type ServeConfig struct {
	// Binary is the path of a noria binary. Required.
	Binary string

	// PeerWait is how long nodes wait for each other. Default: that of the binary.
	PeerWait time.Duration

	// Gateways are the names of nodes that hold no keys: see Plan.GatewayNames.
	Gateways []string

	// State is the parent of each holder's --state directory, and makes the Fleet a Saver. The
	// caller removes it. Default: no persistence.
	State string

	// Proxy puts each peer port behind a proxy that outlives its node: see Plan.Proxy.
	Proxy bool

	// Args are further flags of noria serve.
	Args []string

	// Networks enables network faults, and is closed with the Fleet. Default: all nodes use loopback.
	Networks *Networks
}

// Serve returns a cluster of local noria serve processes on free ports. It implements Locator,
// Settler, Witness and, with ServeConfig.Networks, Firewall. The processes exit on Close and, on
// Linux, with this process.
func Serve(c ServeConfig) Fleet {
	f := &processCluster{
		config: c, label: fmt.Sprintf("chaos-%d-%d", os.Getpid(), time.Now().UnixNano()), nodes: map[string]*node{},
		conns: map[connKey]nodeapi.Client{}, proxies: map[string]*proxy{},
	}
	switch {
	case c.Networks != nil && c.State != "":
		return struct {
			*persistentCluster
			Firewall
		}{&persistentCluster{f}, &netnsCluster{f}}
	case c.Networks != nil:
		return &netnsCluster{f}
	case c.State != "":
		return &persistentCluster{f}
	}
	return f
}

// A processCluster runs noria serve processes.
type processCluster struct {
	config ServeConfig
	label  string // keeps out an earlier cluster on the same ports

	mu          sync.Mutex
	nodes       map[string]*node           // the latest process of each name; guarded by mu
	pastChanges int                        // membership changes of stopped nodes; guarded by mu
	conns       map[connKey]nodeapi.Client // guarded by mu
	proxies     map[string]*proxy          // by node; guarded by mu
}

// A node is one noria process.
type node struct {
	*launch.Process
	stopRequested bool // guarded by processCluster.mu
	frozen        bool // guarded by processCluster.mu
}

func (n *node) isUp() bool { return n.Log.State().Ready && n.Alive() }

// changes counts n's membership changes, excluding step-downs and returns.
func (n *node) changes() int {
	s := n.Log.State()
	return s.Changes - s.Reassigned
}

func (n *node) lastLines() string { return n.Log.Tail(5) }

// A netnsCluster supports network partitions, with a namespace per node.
type netnsCluster struct{ *processCluster }

// Cut implements Cutter.
func (f *netnsCluster) Cut(ctx context.Context, from, to string) error {
	return f.config.Networks.cut(ctx, from, to)
}

// Block implements Firewall.
func (f *netnsCluster) Block(ctx context.Context, from, to string, rule Rule) error {
	n, err := f.node(to)
	if err != nil {
		return err
	}
	peer := n.Log.State().Peer
	f.mu.Lock()
	if p := f.proxies[to]; p != nil {
		peer = p.listener.Addr().String()
	}
	f.mu.Unlock()
	_, port, err := net.SplitHostPort(peer)
	if err != nil {
		return fmt.Errorf("peer port of %s: %w", to, err)
	}
	return f.config.Networks.block(ctx, from, to, port, rule)
}

// Heal implements Cutter.
func (f *netnsCluster) Heal(ctx context.Context) error { return f.config.Networks.heal(ctx) }

// Start implements Fleet.
func (f *processCluster) Start(ctx context.Context, name string) error {
	host, err := f.hostOf(ctx, name)
	if err != nil {
		return err
	}
	return f.start(ctx, name, launch.ServeArgs(name, host, f.seeds()))
}

// hostOf returns a node's address, creating its network if needed.
func (f *processCluster) hostOf(ctx context.Context, name string) (string, error) {
	if f.config.Networks == nil {
		return "127.0.0.1", nil
	}
	return f.config.Networks.add(ctx, name)
}

// start launches a node and waits until it is ready.
func (f *processCluster) start(ctx context.Context, name string, serve []string) error {
	command := []string{f.config.Binary}
	if n := f.config.Networks; n != nil {
		command = append(n.inside(name), f.config.Binary)
	}
	args := slices.Concat(command[1:], serve, []string{"--label", f.label, "--log-format", "json", "--log-level", "info"})
	if f.config.Networks != nil {
		args = append(args, "--insecure") // no other host is in these networks
	}
	if slices.Contains(f.config.Gateways, name) {
		args = append(args, "--role", "gateway")
	} else {
		args = append(args, "--holders", "65535") // plans assume that every non-gateway is a holder
		if f.config.State != "" {
			args = append(args, "--state", filepath.Join(f.config.State, name))
		}
	}
	if f.config.Proxy {
		more, err := f.proxyArgs(ctx, name)
		if err != nil {
			return fmt.Errorf("start the proxy: %w", err)
		}
		args = append(args, more...)
	}
	if f.config.PeerWait != 0 {
		args = append(args, "--peer-wait", f.config.PeerWait.String())
	}
	// With a process group for each node, Ctrl-C ends the run and not the nodes.
	p, err := launch.Start(launch.Command{
		Name: name, Path: command[0], Args: append(args, f.config.Args...), Stdout: io.Discard, OwnGroup: true,
	})
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.nodes[name] = &node{Process: p}
	f.mu.Unlock()
	_, err = p.WaitReady(ctx)
	return err
}

func (f *processCluster) seeds() []string {
	var seeds []string
	for _, n := range f.alive("") {
		seeds = append(seeds, n.Log.State().Gossip)
	}
	return seeds
}

// alive returns the ready, unfrozen nodes other than avoid, sorted by name.
func (f *processCluster) alive(avoid string) []*node {
	f.mu.Lock()
	defer f.mu.Unlock()
	var alive []*node
	for name, n := range f.nodes {
		if name != avoid && n.isUp() && !n.frozen {
			alive = append(alive, n)
		}
	}
	slices.SortFunc(alive, func(a, b *node) int { return strings.Compare(a.Name, b.Name) })
	return alive
}

func (f *processCluster) node(name string) (*node, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.nodes[name]
	if n == nil {
		return nil, fmt.Errorf("there is no node %s", name)
	}
	return n, nil
}

// Leave implements Fleet.
func (f *processCluster) Leave(ctx context.Context, name string) error {
	n, status, err := f.stopWithSignal(ctx, name, syscall.SIGTERM)
	if err == nil && status != 0 {
		return fmt.Errorf("exit status %d, expected 0; %s", status, n.lastLines())
	}
	return err
}

// Kill implements Fleet.
func (f *processCluster) Kill(ctx context.Context, name string) error {
	_, _, err := f.stopWithSignal(ctx, name, syscall.SIGKILL)
	return err
}

// stopWithSignal waits for the node's exit status.
func (f *processCluster) stopWithSignal(ctx context.Context, name string, sig syscall.Signal) (*node, int, error) {
	n, err := f.node(name)
	if err != nil {
		return nil, 0, err
	}
	if !n.Alive() {
		return nil, 0, fmt.Errorf("%s had exited unexpectedly: %s", name, n.lastLines())
	}
	f.mu.Lock()
	n.stopRequested = true
	f.mu.Unlock()
	if err := n.Signal(sig); err != nil {
		return nil, 0, err
	}
	status, err := n.Wait(ctx)
	if err != nil {
		return nil, 0, err
	}
	f.disconnect(n)
	f.mu.Lock()
	f.pastChanges += n.changes()
	f.mu.Unlock()
	return n, status, nil
}

// Pause implements Fleet.
func (f *processCluster) Pause(_ context.Context, name string) error { return f.setFrozen(name, true) }

// Resume implements Fleet.
func (f *processCluster) Resume(_ context.Context, name string) error {
	return f.setFrozen(name, false)
}

func (f *processCluster) setFrozen(name string, frozen bool) error {
	n, err := f.node(name)
	if err != nil {
		return err
	}
	f.mu.Lock()
	n.frozen = frozen
	f.mu.Unlock()
	if frozen {
		return n.Pause()
	}
	return n.Resume()
}

// Crashed implements Witness by listing crashed nodes.
func (f *processCluster) Crashed() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var fallen []string
	for name, n := range f.nodes {
		if !n.Alive() && !n.stopRequested {
			fallen = append(fallen, fmt.Sprintf("%s exited unexpectedly: %s", name, n.lastLines()))
		} else if line := n.Log.State().Breakdown; line != "" {
			fallen = append(fallen, fmt.Sprintf("%s crashed: %s", name, line))
		}
	}
	return fallen
}

// Changes implements Witness.
func (f *processCluster) Changes() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	changes := f.pastChanges
	for _, n := range f.nodes {
		if n.Alive() {
			changes += n.changes()
		}
	}
	return changes
}

// Close implements Fleet.
func (f *processCluster) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var wrong []error
	for _, n := range f.nodes {
		n.stopRequested = true
		wrong = append(wrong, n.Signal(syscall.SIGKILL))
	}
	for _, n := range f.nodes {
		<-n.Ended() // SIGKILL always ends a process
	}
	for _, a := range f.conns {
		a.Close()
	}
	clear(f.conns)
	for _, p := range f.proxies {
		p.close()
	}
	if f.config.Networks != nil {
		wrong = append(wrong, f.config.Networks.Close())
	}
	return errors.Join(wrong...)
}

func (f *processCluster) transport(conns int) *http.Transport {
	return &http.Transport{
		Proxy: nil, DialContext: f.dial, MaxIdleConnsPerHost: conns, MaxConnsPerHost: conns, DisableCompression: true,
		IdleConnTimeout: time.Minute,
	}
}

func (f *processCluster) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if f.config.Networks != nil {
		return f.config.Networks.dial(ctx, network, addr)
	}
	var d net.Dialer
	return d.DialContext(ctx, network, addr)
}

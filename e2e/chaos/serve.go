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

	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/e2e/internal/nodeapi"
)

// ServeConfig configures the processes of Serve.
type ServeConfig struct {
	// Binary is the path of a noria binary. Required.
	Binary string

	// PeerWait is how long nodes wait for each other. Default: that of the binary.
	PeerWait time.Duration

	// Gateways are the names of nodes that hold no keys: see Plan.GatewayNames.
	Gateways []string

	// State is a folder in which each node that holds keys has its --state, under its name. With it the fleet is a Saver. The
	// caller removes the folder. Default: nodes save nothing.
	State string

	// Proxy puts each peer port behind a proxy that outlives its node: see Plan.Proxy.
	Proxy bool

	// Args are further flags of noria serve.
	Args []string

	// Networks gives each node its own network, which can be cut. The fleet's Close closes it. Default: all nodes
	// listen on loopback, and nothing can be cut.
	Networks *Networks
}

// Serve returns a Fleet of noria serve processes on free ports of this machine. It also implements Locator, Settler and
// Witness. With ServeConfig.Networks it implements Firewall too. Its processes end with Close and, on Linux, with this process.
func Serve(c ServeConfig) Fleet {
	f := &fleet{
		config: c, label: fmt.Sprintf("chaos-%d-%d", os.Getpid(), time.Now().UnixNano()), nodes: map[string]*node{},
		callers: map[caller]nodeapi.Client{}, proxies: map[string]*proxy{},
	}
	switch {
	case c.Networks != nil && c.State != "":
		return struct {
			*savingFleet
			Firewall
		}{&savingFleet{f}, &cutFleet{f}}
	case c.Networks != nil:
		return &cutFleet{f}
	case c.State != "":
		return &savingFleet{f}
	}
	return f
}

// A fleet runs noria serve processes.
type fleet struct {
	config ServeConfig
	label  string // prevents the nodes from joining another fleet that used the same ports before

	mu      sync.Mutex
	nodes   map[string]*node          // the latest process of each name; guarded by mu
	fallen  []string                  // guarded by mu
	past    int                       // number of changes reported by ended nodes; guarded by mu
	callers map[caller]nodeapi.Client // guarded by mu
	proxies map[string]*proxy         // by node; guarded by mu
}

// A node is one noria process.
type node struct {
	*launch.Process
	asked  bool // the process was told to end; guarded by fleet.mu
	frozen bool // guarded by fleet.mu
}

// isUp reports whether n is ready and has not ended.
func (n *node) isUp() bool { return n.Log.State().Ready && n.Alive() }

// changes returns how often n's members have changed. A node that steps down or returns stays a member.
func (n *node) changes() int {
	s := n.Log.State()
	return s.Changes - s.Reassigned
}

// lastLines returns the end of n's log, for an error message.
func (n *node) lastLines() string { return n.Log.Tail(5) }

// A cutFleet is a fleet whose nodes have their own networks.
type cutFleet struct{ *fleet }

// Cut implements Cutter.
func (f *cutFleet) Cut(ctx context.Context, from, to string) error {
	return f.config.Networks.cut(ctx, from, to)
}

// Block implements Firewall.
func (f *cutFleet) Block(ctx context.Context, from, to string, rule Rule) error {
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
func (f *cutFleet) Heal(ctx context.Context) error { return f.config.Networks.heal(ctx) }

// Start implements Fleet.
func (f *fleet) Start(ctx context.Context, name string) error {
	host, err := f.hostOf(ctx, name)
	if err != nil {
		return err
	}
	return f.start(ctx, name, launch.ServeArgs(name, host, f.seeds()))
}

// hostOf returns the address on which a node listens. It creates the node's network if it needs one.
func (f *fleet) hostOf(ctx context.Context, name string) (string, error) {
	if f.config.Networks == nil {
		return "127.0.0.1", nil
	}
	return f.config.Networks.add(ctx, name)
}

// start starts a node with the arguments that have its addresses, and returns once it is ready.
func (f *fleet) start(ctx context.Context, name string, serve []string) error {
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
		args = append(args, "--holders", "65535") // a plan knows which nodes hold, so all others do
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
	p, err := launch.Start(launch.Command{Name: name, Path: command[0], Args: append(args, f.config.Args...), Stdout: io.Discard, OwnGroup: true})
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.nodes[name] = &node{Process: p}
	f.mu.Unlock()
	_, err = p.WaitReady(ctx)
	return err
}

// seeds returns the gossip addresses of the nodes that are up.
func (f *fleet) seeds() []string {
	var seeds []string
	for _, n := range f.alive("") {
		seeds = append(seeds, n.Log.State().Gossip)
	}
	return seeds
}

// alive returns the nodes that are running, ready and not frozen, sorted by name. It leaves out the node with the given name.
func (f *fleet) alive(avoid string) []*node {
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

// node returns the latest node with the given name.
func (f *fleet) node(name string) (*node, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.nodes[name]
	if n == nil {
		return nil, fmt.Errorf("there is no node %s", name)
	}
	return n, nil
}

// Leave implements Fleet.
func (f *fleet) Leave(ctx context.Context, name string) error {
	n, status, err := f.endBySignal(ctx, name, syscall.SIGTERM)
	if err == nil && status != 0 {
		return fmt.Errorf("exit status %d, expected 0; %s", status, n.lastLines())
	}
	return err
}

// Kill implements Fleet.
func (f *fleet) Kill(ctx context.Context, name string) error {
	_, _, err := f.endBySignal(ctx, name, syscall.SIGKILL)
	return err
}

// endBySignal sends a signal to a node and waits until it has ended. It returns the node and its exit status.
func (f *fleet) endBySignal(ctx context.Context, name string, sig syscall.Signal) (*node, int, error) {
	n, err := f.node(name)
	if err != nil {
		return nil, 0, err
	}
	if !n.Alive() {
		return nil, 0, fmt.Errorf("%s had exited unexpectedly: %s", name, n.lastLines())
	}
	f.mu.Lock()
	n.asked = true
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
	f.past += n.changes()
	f.mu.Unlock()
	return n, status, nil
}

// Pause implements Fleet.
func (f *fleet) Pause(_ context.Context, name string) error { return f.freeze(name, true) }

// Resume implements Fleet.
func (f *fleet) Resume(_ context.Context, name string) error { return f.freeze(name, false) }

// freeze freezes a node or resumes it.
func (f *fleet) freeze(name string, frozen bool) error {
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

// Fallen implements Witness.
func (f *fleet) Fallen() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	fallen := slices.Clone(f.fallen)
	for name, n := range f.nodes {
		if !n.Alive() && !n.asked {
			fallen = append(fallen, fmt.Sprintf("%s exited unexpectedly: %s", name, n.lastLines()))
		} else if line := n.Log.State().Breakdown; line != "" {
			fallen = append(fallen, fmt.Sprintf("%s crashed: %s", name, line))
		}
	}
	return fallen
}

// Changes implements Witness.
func (f *fleet) Changes() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	changes := f.past
	for _, n := range f.nodes {
		if n.Alive() {
			changes += n.changes()
		}
	}
	return changes
}

// Close implements Fleet.
func (f *fleet) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var wrong []error
	for _, n := range f.nodes {
		n.asked = true
		wrong = append(wrong, n.Signal(syscall.SIGKILL))
	}
	for _, n := range f.nodes {
		<-n.Ended() // SIGKILL always ends a process
	}
	for _, a := range f.callers {
		a.Close()
	}
	clear(f.callers)
	for _, p := range f.proxies {
		p.close()
	}
	if f.config.Networks != nil {
		wrong = append(wrong, f.config.Networks.Close())
	}
	return errors.Join(wrong...)
}

// transport returns an HTTP transport with at most conns connections to each host.
func (f *fleet) transport(conns int) *http.Transport {
	return &http.Transport{
		Proxy: nil, DialContext: f.dial, MaxIdleConnsPerHost: conns, MaxConnsPerHost: conns, DisableCompression: true,
		IdleConnTimeout: time.Minute,
	}
}

// dial opens a connection to a node.
func (f *fleet) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if f.config.Networks != nil {
		return f.config.Networks.dial(ctx, network, addr)
	}
	var d net.Dialer
	return d.DialContext(ctx, network, addr)
}

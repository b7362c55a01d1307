package harness

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/chaos/launch"
)

// Options configure the nodes of a cluster. The zero value is ready for use.
type Options struct {
	Gateways int // number of additional nodes that hold no keys; they get the next letters as names

	Args []string // further flags of noria serve
	Env  []string // further environment variables, NAME=value

	Binary string // path of the noria binary; default: that of Build
	State  string // parent of each holder's --state; default: no persistence
}

// A Fleet is a cluster of real processes. Only the test's goroutine may call its methods. Any goroutine may use their
// results.
type Fleet struct {
	t       testing.TB
	options Options
	holders int     // initial holders, which get the first letters
	nodes   []*Node // in start order, including stopped ones

	binaries map[string]string // overrides of options.Binary, by node
}

// Start starts n nodes named a, b, c and so on, then o's gateways, at most 26 in all, and waits for
// convergence.
func Start(t testing.TB, n int, o Options) *Fleet {
	t.Helper()
	f := &Fleet{t: t, options: o, holders: n, binaries: map[string]string{}}
	// A unique label keeps out an earlier cluster on the same ports.
	f.options.Args = append([]string{"--label", fmt.Sprintf("%.40s-%d", fileName(t.Name()), time.Now().UnixNano())}, o.Args...)
	f.start("a").WaitReady()
	for i := 1; i < n+o.Gateways; i++ {
		f.start(string(rune('a' + i)))
	}
	for _, node := range f.nodes[1:] {
		node.WaitReady()
	}
	f.WaitAgreed()
	return f
}

func (f *Fleet) start(name string, more ...string) *Node {
	f.t.Helper()
	args := slices.Concat(f.options.Args, more)
	switch {
	case f.isGateway(name):
		args = append(args, "--role", "gateway")
	case f.options.State != "":
		args = append(args, "--state", filepath.Join(f.options.State, name))
	}
	if f.options.Binary == "" {
		f.options.Binary = Build(f.t)
	}
	node := serve(f.t, cmp.Or(f.binaries[name], f.options.Binary), name, f.Seeds(), f.options.Env, args...)
	f.nodes = append(f.nodes, node)
	return node
}

// Use sets the binary for the later starts of the node with the given name.
func (f *Fleet) Use(name, binary string) { f.binaries[name] = binary }

// SetEnv replaces Options.Env for the later starts of all nodes.
func (f *Fleet) SetEnv(env ...string) { f.options.Env = env }

func (f *Fleet) isGateway(name string) bool {
	i := int(name[0]) - 'a' - f.holders
	return len(name) == 1 && i >= 0 && i < f.options.Gateways
}

// Seeds returns the gossip addresses of the live nodes that have been ready.
func (f *Fleet) Seeds() []string {
	var seeds []string
	for _, n := range f.Alive() {
		if n.Addr.Gossip != "" {
			seeds = append(seeds, n.Addr.Gossip)
		}
	}
	return seeds
}

// Label returns the cluster's label.
func (f *Fleet) Label() string { return f.options.Args[1] }

// Alive returns the nodes whose processes have not ended, including frozen ones.
func (f *Fleet) Alive() []*Node {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(n *Node) bool { return !n.Alive() })
}

// Node returns the latest node with the given name.
func (f *Fleet) Node(name string) *Node {
	f.t.Helper()
	for _, n := range slices.Backward(f.nodes) {
		if n.Name == name {
			return n
		}
	}
	f.t.Fatalf("no node is named %q", name)
	return nil
}

// Others returns the live nodes except n.
func (f *Fleet) Others(n *Node) []*Node {
	return slices.DeleteFunc(f.Alive(), func(o *Node) bool { return o == n })
}

// Join starts one more node and waits for convergence.
func (f *Fleet) Join(name string) *Node {
	f.t.Helper()
	n := f.start(name)
	n.WaitReady()
	f.WaitAgreed()
	return n
}

// Restart stops n, with SIGKILL if kill is set, and starts it with the same name and new ports. It
// returns the new node after convergence.
func (f *Fleet) Restart(n *Node, kill bool) *Node {
	f.t.Helper()
	if kill {
		n.Kill()
	} else if status := n.Stop(); status != 0 {
		f.t.Fatalf("stop %s: exit status %d, want 0", n.Name, status)
	}
	return f.Join(n.Name)
}

// RestartAll stops and restarts all nodes concurrently, and waits for convergence.
func (f *Fleet) RestartAll() {
	f.t.Helper()
	old := f.Alive()
	for _, n := range old {
		n.Signal(syscall.SIGTERM)
	}
	for _, n := range old {
		if status := n.Wait(); status != 0 {
			f.t.Fatalf("stop %s: exit status %d, want 0", n.Name, status)
		}
	}
	var names []string
	for _, n := range old {
		names = append(names, n.Name)
	}
	f.StartTogether(names...)
}

// KillAll kills all nodes concurrently and waits for their exit.
func (f *Fleet) KillAll() {
	f.t.Helper()
	old := f.Alive()
	for _, n := range old {
		n.Signal(syscall.SIGKILL)
	}
	for _, n := range old {
		n.Wait()
	}
}

// StartTogether starts one or more nodes of a stopped cluster concurrently, and waits for convergence.
func (f *Fleet) StartTogether(names ...string) {
	f.t.Helper()
	seed := FreeAddr(f.t)
	started := []*Node{f.start(names[0], "--gossip", seed)}
	for _, name := range names[1:] {
		started = append(started, f.start(name, "--join", seed))
	}
	for _, n := range started {
		n.WaitReady()
	}
	f.WaitAgreed()
}

// WaitAgreed waits for convergence: the members are exactly the live nodes, all have the same ring,
// and every partition has one holder. No node may be frozen.
func (f *Fleet) WaitAgreed() {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), Hang)
	defer cancel()
	if err := launch.Poll(ctx, 10*time.Millisecond, func() error { return f.checkConverged(ctx) }); err != nil {
		f.t.Fatalf("nodes do not agree after %v: %v", Hang, err)
	}
}

func (f *Fleet) checkConverged(ctx context.Context) error {
	var all []cluster.Status
	for _, n := range f.Alive() {
		s, err := n.Status(ctx)
		if err != nil {
			return err
		}
		all = append(all, s)
	}
	return launch.CheckConverged(all, nil)
}

// Changes returns the number of membership changes that live nodes have logged. Tests that assume
// stable membership should check it, because a stalled machine makes nodes declare each other dead.
func (f *Fleet) Changes() int {
	changes := 0
	for _, n := range f.Alive() {
		changes += n.Log.State().Changes
	}
	return changes
}

// Holder finds key's holder with a zero-cost check.
func (f *Fleet) Holder(key, limit string) *Node {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), Hang)
	defer cancel()
	none := int64(0)
	for {
		a, err := f.Alive()[0].HTTP().Check(ctx, Check{Key: key, Limit: limit, Cost: &none})
		if err != nil {
			f.t.Fatalf("ask for the holder of %q: %v", key, err)
		}
		if a.Source == "holder" {
			return f.Node(a.Node)
		}
	}
}

// KeyOf returns a key that starts with prefix and that n holds.
func (f *Fleet) KeyOf(n *Node, prefix, limit string) string {
	f.t.Helper()
	for i := range 10_000 {
		if key := fmt.Sprintf("%s/%d", prefix, i); f.Holder(key, limit) == n {
			return key
		}
	}
	f.t.Fatalf("%s holds none of 10,000 keys", n.Name)
	return ""
}

// Clients returns an HTTP and a gRPC client for each live node.
func (f *Fleet) Clients() []Client {
	f.t.Helper()
	var clients []Client
	for _, n := range f.Alive() {
		clients = append(clients, n.HTTP(), n.GRPC())
	}
	return clients
}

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
	"github.com/noriahq/noria/e2e/internal/launch"
)

// Options configure the nodes of a fleet. The zero value is ready for use.
type Options struct {
	Gateways int // number of additional nodes that hold no keys; they get the next letters as names

	Args []string // further flags of noria serve
	Env  []string // further environment variables, NAME=value

	Binary string // path of the noria binary; default: that of Build
	State  string // folder in which each holder has its --state, under its name; default: nodes save nothing
}

// A Fleet is a cluster of real processes. Only the test's goroutine may call its methods. Any goroutine may use their
// results.
type Fleet struct {
	t       testing.TB
	options Options
	holders int     // number of initial nodes that hold keys; they come first in the alphabet
	nodes   []*Node // in the order in which they were started, including ended ones

	binaries map[string]string // those that differ from options.Binary, by the node's name
}

// Start starts n nodes named a, b, c and so on, and o's gateways after them, at most 26 in all. It returns when they
// agree on the members.
func Start(t testing.TB, n int, o Options) *Fleet {
	t.Helper()
	f := &Fleet{t: t, options: o, holders: n, binaries: map[string]string{}}
	// A unique label prevents the nodes from joining another fleet that used the same ports before.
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

// start starts a node that joins the living ones, with further flags.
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

// isGateway reports whether the node with the given name is a gateway, which holds no keys.
func (f *Fleet) isGateway(name string) bool {
	i := int(name[0]) - 'a' - f.holders
	return len(name) == 1 && i >= 0 && i < f.options.Gateways
}

// Seeds returns the gossip addresses of the living nodes that have been ready.
func (f *Fleet) Seeds() []string {
	var seeds []string
	for _, n := range f.Alive() {
		if n.Addr.Gossip != "" {
			seeds = append(seeds, n.Addr.Gossip)
		}
	}
	return seeds
}

// Label returns the label of the fleet's cluster.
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

// Others returns the living nodes except n.
func (f *Fleet) Others(n *Node) []*Node {
	return slices.DeleteFunc(f.Alive(), func(o *Node) bool { return o == n })
}

// Join starts one more node, and returns when it is ready and all nodes agree.
func (f *Fleet) Join(name string) *Node {
	f.t.Helper()
	n := f.start(name)
	n.WaitReady()
	f.WaitAgreed()
	return n
}

// Restart ends n and starts it again at once, with the same name and new ports. It ends n with SIGKILL if kill is true, and
// otherwise gracefully. It returns the new node when it is ready and all nodes agree.
func (f *Fleet) Restart(n *Node, kill bool) *Node {
	f.t.Helper()
	if kill {
		n.Kill()
	} else if status := n.Stop(); status != 0 {
		f.t.Fatalf("stop %s: exit status %d, want 0", n.Name, status)
	}
	return f.Join(n.Name)
}

// RestartAll stops all nodes at the same time, and then starts them together with the same names. It returns when they agree.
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

// KillAll kills all nodes at the same time, and returns when they are gone.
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

// StartTogether starts one or more nodes at the same time, while no node runs. It returns when they agree.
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

// WaitAgreed waits until every living node has exactly the living ones as members, all have the same ring, and every
// partition has one holder. No node may be frozen.
func (f *Fleet) WaitAgreed() {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), Hang)
	defer cancel()
	if err := launch.Poll(ctx, 10*time.Millisecond, func() error { return f.checkAgreed(ctx) }); err != nil {
		f.t.Fatalf("nodes do not agree after %v: %v", Hang, err)
	}
}

// checkAgreed returns an error with the reason if the nodes do not agree.
func (f *Fleet) checkAgreed(ctx context.Context) error {
	var all []cluster.Status
	for _, n := range f.Alive() {
		s, err := n.Status(ctx)
		if err != nil {
			return err
		}
		all = append(all, s)
	}
	return launch.Agreed(all, nil)
}

// Changes returns the number of changes of the member set that the living nodes have logged. Promises that hold while
// the members stay the same can be judged only if this number stays the same too: if the machine stands still for
// seconds, nodes declare each other dead.
func (f *Fleet) Changes() int {
	changes := 0
	for _, n := range f.Alive() {
		changes += n.Log.State().Changes
	}
	return changes
}

// Holder returns the node that decides on key. It finds it by a check with a cost of 0.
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

// Clients returns clients of each living node: one for the HTTP API and one for gRPC.
func (f *Fleet) Clients() []Client {
	f.t.Helper()
	var clients []Client
	for _, n := range f.Alive() {
		clients = append(clients, n.HTTP(), n.GRPC())
	}
	return clients
}

package harness

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// Addrs are the addresses on which a node listens, from its log line "ready". HTTP, the gateway's address, is empty
// without an upstream.
type Addrs launch.Addrs

// A Node is a process of noria serve.
type Node struct {
	*Process
	Addr Addrs // set by WaitReady
}

// FreeAddr returns a loopback address whose port is free for TCP and UDP. Use it only if the address must be known
// before it is opened; otherwise port 0 is better.
func FreeAddr(t testing.TB) string {
	t.Helper()
	addrs, err := launch.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	return addrs[0]
}

// Serve starts noria serve on free ports, with gossip seeds and further flags. It returns
// immediately; call WaitReady for the addresses. State is off, unless env or args set it.
func Serve(t testing.TB, name string, seeds, env []string, args ...string) *Node {
	t.Helper()
	return serve(t, Build(t), name, seeds, env, args...)
}

// serve is Serve with a given binary.
func serve(t testing.TB, binary, name string, seeds, env []string, args ...string) *Node {
	t.Helper()
	if !isOfCommit(binary) { // in a roll from d8c31b6a, that release would create a directory named off
		env = append([]string{"NORIA_STATE_DIR=off"}, env...)
	}
	return &Node{Process: startBinary(t, binary, name, env, launch.ServeArgs(name, "127.0.0.1", seeds, args...)...)}
}

// WaitReady waits until the node has logged that it is ready, and sets its addresses.
func (n *Node) WaitReady() {
	n.t.Helper()
	line := n.FindLine(1, `"msg":"ready"`)
	ready := n.Log.State()
	n.Addr = Addrs(ready.Addrs)
	if err := n.Addr.complete(); err != nil || ready.Node != n.Name {
		n.t.Fatalf("%s: ready line %s: node is %q, %v; want its name and all addresses", n.Name, line, ready.Node, err)
	}
}

// complete returns an error if an address is missing that every node has.
func (a Addrs) complete() error {
	for name, addr := range map[string]string{"api": a.API, "grpc": a.GRPC, "admin": a.Admin, "peer": a.Peer, "gossip": a.Gossip} {
		if addr == "" || strings.HasSuffix(addr, ":0") {
			return fmt.Errorf("%s is %q", name, addr)
		}
	}
	return nil
}

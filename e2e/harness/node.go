package harness

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
)

// Addrs are the addresses on which a node listens, from its log line "ready". HTTP, the gateway's address, is empty
// without an upstream.
type Addrs struct {
	HTTP   string `json:"http"`
	API    string `json:"api"`
	GRPC   string `json:"grpc"`
	Admin  string `json:"admin"`
	Peer   string `json:"peer"`
	Gossip string `json:"gossip"`
	Redis  string `json:"redis"` // empty without --redis
}

// A Node is a process of noria serve.
type Node struct {
	*Process
	Addr Addrs // set by WaitReady

	env  []string
	args []string // flags other than those of freePorts, --name and --join
}

// freePorts returns flags that make a node listen on free loopback ports.
func freePorts() []string {
	var flags []string
	for _, name := range []string{"http", "api", "grpc", "admin", "peer", "gossip"} {
		flags = append(flags, "--"+name, "127.0.0.1:0")
	}
	return flags
}

// FreeAddr returns a loopback address whose port is free for TCP and UDP. Use it only if the address must be known
// before it is opened; otherwise port 0 is better. The port is below the range that the system uses for outgoing
// connections, so it stays free unless another process asks for this port.
func FreeAddr(t testing.TB) string {
	t.Helper()
	for range 1000 {
		addr := fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(20_000))
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		u, err := net.ListenPacket("udp", addr)
		_ = l.Close()
		if err != nil {
			continue
		}
		_ = u.Close()
		return addr
	}
	t.Fatal("no port is free")
	return ""
}

// Serve starts noria serve with the given name on free ports. The node joins through the given seeds, which are gossip
// addresses; args are further flags. Serve returns at once: the node is not ready yet, and its addresses are not known.
func Serve(t testing.TB, name string, seeds, env []string, args ...string) *Node {
	t.Helper()
	return serve(t, Build(t), name, seeds, env, args...)
}

// serve is Serve with a given binary.
func serve(t testing.TB, binary, name string, seeds, env []string, args ...string) *Node {
	t.Helper()
	flags := append([]string{"serve", "--name", name}, freePorts()...)
	if len(seeds) > 0 {
		flags = append(flags, "--join", strings.Join(seeds, ","))
	}
	return &Node{Process: startBinary(t, binary, name, env, append(flags, args...)...), env: env, args: args}
}

// WaitReady waits until the node has logged that it is ready, and sets its addresses.
func (n *Node) WaitReady() {
	n.t.Helper()
	line := n.FindLine(1, `"msg":"ready"`)
	var ready struct {
		Node string `json:"node"`
		Addrs
	}
	if err := json.Unmarshal([]byte(line), &ready); err != nil {
		n.t.Fatalf("%s: ready line %s: %v", n.Name, line, err)
	}
	n.Addr = ready.Addrs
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

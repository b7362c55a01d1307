package launch

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/noriahq/noria/cluster"
)

// Build runs go build in dir with further flags, and writes the program pkg to the path binary.
func Build(ctx context.Context, dir, binary, pkg string, flags ...string) error {
	cmd := exec.CommandContext(ctx, "go", slices.Concat([]string{"build", "-buildvcs=false", "-o", binary}, flags, []string{pkg})...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s in %s: %w\n%s", pkg, dir, err, out)
	}
	return nil
}

// ServeArgs returns the arguments for a node on free ports of host that joins seeds. Flags in more
// override them.
func ServeArgs(name, host string, seeds []string, more ...string) []string {
	args := []string{"serve", "--name", name}
	for _, port := range []string{"http", "api", "grpc", "admin", "peer", "gossip"} {
		args = append(args, "--"+port, net.JoinHostPort(host, "0"))
	}
	if len(seeds) > 0 {
		args = append(args, "--join", strings.Join(seeds, ","))
	}
	return append(args, more...)
}

// Addrs are the addresses on which a node listens. Those of ports that it has not opened are empty.
type Addrs struct {
	HTTP   string `json:"http"`
	API    string `json:"api"`
	GRPC   string `json:"grpc"`
	Admin  string `json:"admin"`
	Peer   string `json:"peer"`
	Gossip string `json:"gossip"`
	Redis  string `json:"redis"`
}

// A State summarizes a node's whole log, including dropped lines.
type State struct {
	Addrs
	Node       string `json:"node"`
	Ready      bool   `json:"-"` // the node has logged "ready", with its name and addresses
	Changes    int    `json:"-"` // membership changes
	Reassigned int    `json:"-"` // those of the changes that list no member, as when a step-down ends
	Breakdown  string `json:"-"` // first line of a crash: a panic, fatal error or data race
}

func (s *State) observe(line string) {
	switch {
	case strings.Contains(line, `"msg":"members changed"`):
		if !strings.Contains(line, `":[`) {
			s.Reassigned++
		}
		s.Changes++
	case !s.Ready && strings.Contains(line, `"msg":"ready"`):
		s.Ready = json.Unmarshal([]byte(line), s) == nil
	case s.Breakdown == "" &&
		(strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") || line == "WARNING: DATA RACE"):
		s.Breakdown = line
	}
}

// WaitReady waits until a node has logged that it is ready, and returns its addresses.
func (p *Process) WaitReady(ctx context.Context) (Addrs, error) {
	_, err := p.Log.Find(ctx, func(string) bool { return p.Log.State().Ready })
	switch {
	case err == nil:
		return p.Log.State().Addrs, nil
	case ctx.Err() == nil:
		return Addrs{}, fmt.Errorf("exited before it was ready: %s", p.Log.Tail(5))
	}
	return Addrs{}, fmt.Errorf("not ready: %w; %s", ctx.Err(), p.Log.Tail(5))
}

// Get requests http://addr/path and returns the status and at most 64 MiB of the body.
func Get(ctx context.Context, client *http.Client, addr, path string) (status int, body string, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, http.NoBody)
	if err != nil {
		return 0, "", err
	}
	resp, err := client.Do(r)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, 64<<20))
	return resp.StatusCode, string(b), err
}

// CheckConverged returns an error unless the members are exactly nodes plus frozen, all nodes have
// the same ring, and they hold every partition but the frozen members'. Unless members are frozen,
// each node must also have a quorum: one that has stepped down shares the ring before it has reconnected.
func CheckConverged(nodes []cluster.Status, frozen []string) error {
	var epochs []string
	held, all := 0, 0
	for _, s := range nodes {
		if want := len(nodes) + len(frozen); !s.Ready || len(s.Members) != want {
			return fmt.Errorf("%s is ready: %v, counts %d members of %d", s.Node, s.Ready, len(s.Members), want)
		}
		if s.Outage > 0 && len(frozen) == 0 {
			return fmt.Errorf("%s has had no quorum for %v", s.Node, s.Outage)
		}
		epochs, held, all = append(epochs, s.Epoch), held+s.Partitions, 0
		for _, m := range s.Members {
			if !slices.Contains(frozen, string(m.ID)) {
				all += m.Partitions
			}
		}
	}
	if epochs = slices.Compact(epochs); len(epochs) != 1 {
		return fmt.Errorf("rings differ: epochs %s", strings.Join(epochs, ", "))
	}
	if held != all {
		return fmt.Errorf("%d partitions of %d have a holder", held, all)
	}
	return nil
}

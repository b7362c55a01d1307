package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/transport/noriapb"
)

// label prevents the nodes of a run from joining other nodes on this machine.
const label = "noria-compare"

// otherBuild is the name of the binary that -other adds. Pages omit it.
const otherBuild = "other build"

const otherUsage = "also measure the noria binary at `PATH`; -write omits its rows"

// startNoria runs n nodes of noria serve, and waits for convergence.
func (c *comparison) startNoria(ctx context.Context, name, binary string, n int, flags ...string) (*candidate, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	nodes := &candidate{name: name}
	var seeds []string
	var clients []noriapb.NoriaClient
	for i := range n {
		args := launch.ServeArgs(fmt.Sprint("node-", i+1), "127.0.0.1", seeds, "--label", label, "--members-dir", "off")
		p, err := c.start(nil, binary, append(args, flags...)...)
		if err != nil {
			return nil, err
		}
		addrs, err := p.WaitReady(ctx)
		if err != nil {
			return nil, err
		}
		conn, err := grpc.NewClient(addrs.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		nodes.servers, nodes.addrs = append(nodes.servers, p), append(nodes.addrs, addrs.HTTP)
		seeds, clients = append(seeds, addrs.Gossip), append(clients, noriapb.NewNoriaClient(conn))
	}
	return nodes, awaitConverged(ctx, n, func(ctx context.Context, i int) (view, error) {
		r, err := clients[i].Status(ctx, &noriapb.StatusRequest{})
		v := view{Epoch: r.GetEpoch(), Held: int(r.GetPartitions())}
		for _, m := range r.GetMembers() {
			v.Shares = append(v.Shares, int(m.GetPartitions()))
		}
		return v, err
	})
}

// stateOff returns the flags that run binary without persistence. d8c31b6a, the last release,
// needs none, and reads off as a directory, which it rejects for a gateway.
func stateOff(ctx context.Context, binary string) []string {
	if exec.CommandContext(ctx, binary, "config", "check", "--serve-flags=--role=gateway\n--state=off", os.DevNull).Run() != nil {
		return nil
	}
	return []string{"--state", "off"}
}

// withoutOther returns the candidates that belong on a page.
func withoutOther(all []*candidate) []*candidate {
	return slices.DeleteFunc(slices.Clone(all), func(c *candidate) bool { return strings.HasPrefix(c.name, otherBuild) })
}

// A view is a node's view of the ring.
type view struct {
	Epoch  string `json:"epoch"`
	Shares []int  `json:"shares"` // target partitions per member
	Held   int    `json:"held"`   // partitions that the node holds
}

// minHolders is the default minimum number of holders, given enough nodes.
const minHolders = 7

// awaitConverged waits until n nodes agree on a ring and hold its partitions.
func awaitConverged(ctx context.Context, n int, viewOf func(context.Context, int) (view, error)) error {
	return retry(ctx, func() error {
		var (
			first view
			held  []int
		)
		for i := range n {
			v, err := viewOf(ctx, i)
			if err != nil {
				return errors.Join(launch.ErrGiveUp, err)
			}
			if i == 0 {
				first = v
			}
			if len(v.Shares) != n || v.Epoch != first.Epoch {
				return fmt.Errorf("%d nodes do not agree: one knows %d, and has the ring %s where another has %s",
					n, len(v.Shares), v.Epoch, first.Epoch)
			}
			held = append(held, v.Held)
		}
		slices.Sort(held)
		if !slices.Equal(held, slices.Sorted(slices.Values(first.Shares))) || held[n-min(n, minHolders)] == 0 {
			return fmt.Errorf("the nodes hold %v partitions, and should hold %v", held, first.Shares)
		}
		return nil
	})
}

package main

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/transport/client"
	"github.com/noriahq/noria/transport/noriapb"
)

// served is a set of nodes that run as noria serve, each in its own process, with a connection to each.
type served struct {
	nodes []*process
	addrs []launch.Addrs
	conns []*grpc.ClientConn
}

// startServed starts n nodes with further arguments, and returns when they agree and hold their partitions.
func startServed(ctx context.Context, binary string, n int, more ...string) (*served, error) {
	return startServedEach(ctx, binary, n, func(int) []string { return more })
}

// startServedEach is startServed with other arguments for each node.
func startServedEach(ctx context.Context, binary string, n int, more func(i int) []string) (*served, error) {
	s := &served{nodes: make([]*process, n), addrs: make([]launch.Addrs, n), conns: make([]*grpc.ClientConn, n)}
	err := firstThenAll(ctx, n, func(i int) (err error) {
		if s.nodes[i], s.addrs[i], err = serveNoria(ctx, binary, fmt.Sprintf("served-%d", i+1), s.addrs[0].Gossip, more(i)...); err == nil {
			s.conns[i], err = grpc.NewClient(s.addrs[i].GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
		}
		return err
	})
	if err == nil {
		err = awaitAgreed(ctx, n, s.view)
	}
	if err != nil {
		s.end()
		return nil, err
	}
	return s, nil
}

// serveNoria runs the binary as a node with further arguments. The node joins a gossip address unless that is empty.
func serveNoria(ctx context.Context, binary, name, seed string, more ...string) (*process, launch.Addrs, error) {
	more = append([]string{"--label", label, "--redis", "127.0.0.1:0"}, more...)
	p, err := startProcess(binary, launch.ServeArgs(name, "127.0.0.1", strings.Fields(seed), more...)...)
	if err != nil {
		return nil, launch.Addrs{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	addrs, err := p.WaitReady(ctx)
	if err != nil {
		p.Kill()
		return nil, addrs, fmt.Errorf("%s: %w", name, err)
	}
	return p, addrs, nil
}

// view returns the view of the i-th node.
func (s *served) view(ctx context.Context, i int) (view, error) {
	r, err := noriapb.NewNoriaClient(s.conns[i]).Status(ctx, &noriapb.StatusRequest{})
	v := view{Epoch: r.GetEpoch(), Held: int(r.GetPartitions())}
	for _, m := range r.GetMembers() {
		v.Shares = append(v.Shares, int(m.GetPartitions()))
	}
	return v, err
}

// ask is an asker. Its callers are spread over all nodes and use unary gRPC.
func (s *served) ask(caller int, l limit) ask {
	return checkAsk(noriapb.NewNoriaClient(s.conns[caller%len(s.conns)]), l)
}

// checkAsk returns an ask function that calls noria.v1's Check.
func checkAsk(of noriapb.NoriaClient, l limit) ask {
	text := l.bucket().String()
	return func(ctx context.Context, key string) (bool, error) {
		answer, err := of.Check(ctx, &noriapb.CheckRequest{Key: key, Limit: text})
		if err == nil && answer.GetSource() == noriapb.Source_SOURCE_DEGRADED {
			err = errDegraded
		}
		return answer.GetAllowed(), err
	}
}

// clients returns an asker that uses package transport/client, with a client for each node, and a function that closes
// the clients.
func (s *served) clients() (asker, func(), error) {
	var all []*client.Client
	end := func() {
		for _, c := range all {
			_ = c.Close() // no requests are in flight
		}
	}
	for _, a := range s.addrs {
		c, err := client.New(client.Config{Targets: []string{a.GRPC}})
		if err != nil {
			end()
			return nil, nil, err
		}
		all = append(all, c)
	}
	return func(caller int, l limit) ask {
		of, c := l.bucket(), all[caller%len(all)]
		return func(ctx context.Context, key string) (bool, error) {
			d, err := c.Check(ctx, bucket.Request{Key: key, Limit: of, Cost: 1})
			if err == nil && d.Degraded {
				err = errDegraded
			}
			return d.Allowed, err
		}
	}, end, nil
}

// gateways is like clients, but uses nodes in this process that hold no keys.
func (s *served) gateways(ctx context.Context) (asker, func(), error) {
	var all []node
	end := func() {
		for _, n := range all {
			n.stop()
		}
	}
	for i, a := range s.addrs {
		n, err := startNode(ctx, cluster.RoleGateway, fmt.Sprintf("gateway-%d", i+1), a.Gossip)
		if err != nil {
			end()
			return nil, nil, err
		}
		all = append(all, n)
	}
	return func(caller int, l limit) ask { return insideAsk(all[caller%len(all)], alone(l)) }, end, nil
}

// pids returns the IDs of s's processes.
func (s *served) pids() []int { return pidsOf(s.nodes) }

// disconnect closes the connections to the nodes.
func (s *served) disconnect() {
	for _, c := range s.conns {
		if c != nil {
			_ = c.Close() // no requests are in flight
		}
	}
}

// end ends all nodes.
func (s *served) end() {
	s.disconnect()
	endAll(s.nodes)
}

package chaos

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/internal/chaos/nodeapi"
)

// A connKey identifies a client's connection to one process of a node.
type connKey struct {
	client int
	node   *node
}

// Check implements Fleet. Even clients use gRPC, odd ones HTTP.
func (f *processCluster) Check(ctx context.Context, name string, c Check) (Answer, error) {
	a, err := f.clientFor(name, c.Client)
	if err != nil {
		return Answer{}, err
	}
	return answerOf(a.Check(ctx, requestOf(c)))
}

// CheckAll implements AllChecker.
func (f *processCluster) CheckAll(ctx context.Context, name string, checks []Check) (Answer, error) {
	a, err := f.clientFor(name, checks[0].Client)
	if err != nil {
		return Answer{}, err
	}
	return answerOf(a.CheckAll(ctx, requestsOf(checks)))
}

// Level implements AllChecker by reading a key's remaining tokens.
func (f *processCluster) Level(ctx context.Context, name string, c Check) (int64, error) {
	a, err := f.clientFor(name, 0) // gRPC
	if err != nil {
		return 0, err
	}
	c.Cost, c.ID, c.Client = 0, "", 0
	r, err := a.Check(ctx, requestOf(c))
	switch {
	case err != nil:
		return 0, err
	case r.Source != "holder":
		return 0, fmt.Errorf("%s responded for %s without its holder", name, c.Key)
	}
	return r.Remaining, nil
}

func (f *processCluster) clientFor(name string, client int) (nodeapi.Client, error) {
	n, err := f.node(name)
	if err != nil {
		return nil, err
	}
	return f.connect(connKey{client, n})
}

// connect returns a cached or new connection.
func (f *processCluster) connect(c connKey) (nodeapi.Client, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if a := f.conns[c]; a != nil {
		return a, nil
	}
	n := c.node
	if !n.isUp() {
		return nil, fmt.Errorf("%w: %s is not up", nodeapi.ErrUnreachable, n.Name)
	}
	var a nodeapi.Client
	if c.client%2 == 0 {
		conn, err := grpc.NewClient("passthrough:///"+n.Log.State().GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithNoProxy(),
			grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return f.dial(ctx, "tcp", addr) }))
		if err != nil {
			return nil, err
		}
		a = nodeapi.GRPC{Conn: conn}
	} else {
		a = nodeapi.HTTP{URL: "http://" + n.Log.State().API + "/v1/check", Client: &http.Client{Transport: f.transport(maxInFlightPerNode)}}
	}
	f.conns[c] = a
	return a, nil
}

func (f *processCluster) disconnect(n *node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for c, a := range f.conns {
		if c.node == n {
			a.Close()
			delete(f.conns, c)
		}
	}
}

// requestOf converts c. HTTP clients spell out the defaults of rates, to test both forms.
func requestOf(c Check) nodeapi.Check {
	r := nodeapi.Check{
		Key: c.Key, Limit: c.Limit, Cost: &c.Cost, ID: c.ID, Durability: c.Durability, OnLost: c.OnLost, ColdStart: c.ColdStart,
	}
	r.TTLMS = c.Reserve.Milliseconds()
	if c.Client%2 == 1 && !strings.HasPrefix(c.Limit, "quota") && !strings.Contains(c.Limit, "ban") {
		r.Durability, r.OnLost, r.ColdStart = cmp.Or(c.Durability, "async"), cmp.Or(c.OnLost, "share"), cmp.Or(c.ColdStart, "full")
	}
	return r
}

func requestsOf(checks []Check) []nodeapi.Check {
	all := make([]nodeapi.Check, len(checks))
	for i, c := range checks {
		all[i] = requestOf(c)
	}
	return all
}

func answerOf(a nodeapi.Answer, err error) (Answer, error) {
	return Answer{Allowed: a.Allowed, Degraded: a.Degraded(), Source: a.Source, Node: a.Node, Delay: a.Delay}, err
}

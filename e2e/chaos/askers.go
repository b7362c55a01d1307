package chaos

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/e2e/internal/nodeapi"
)

// A caller is a client's connection to one node. A node that is restarted under the same name counts as a new node.
type caller struct {
	client int
	node   *node
}

// Check implements Fleet. Clients with even numbers use gRPC, the others HTTP.
func (f *fleet) Check(ctx context.Context, name string, c Check) (Answer, error) {
	a, err := f.askerOf(name, c.Client)
	if err != nil {
		return Answer{}, err
	}
	return answerOf(a.Check(ctx, requestOf(c)))
}

// CheckAll implements AllChecker. It chooses connections as Check does.
func (f *fleet) CheckAll(ctx context.Context, name string, checks []Check) (Answer, error) {
	a, err := f.askerOf(name, checks[0].Client)
	if err != nil {
		return Answer{}, err
	}
	return answerOf(a.CheckAll(ctx, requestsOf(checks)))
}

// Level implements AllChecker.
func (f *fleet) Level(ctx context.Context, name string, c Check) (int64, error) {
	a, err := f.askerOf(name, 0) // gRPC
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

// askerOf returns the connection of a client for the node with the given name.
func (f *fleet) askerOf(name string, client int) (nodeapi.Client, error) {
	n, err := f.node(name)
	if err != nil {
		return nil, err
	}
	return f.connect(caller{client, n})
}

// connect returns the connection of a caller, and creates it if there is none.
func (f *fleet) connect(c caller) (nodeapi.Client, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if a := f.callers[c]; a != nil {
		return a, nil
	}
	n := c.node
	if !n.isUp() {
		return nil, fmt.Errorf("%w: %s is not up", nodeapi.ErrUnreachable, n.Name)
	}
	var a nodeapi.Client
	if c.client%2 == 0 {
		conn, err := grpc.NewClient("passthrough:///"+n.Log.State().GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithNoProxy(), grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return f.dial(ctx, "tcp", addr) }))
		if err != nil {
			return nil, err
		}
		a = nodeapi.GRPC{Conn: conn}
	} else {
		a = nodeapi.HTTP{URL: "http://" + n.Log.State().API + "/v1/check", Client: &http.Client{Transport: f.transport(perNode)}}
	}
	f.callers[c] = a
	return a, nil
}

// disconnect closes the connections to a node that has ended.
func (f *fleet) disconnect(n *node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for c, a := range f.callers {
		if c.node == n {
			a.Close()
			delete(f.callers, c)
		}
	}
}

// requestOf converts c. Clients that use HTTP name the defaults, so that nodes get both forms.
func requestOf(c Check) nodeapi.Check {
	r := nodeapi.Check{Key: c.Key, Limit: c.Limit, Cost: &c.Cost, ID: c.ID, Durability: c.Durability, OnLost: c.OnLost, ColdStart: c.ColdStart}
	r.TTLMS = c.Reserve.Milliseconds()
	if c.Client%2 == 1 {
		r.Durability, r.OnLost, r.ColdStart = cmp.Or(c.Durability, "async"), cmp.Or(c.OnLost, "share"), cmp.Or(c.ColdStart, "full")
	}
	return r
}

// requestsOf converts several checks.
func requestsOf(checks []Check) []nodeapi.Check {
	all := make([]nodeapi.Check, len(checks))
	for i, c := range checks {
		all[i] = requestOf(c)
	}
	return all
}

// answerOf converts the result of a request.
func answerOf(a nodeapi.Answer, err error) (Answer, error) {
	return Answer{Allowed: a.Allowed, Degraded: a.Degraded(), Source: a.Source, Node: a.Node, Delay: a.Delay}, err
}

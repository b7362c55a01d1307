package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
	"github.com/noriahq/noria/transport/noriapb"
)

// A Check is one check in the format of the HTTP API.
type Check nodeapi.Check

// An Answer is the response to one or several checks, in the format of the HTTP API. Over gRPC, Limit and DeniedBy are
// empty for a single check.
type Answer nodeapi.Answer

// A Client sends checks to one node. It is safe for concurrent use, and valid until the test ends.
type Client interface {
	// Check checks one key.
	Check(ctx context.Context, c Check) (Answer, error)

	// CheckAll checks several keys together: all are charged or none.
	CheckAll(ctx context.Context, cs ...Check) (Answer, error)

	// String returns the node's name and the protocol.
	String() string
}

// A Problem is an HTTP response without a decision.
type Problem struct {
	Status int    `json:"status"` // HTTP status of the response
	Type   string `json:"type"`
	Title  string `json:"title"`
	Detail string `json:"detail"`
	Body   string `json:"-"`
}

// Error implements error.
func (p *Problem) Error() string { return fmt.Sprintf("HTTP status %d: %s", p.Status, p.Body) }

type client struct {
	name string
	api  nodeapi.Client
}

const maxConns = 64

// idleTimeout is below the nodes' 5 s, so that a non-idempotent check never races with their close.
const idleTimeout = 2 * time.Second

// HTTP returns a client of the node's HTTP API.
func (n *Node) HTTP() Client {
	transport := &http.Transport{MaxIdleConnsPerHost: maxConns, MaxConnsPerHost: maxConns, IdleConnTimeout: idleTimeout}
	n.t.Cleanup(transport.CloseIdleConnections)
	return &client{
		n.Name + " over HTTP", nodeapi.HTTP{Client: &http.Client{Transport: transport}, URL: "http://" + n.Addr.API + "/v1/check"},
	}
}

// GRPC returns a client of the node's gRPC API.
func (n *Node) GRPC() Client {
	n.t.Helper()
	return &client{n.Name + " over gRPC", nodeapi.GRPC{Conn: n.dial()}}
}

// Stub returns the generated client of the node's gRPC API, with its own connection.
func (n *Node) Stub() noriapb.NoriaClient {
	n.t.Helper()
	return noriapb.NewNoriaClient(n.dial())
}

func (n *Node) dial() *grpc.ClientConn {
	n.t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+n.Addr.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		n.t.Fatalf("%s: %v", n.Name, err)
	}
	n.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// String implements Client.
func (c *client) String() string { return c.name }

// Check implements Client.
func (c *client) Check(ctx context.Context, check Check) (Answer, error) {
	return c.verify(c.api.Check(ctx, nodeapi.Check(check)))
}

// CheckAll implements Client.
func (c *client) CheckAll(ctx context.Context, checks ...Check) (Answer, error) {
	var all []nodeapi.Check
	for _, check := range checks {
		all = append(all, nodeapi.Check(check))
	}
	return c.verify(c.api.CheckAll(ctx, all))
}

// verify converts the result of a request. An HTTP status that contradicts the decision is an error.
func (c *client) verify(a nodeapi.Answer, err error) (Answer, error) {
	var statusErr *nodeapi.StatusError
	switch {
	case errors.As(err, &statusErr):
		return Answer(a), fmt.Errorf("%v: %w", c, problem(statusErr.Code, statusErr.Body))
	case err != nil:
		return Answer(a), fmt.Errorf("%v: %w", c, err)
	case a.Status != 0 && a.Allowed != (a.Status == http.StatusOK):
		return Answer(a), fmt.Errorf("%v: status %d with %+v", c, a.Status, a)
	}
	return Answer(a), nil
}

func problem(status int, body []byte) *Problem {
	p := &Problem{Body: string(body)}
	_ = json.Unmarshal(body, p) // if it is not JSON, Body has the text
	p.Status = status
	return p
}

// Get requests http://addr/path and returns the status and the body.
func Get(ctx context.Context, addr, path string) (status int, body string, err error) {
	return launch.Get(ctx, http.DefaultClient, addr, path)
}

// Status returns the node's status.
func (n *Node) Status(ctx context.Context) (cluster.Status, error) {
	status, body, err := Get(ctx, n.Addr.API, "/v1/status")
	if err != nil {
		return cluster.Status{}, fmt.Errorf("%s: %w", n.Name, err)
	}
	if status != http.StatusOK {
		return cluster.Status{}, fmt.Errorf("%s: %w", n.Name, problem(status, []byte(body)))
	}
	var s cluster.Status
	if err := json.Unmarshal([]byte(body), &s); err != nil {
		return cluster.Status{}, fmt.Errorf("%s: status %s: %w", n.Name, body, err)
	}
	return s, nil
}

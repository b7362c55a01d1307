package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/internal/launch"
)

// A Check is one check in the format of the HTTP API.
type Check struct {
	Key        string `json:"key"`
	Limit      string `json:"limit"`
	Cost       *int64 `json:"cost,omitempty"` // nil for 1
	ID         string `json:"id,omitempty"`
	Name       string `json:"name,omitempty"`
	Durability string `json:"durability,omitempty"`
	OnLost     string `json:"on_lost,omitempty"`
	ColdStart  string `json:"cold_start,omitempty"`
}

// cost returns the cost of c.
func (c Check) cost() int64 {
	if c.Cost == nil {
		return 1
	}
	return *c.Cost
}

// An Answer is the answer to one or several checks, in the format of the HTTP API. Over gRPC, Limit and DeniedBy are
// empty for a single check.
type Answer struct {
	Allowed      bool     `json:"allowed"`
	Limit        string   `json:"limit"`
	Remaining    int64    `json:"remaining"`
	RetryAfterMS int64    `json:"retry_after_ms"`
	ResetAfterMS int64    `json:"reset_after_ms"`
	DelayMS      int64    `json:"delay_ms"`
	Node         string   `json:"node"`
	Source       string   `json:"source"`
	DeniedBy     string   `json:"denied_by"`
	Checks       []Answer `json:"checks"` // set by CheckAll

	Header http.Header `json:"-"` // set by HTTP clients
}

// A Client sends checks to one node. It is safe for concurrent use, and valid until the test ends.
type Client interface {
	// Check checks one key.
	Check(ctx context.Context, c Check) (Answer, error)

	// CheckAll checks several keys together: all are charged or none.
	CheckAll(ctx context.Context, cs ...Check) (Answer, error)

	// String returns the node's name and the protocol.
	String() string
}

// A Problem is an HTTP answer without a decision.
type Problem struct {
	Status int    `json:"status"` // HTTP status of the answer
	Type   string `json:"type"`
	Title  string `json:"title"`
	Detail string `json:"detail"`
	Body   string `json:"-"`
}

// Error implements error.
func (p *Problem) Error() string { return fmt.Sprintf("HTTP status %d: %s", p.Status, p.Body) }

// httpClient uses a node's HTTP API.
type httpClient struct {
	node *Node
	http *http.Client
}

// maxConns is the largest number of connections of a client to one node.
const maxConns = 64

// idleTimeout is the time after which a client closes an unused connection. Nodes close connections that are idle for 5
// seconds. If a client used one at that moment, a check that must not be repeated would fail.
const idleTimeout = 2 * time.Second

// HTTP returns a client of the node's HTTP API.
func (n *Node) HTTP() Client {
	transport := &http.Transport{MaxIdleConnsPerHost: maxConns, MaxConnsPerHost: maxConns, IdleConnTimeout: idleTimeout}
	n.t.Cleanup(transport.CloseIdleConnections)
	return &httpClient{node: n, http: &http.Client{Transport: transport}}
}

// String implements Client.
func (c *httpClient) String() string { return c.node.Name + " over HTTP" }

// Check implements Client.
func (c *httpClient) Check(ctx context.Context, check Check) (Answer, error) {
	return c.post(ctx, check)
}

// CheckAll implements Client.
func (c *httpClient) CheckAll(ctx context.Context, checks ...Check) (Answer, error) {
	return c.post(ctx, map[string]any{"checks": checks})
}

// post calls POST /v1/check.
func (c *httpClient) post(ctx context.Context, body any) (Answer, error) {
	out, err := json.Marshal(body)
	if err != nil {
		return Answer{}, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.node.Addr.API+"/v1/check", bytes.NewReader(out))
	if err != nil {
		return Answer{}, err
	}
	r.Header.Set("Content-Type", "application/json")
	status, header, in, err := do(c.http, r)
	if err != nil {
		return Answer{}, fmt.Errorf("%v: %w", c, err)
	}
	a := Answer{Header: header}
	if status != http.StatusOK && status != http.StatusTooManyRequests {
		return a, fmt.Errorf("%v: %w", c, problem(status, in))
	}
	if err := json.Unmarshal(in, &a); err != nil {
		return a, fmt.Errorf("%v: answer %s: %w", c, in, err)
	}
	if a.Allowed != (status == http.StatusOK) {
		return a, fmt.Errorf("%v: status %d with %s", c, status, in)
	}
	return a, nil
}

// problem converts an answer with an error status to a Problem.
func problem(status int, body []byte) *Problem {
	p := &Problem{Body: string(body)}
	_ = json.Unmarshal(body, p) // if it is not JSON, Body has the text
	p.Status = status
	return p
}

// do sends r and reads the whole answer.
func do(c *http.Client, r *http.Request) (status int, header http.Header, body []byte, err error) {
	answer, err := c.Do(r)
	if err != nil {
		return 0, nil, nil, err
	}
	defer answer.Body.Close()
	body, err = io.ReadAll(answer.Body)
	return answer.StatusCode, answer.Header, body, err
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

package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/transport/noriapb"
)

// A caller is a client's connection to one node. A node that is restarted under the same name counts as a new node.
type caller struct {
	client int
	node   *node
}

// An asker sends checks to one node.
type asker interface {
	ask(ctx context.Context, c Check) (Answer, error)
	askAll(ctx context.Context, checks []Check) (Answer, error)
	close()
}

// Check implements Fleet. Clients with even numbers use gRPC, the others HTTP.
func (f *fleet) Check(ctx context.Context, name string, c Check) (Answer, error) {
	a, err := f.askerOf(name, c.Client)
	if err != nil {
		return Answer{}, err
	}
	return a.ask(ctx, c)
}

// CheckAll implements AllChecker. It chooses connections as Check does.
func (f *fleet) CheckAll(ctx context.Context, name string, checks []Check) (Answer, error) {
	a, err := f.askerOf(name, checks[0].Client)
	if err != nil {
		return Answer{}, err
	}
	return a.askAll(ctx, checks)
}

// Level implements AllChecker.
func (f *fleet) Level(ctx context.Context, name string, c Check) (int64, error) {
	a, err := f.askerOf(name, 0) // gRPC
	if err != nil {
		return 0, err
	}
	c.Cost, c.ID = 0, ""
	r, err := a.(*grpcAsker).node.Check(ctx, checkRequest(c))
	switch {
	case err != nil:
		return 0, err
	case r.GetSource() != noriapb.Source_SOURCE_HOLDER:
		return 0, fmt.Errorf("%s answers for %s without its holder", name, c.Key)
	}
	return r.GetRemaining(), nil
}

// askerOf returns the asker of a client for the node with the given name.
func (f *fleet) askerOf(name string, client int) (asker, error) {
	n, err := f.node(name)
	if err != nil {
		return nil, err
	}
	return f.connect(caller{client, n})
}

// connect returns the asker of a caller, and creates it if there is none.
func (f *fleet) connect(c caller) (asker, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if a := f.callers[c]; a != nil {
		return a, nil
	}
	n := c.node
	if !n.isUp() {
		return nil, fmt.Errorf("%w: %s is not up", errUnreachable, n.Name)
	}
	var a asker
	if c.client%2 == 0 {
		conn, err := grpc.NewClient("passthrough:///"+n.Log.State().GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithNoProxy(), grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return f.dial(ctx, "tcp", addr) }))
		if err != nil {
			return nil, err
		}
		a = &grpcAsker{conn: conn, node: noriapb.NewNoriaClient(conn)}
	} else {
		a = &httpAsker{url: "http://" + n.Log.State().API + "/v1/check", http: &http.Client{Transport: f.transport(perNode)}}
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
			a.close()
			delete(f.callers, c)
		}
	}
}

// A grpcAsker sends checks over gRPC.
type grpcAsker struct {
	conn *grpc.ClientConn
	node noriapb.NoriaClient
}

// checkRequest converts c for gRPC.
func checkRequest(c Check) *noriapb.CheckRequest {
	return &noriapb.CheckRequest{
		Key: c.Key, Limit: c.Limit, Cost: &c.Cost, Id: c.ID,
		ColdStart:  noriapb.ColdStart(noriapb.ColdStart_value["COLD_START_"+strings.ToUpper(c.ColdStart)]),
		Durability: noriapb.Durability(noriapb.Durability_value["DURABILITY_"+strings.ToUpper(c.Durability)]),
		OnLost:     noriapb.OnLost(noriapb.OnLost_value["ON_LOST_"+strings.ToUpper(c.OnLost)]),
	}
}

// ask implements asker.
func (a *grpcAsker) ask(ctx context.Context, c Check) (Answer, error) {
	r, err := a.node.Check(ctx, checkRequest(c))
	if err != nil {
		return Answer{}, err
	}
	return answerOf(r), nil
}

// answerOf converts an answer from gRPC.
func answerOf(r *noriapb.CheckResponse) Answer {
	source := strings.ToLower(strings.TrimPrefix(r.GetSource().String(), "SOURCE_"))
	return Answer{
		Allowed: r.GetAllowed(), Degraded: source == "degraded", Source: source, Node: r.GetNode(), Delay: time.Duration(r.GetDelayNs()),
	}
}

// askAll implements asker.
func (a *grpcAsker) askAll(ctx context.Context, checks []Check) (Answer, error) {
	request := &noriapb.CheckAllRequest{}
	for _, c := range checks {
		request.Checks = append(request.Checks, checkRequest(c))
	}
	r, err := a.node.CheckAll(ctx, request)
	if err != nil {
		return Answer{}, err
	}
	answer := Answer{Allowed: r.GetAllowed()}
	for _, one := range r.GetChecks() {
		a := answerOf(one)
		if answer.Node == "" || a.Degraded {
			answer.Degraded, answer.Source, answer.Node = a.Degraded, a.Source, a.Node
		}
		answer.Delay = max(answer.Delay, a.Delay)
	}
	return answer, nil
}

// close implements asker.
func (a *grpcAsker) close() { _ = a.conn.Close() } // requests in flight are of no interest any more

// An httpAsker sends checks over HTTP.
type httpAsker struct {
	url  string
	http *http.Client
}

// checkJSON converts c for HTTP.
func checkJSON(c Check) map[string]any {
	o := map[string]any{
		"key": c.Key, "limit": c.Limit, "cost": c.Cost, "durability": orDefault(c.Durability, "async"),
		"on_lost": orDefault(c.OnLost, "share"), "cold_start": orDefault(c.ColdStart, "full"),
	}
	if c.ID != "" {
		o["id"] = c.ID
	}
	return o
}

// ask implements asker.
func (a *httpAsker) ask(ctx context.Context, c Check) (Answer, error) {
	return a.post(ctx, checkJSON(c))
}

// askAll implements asker.
func (a *httpAsker) askAll(ctx context.Context, checks []Check) (Answer, error) {
	all := make([]map[string]any, len(checks))
	for i, c := range checks {
		all[i] = checkJSON(c)
	}
	return a.post(ctx, map[string]any{"checks": all})
}

// post sends a request and returns the answer.
func (a *httpAsker) post(ctx context.Context, request map[string]any) (Answer, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return Answer{}, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, a.url, bytes.NewReader(body))
	if err != nil {
		return Answer{}, err
	}
	r.Header.Set("Content-Type", "application/json")
	res, err := a.http.Do(r)
	if err != nil {
		return Answer{}, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(io.LimitReader(res.Body, 1<<20)) // to the end, so that the connection can be reused
	if err != nil {
		return Answer{}, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	if res.StatusCode != http.StatusOK && res.StatusCode != http.StatusTooManyRequests {
		return Answer{}, fmt.Errorf("HTTP status %d", res.StatusCode)
	}
	var answer struct {
		Allowed bool   `json:"allowed"`
		Source  string `json:"source"`
		Node    string `json:"node"`
		DelayMS int64  `json:"delay_ms"`
	}
	if err := json.Unmarshal(b, &answer); err != nil {
		return Answer{}, fmt.Errorf("HTTP status %d without a decision: %w", res.StatusCode, err)
	}
	return Answer{
		Allowed: answer.Allowed, Degraded: answer.Source == "degraded", Source: answer.Source, Node: answer.Node,
		Delay: time.Duration(answer.DelayMS) * time.Millisecond,
	}, nil
}

// close implements asker.
func (a *httpAsker) close() { a.http.CloseIdleConnections() }

// orDefault returns s, or byDefault if s is empty.
func orDefault(s, byDefault string) string {
	if s == "" {
		return byDefault
	}
	return s
}

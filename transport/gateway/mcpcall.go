package gateway

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
)

// An mcpCall has what links a request on a route of kind mcp to other requests. Batches have no links: the protocol dropped
// them before it added rounds and tasks.
type mcpCall struct {
	session string // the session's ID, as the client sent it
	cancels []byte // the JSON-RPC ID that the request cancels, or nil
	task    string // the task that the request is about, or ""

	mayGoOn   bool   // the request is a call whose result may lead to further requests
	target    string // the name of its tool or prompt, or the URI of its resource
	arguments []byte // JSON; nil if they are longer than maxHandle
	isAnswer  bool   // the request claims to be a later round of its call
	state     string // its requestState
	passes    []pass // the passes that it may use
	rounds    int64  // number of free rounds of its call, including this one
}

// firstStateless is the first version of the protocol without sessions. Versions are dates, and each request names one.
const firstStateless = "2026-07-28"

// readLinks fills x.mcp from r and its body, which mcp.Read has accepted. It leaves out links that the route has no use for.
//
// Unlike mcp.Read, it accepts duplicate fields. A client that shows the server other links than the gateway can only use up
// its own pass, or end its own stream.
func (x *exchange) readLinks(r *http.Request, body []byte) {
	if x.carried.Batch || r.Method != http.MethodPost {
		return
	}
	m, route := x.carried.Messages[0], x.site.route
	isStateless, isSpread := r.Header.Get("Mcp-Protocol-Version") >= firstStateless, len(route.Upstreams) > 1
	switch {
	case m.Method == "notifications/cancelled":
		if x.mcp.session != "" && slices.ContainsFunc(route.Limits, func(l *policy.Limit) bool { return l.Unit == policy.Concurrency }) {
			x.mcp.cancels = paramsOf(body).RequestID
		}
	case isStateless && isSpread && strings.HasPrefix(m.Method, "tasks/"):
		x.mcp.task = handleOf(paramsOf(body).TaskID)
	case isStateless && m.Role == policy.Call && (isSpread || len(route.Limits) > 0):
		p, c := paramsOf(body), &x.mcp
		c.mayGoOn, c.target = true, m.Tool
		if m.Tool == "" {
			c.target = handleOf(p.Name) + " " + handleOf(p.URI)
		}
		if len(p.Arguments) <= maxHandle {
			c.arguments = p.Arguments
		}
		c.isAnswer, c.state = p.State != nil || p.Responses != nil, handleOf(p.State)
	}
}

// linkParams are the parameters of a message that may link it to others.
type linkParams struct {
	RequestID json.RawMessage `json:"requestId"`
	TaskID    json.RawMessage `json:"taskId"`
	Name      json.RawMessage `json:"name"`
	URI       json.RawMessage `json:"uri"`
	Arguments json.RawMessage `json:"arguments"`
	State     json.RawMessage `json:"requestState"`
	Responses json.RawMessage `json:"inputResponses"`
}

// paramsOf returns the parameters of the message in body. They are empty unless the message has an object of parameters.
func paramsOf(body []byte) linkParams {
	var m struct {
		Params linkParams `json:"params"`
	}
	_ = json.Unmarshal(body, &m) // the server reports parameters of a wrong type
	return m.Params
}

// canonicalJSON returns the same text for equal JSON values, whatever their spaces, escapes and order of fields.
func canonicalJSON(raw []byte) string {
	var value any
	if json.Unmarshal(raw, &value) != nil {
		return string(raw)
	}
	text, _ := json.Marshal(value) // a decoded value can be encoded
	return string(text)
}

// followLinks reads the notes that earlier requests have left for x.
func (x *exchange) followLinks(ctx context.Context) {
	switch {
	case x.mcp.task != "":
		x.followTask(ctx, x.mcp.task)
	case x.mcp.isAnswer:
		x.findPass(ctx, x.mcp.state)
	}
}

// An mcpTransport sends the requests of a route of kind mcp, and writes the notes that follow from their answers.
type mcpTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t mcpTransport) RoundTrip(r *http.Request) (res *http.Response, err error) {
	x, ctx := exchangeOf(r), r.Context()
	if x.mcp.mayGoOn {
		r = r.Clone(ctx)
		r.Header.Set("Accept-Encoding", "identity") // the gateway reads the result
	}
	if x.isCancellable() {
		res, err = x.sendCancellable(t.next, r)
	} else {
		res, err = t.next.RoundTrip(r)
	}
	switch {
	case err != nil || res.StatusCode/100 != 2:
	case x.mcp.cancels != nil: // the server has accepted the notification, and thereby the session
		x.cancelCall(ctx)
	case x.mcp.mayGoOn && x.upstream.Server() != nil:
		res.Body = &resultReader{ReadCloser: res.Body, events: isEventStream(res.Header), onResult: func(c callResult) { x.recordResult(ctx, c) }}
	}
	return res, err
}

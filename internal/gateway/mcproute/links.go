package mcproute

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
)

// A server may request user input, and the client then repeats the call with it. Each such request
// is a round. A permit is the gateways' shared record that a call may have one more round. A handle
// is a server-chosen string, such as a requestState or task ID.

// links ties an MCP request to related ones. Batches have none: the protocol dropped them before
// adding multi-round calls and tasks.
type links struct {
	session string // as sent by the client
	cancels []byte // a JSON-RPC ID, or nil
	task    string

	mayContinue    bool   // the result may lead to further requests
	target         string // tool name, prompt name or resource URI
	arguments      []byte // JSON; nil if longer than maxHandle
	isContinuation bool   // claims to be a later round
	state          string // its requestState
	permits        []permit
	rounds         int64 // free rounds so far, including this one
}

// firstStatelessVersion dropped sessions. Versions are dates, sent with each request.
const firstStatelessVersion = "2026-07-28"

// readLinks extracts the links that the route needs from a body that ReadBody accepted. It
// tolerates duplicate fields: a client exploiting them can only use up its own permit or end its
// own stream.
func (rc *rpcCall) readLinks(r *http.Request, body []byte) {
	if rc.body.Batch || r.Method != http.MethodPost {
		return
	}
	m, route := rc.body.Messages[0], rc.Request.Route
	isStateless, isBalanced := r.Header.Get("Mcp-Protocol-Version") >= firstStatelessVersion, len(route.Upstreams) > 1
	switch {
	case m.Method == "notifications/cancelled":
		if rc.links.session != "" && slices.ContainsFunc(route.Limits, func(l *policy.Limit) bool { return l.Unit == policy.Concurrency }) {
			rc.links.cancels = paramsOf(body).RequestID
		}
	case isStateless && isBalanced && strings.HasPrefix(m.Method, "tasks/"):
		rc.links.task = handleOf(paramsOf(body).TaskID)
	case isStateless && m.Role == policy.Call && (isBalanced || len(route.Limits) > 0):
		p, c := paramsOf(body), &rc.links
		c.mayContinue, c.target = true, m.Tool
		if m.Tool == "" {
			c.target = handleOf(p.Name) + " " + handleOf(p.URI)
		}
		if len(p.Arguments) <= maxHandle {
			c.arguments = p.Arguments
		}
		c.isContinuation, c.state = p.State != nil || p.Responses != nil, handleOf(p.State)
	}
}

type linkParams struct {
	RequestID json.RawMessage `json:"requestId"`
	TaskID    json.RawMessage `json:"taskId"`
	Name      json.RawMessage `json:"name"`
	URI       json.RawMessage `json:"uri"`
	Arguments json.RawMessage `json:"arguments"`
	State     json.RawMessage `json:"requestState"`
	Responses json.RawMessage `json:"inputResponses"`
}

func paramsOf(body []byte) linkParams {
	var m struct {
		Params linkParams `json:"params"`
	}
	_ = json.Unmarshal(body, &m) // the server reports type errors
	return m.Params
}

// canonicalJSON normalizes whitespace, escapes and field order.
func canonicalJSON(raw []byte) string {
	var value any
	if json.Unmarshal(raw, &value) != nil {
		return string(raw)
	}
	text, _ := json.Marshal(value) // a decoded value can be encoded
	return string(text)
}

// followLinks reads the shared state left by earlier requests.
func (rc *rpcCall) followLinks(ctx context.Context) {
	switch {
	case rc.links.task != "":
		rc.pinToTask(ctx, rc.links.task)
	case rc.links.isContinuation:
		rc.findPermit(ctx, rc.links.state)
	}
}

// RoundTrip sends r and records shared state from its response.
func (rc *rpcCall) RoundTrip(next http.RoundTripper, r *http.Request) (res *http.Response, err error) {
	ctx := r.Context()
	if rc.links.mayContinue {
		r = r.Clone(ctx)
		r.Header.Set("Accept-Encoding", "identity") // the gateway reads the result
	}
	if rc.isCancellable() {
		res, err = rc.sendCancellable(next, r)
	} else {
		res, err = next.RoundTrip(r)
	}
	if err != nil {
		return nil, err
	}
	rc.labelSession(res.Header)
	switch {
	case res.StatusCode/100 != 2:
	case rc.links.cancels != nil: // the server has accepted the notification, and thereby the session
		rc.cancelCall(ctx)
	case rc.links.mayContinue && rc.Request.Upstream.Server() != nil:
		res.Body = &resultReader{
			ReadCloser: res.Body, events: isEventStream(res.Header), onResult: func(c callResult) { rc.recordResult(ctx, c) },
		}
	}
	return res, nil
}

// sessionHeader carries a session ID known only to the server that chose it.
const sessionHeader = "Mcp-Session-Id"

// With several upstreams, session IDs are prefixed with an upstream label, so any node can route
// them statelessly.

// sessionLabel has 24 bits: enough to distinguish upstreams, too few to reveal an address.
func sessionLabel(u *upstream.Server) string {
	sum := sha256.Sum256([]byte(u.URL.String()))
	return base64.RawURLEncoding.EncodeToString(sum[:3]) + "."
}

// pinToSession routes r by its label, and strips that. If the upstream is gone, another responds
// with 404 and the client starts a new session.
func (rc *rpcCall) pinToSession(r *http.Request) {
	id := r.Header.Get(sessionHeader)
	rc.links.session = id
	if id == "" {
		return
	}
	for i, u := range rc.Request.Pool.Servers() {
		if own, ok := strings.CutPrefix(id, sessionLabel(u)); ok {
			r.Header.Set(sessionHeader, own)
			rc.Request.Upstream.Pin(rc.Request.Pool, i)
			return
		}
	}
}

// labelSession prefixes the session ID in a response.
func (rc *rpcCall) labelSession(h http.Header) {
	if id := h.Get(sessionHeader); id != "" && rc.Request.Upstream.Server() != nil && len(rc.Request.Pool.Servers()) > 1 {
		h.Set(sessionHeader, sessionLabel(rc.Request.Upstream.Server())+id)
	}
}

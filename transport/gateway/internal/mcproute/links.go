package mcproute

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/internal/upstream"
)

// links are what ties a request on a route of kind mcp to other requests. Batches have no links: the protocol dropped
// them before it added rounds and tasks.
type links struct {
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

// readLinks fills rc.links from r and its body, which mcp.Read has accepted. It leaves out links that the route has no use for.
//
// Unlike mcp.Read, it accepts duplicate fields. A client that shows the server other links than the gateway can only use up
// its own pass, or end its own stream.
func (rc *rpcCall) readLinks(r *http.Request, body []byte) {
	if rc.body.Batch || r.Method != http.MethodPost {
		return
	}
	m, route := rc.body.Messages[0], rc.Request.Route
	isStateless, isSpread := r.Header.Get("Mcp-Protocol-Version") >= firstStateless, len(route.Upstreams) > 1
	switch {
	case m.Method == "notifications/cancelled":
		if rc.links.session != "" && slices.ContainsFunc(route.Limits, func(l *policy.Limit) bool { return l.Unit == policy.Concurrency }) {
			rc.links.cancels = paramsOf(body).RequestID
		}
	case isStateless && isSpread && strings.HasPrefix(m.Method, "tasks/"):
		rc.links.task = handleOf(paramsOf(body).TaskID)
	case isStateless && m.Role == policy.Call && (isSpread || len(route.Limits) > 0):
		p, c := paramsOf(body), &rc.links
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

// followLinks reads the notes that earlier requests have left for rc.
func (rc *rpcCall) followLinks(ctx context.Context) {
	switch {
	case rc.links.task != "":
		rc.followTask(ctx, rc.links.task)
	case rc.links.isAnswer:
		rc.findPass(ctx, rc.links.state)
	}
}

// RoundTrip sends r, and writes the notes that follow from its answer.
func (rc *rpcCall) RoundTrip(next http.RoundTripper, r *http.Request) (res *http.Response, err error) {
	ctx := r.Context()
	if rc.links.mayGoOn {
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
	case rc.links.mayGoOn && rc.Request.Upstream.Server() != nil:
		res.Body = &resultReader{ReadCloser: res.Body, events: isEventStream(res.Header), onResult: func(c callResult) { rc.recordResult(ctx, c) }}
	}
	return res, nil
}

// sessionHeader has the ID of a session of the Model Context Protocol. The server chooses the ID, and only that server
// knows the session.
const sessionHeader = "Mcp-Session-Id"

// If a route has several upstreams, the gateway puts a label of the upstream before the IDs of its sessions. So any node can
// send a request to the upstream that has its session, and no node has to store sessions.

// sessionLabel returns the prefix of the IDs of u's sessions. Its 24 bits distinguish the upstreams of a route, but are too
// few to reveal the upstream's address.
func sessionLabel(u *upstream.Server) string {
	sum := sha256.Sum256([]byte(u.URL.String()))
	return base64.RawURLEncoding.EncodeToString(sum[:3]) + "."
}

// followSession makes r go to the upstream that has its session, and restores the ID that this upstream knows. If the
// upstream is gone, any other upstream may get the request. That one answers with a 404, and the client starts a new session.
func (rc *rpcCall) followSession(r *http.Request) {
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

// labelSession adds the upstream's label to the session ID in h, the headers of an answer, so that followSession can
// find the upstream.
func (rc *rpcCall) labelSession(h http.Header) {
	if id := h.Get(sessionHeader); id != "" && rc.Request.Upstream.Server() != nil && len(rc.Request.Pool.Servers()) > 1 {
		h.Set(sessionHeader, sessionLabel(rc.Request.Upstream.Server())+id)
	}
}

package mcproute

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/policy"
)

// This file handles requests without readable messages. Those of the transport itself are free. Any
// other counts as one call, and may not carry messages past a limit.

// rejectTunnel reports whether it rejected r. It may remove r's offer to upgrade instead.
func (rc *rpcCall) rejectTunnel(w http.ResponseWriter, r *http.Request) bool {
	if !plugin.AsksForTunnel(r) || rc.Request.Route.MCP.Unmetered == "allow" {
		return false
	}
	by := rc.evadedLimit()
	return by != "" && rc.Request.PreventTunnel(w, r, fmt.Sprintf("Limit %q applies, and messages in a WebSocket cannot be counted. "+
		"Use streamable HTTP, or ask the gateway operator to set mcp.unmetered: allow", by))
}

// evadedLimit returns the name of an enforced limit that unread messages would evade, or "". Bytes
// are counted without reading them, and a deny rejects the request itself, unless either depends on
// the method.
func (rc *rpcCall) evadedLimit() string {
	q := &rc.Request.Admission
	return q.LimitEvadedByTunnel(func(l *verdict.Limit) bool {
		return l.Unit != verdict.Bytes && l.Request.Limit.Window != bucket.DenyAll || q.LimitNamed(l.Name).Uses("method")
	})
}

// countAsCall makes the route's ordinary limits apply, if no message does.
func (rc *rpcCall) countAsCall() {
	all := rc.body.Messages
	switch {
	case len(all) == 1 && all[0].Method == "":
		all[0].Role = policy.Call
	case !slices.ContainsFunc(all, func(m policy.Message) bool { return m.Role == policy.Call }):
		rc.body.Messages = append(all, policy.Message{})
	}
}

// isTransportRequest reports whether r, which has no body, opens the server's stream, ends a session
// or reads OAuth metadata. The endpoint is the route's path, or has a customary name below it.
func (rc *rpcCall) isTransportRequest(r *http.Request) bool {
	sent := rc.Request.Admission.Attributes.Path
	p := path.Clean(sent)
	below := strings.TrimPrefix(p+"/", strings.TrimSuffix(rc.Request.Route.Path, "/"))
	if n := len(rc.Request.Route.PathParams); n > 0 {
		segments := strings.SplitN(p+"/", "/", n+2)
		below = "/" + segments[len(segments)-1]
	}
	switch {
	case below == "/":
		return true
	case strings.ContainsAny(sent, `;?#%\`) || strings.Contains(sent, "/.."): // servers disagree on the resource
		return false
	case r.Method == http.MethodDelete:
		return path.Base(p) == "mcp" && rc.links.session != ""
	}
	isMetadata := slices.ContainsFunc([]string{metadataPath, "/.well-known/oauth-authorization-server", "/.well-known/openid-configuration"},
		func(prefix string) bool { return strings.HasPrefix(below, prefix+"/") })
	return isMetadata || (path.Base(p) == "mcp" || path.Base(p) == "sse") && acceptsEvents(r)
}

func acceptsEvents(r *http.Request) bool {
	return slices.ContainsFunc(r.Header["Accept"], func(v string) bool { return strings.Contains(v, plugin.EventStream) })
}

// Observe frees the slots of a session's stream that counted as a call because of its path. Such a
// stream stays open while the client makes its calls.
func (rc *rpcCall) Observe(res *http.Response) error {
	r := res.Request
	if r.Method == http.MethodGet && r.ContentLength == 0 && res.StatusCode == http.StatusOK && isEventStream(res.Header) &&
		(rc.links.session != "" || r.Header.Get("Mcp-Protocol-Version") != "") {
		rc.Release(r.Context())
	}
	return nil
}

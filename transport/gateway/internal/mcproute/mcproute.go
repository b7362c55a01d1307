// Package mcproute is the gateway's plug-in for routes of kind mcp. It applies limits to JSON-RPC messages, keeps sessions, rounds
// and tasks at their upstreams, and frees the slots of cancelled calls. Gateways share that state in fleetstate.Notes.
//
// Its only lock guards the cancellable calls, and nothing is called under it.
package mcproute

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/body"
	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
	"github.com/noriahq/noria/transport/gateway/internal/lastevent"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/gateway/mcp"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/ratelog"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A Plugin serves the MCP routes of one gateway.
type Plugin struct {
	notes          *fleetstate.Notes
	warn           *ratelog.Warner
	describeOrigin func(out http.Header, in *http.Request, trusted bool)
	cancellables   cancellables
	free           sync.Pool // of *rpcCall
}

// New returns the plug-in. The function describeOrigin sets the X-Forwarded headers that an upstream would get.
func New(s *plugin.Services, describeOrigin func(out http.Header, in *http.Request, trusted bool)) *Plugin {
	return &Plugin{notes: fleetstate.NewNotes(s.Limiter, s.Warn), warn: s.Warn, describeOrigin: describeOrigin}
}

// Mount implements plugin.Plugin.
func (p *Plugin) Mount(v *admit.Version, m *plugin.Mounts) error {
	begin := func(q *plugin.Request, _ *http.Request) plugin.Call {
		rc, ok := p.free.Get().(*rpcCall)
		if !ok {
			rc = &rpcCall{}
		}
		rc.Request, rc.plugin, rc.version = q, p, v
		return rc
	}
	for _, route := range v.Policy.Routes {
		if route.Kind == policy.MCP {
			m.Routes[route] = begin
		}
	}
	m.Writers = append(m.Writers, func(w http.ResponseWriter, r *http.Request) http.ResponseWriter { return p.offerMetadata(v, w, r) })
	return nil
}

// An rpcCall is the state of one request.
type rpcCall struct {
	plugin.Plain
	plugin    *Plugin
	version   *admit.Version
	body      mcp.Body
	links     links
	errorCode int // JSON-RPC code of a refusal; 0 selects the one that fits the status
}

// Prepare implements plugin.Call.
func (rc *rpcCall) Prepare(w http.ResponseWriter, r *http.Request, isKnown bool) bool {
	if isKnown && !rc.readMessages(w, r) {
		return false
	}
	messages, v := rc.body.Messages, rc.Request.Verdict()
	if r.Method == http.MethodGet || len(messages) == 1 && messages[0].Method == "subscriptions/listen" {
		rc.Request.Forwarding.MaxPause = maxSilence
	}
	_ = rc.Request.Admission.Resolve(r.Context(), messages...) // the verdict has the error
	kept := v.Limits[:0]
	for _, l := range v.Limits {
		if !rc.joinsEarlier(kept, &l) {
			kept = append(kept, l)
		}
	}
	v.Limits = kept
	return true
}

// readMessages reads the messages of r. It does not change the body. It reports whether the
// request may go on. If not, it has answered the request.
func (rc *rpcCall) readMessages(w http.ResponseWriter, r *http.Request) bool {
	rc.followSession(r)
	read := func(body []byte) (err error) {
		if rc.body, err = mcp.Read(r, body); err == nil {
			rc.readLinks(r, body)
		}
		return err
	}
	var err error
	if r.Method == http.MethodPost {
		// No early check: the refusal contains the IDs of the messages, and some messages may be free.
		if !rc.Request.Proxy.ReadBody(w, r, nil) {
			return false
		}
		err = rc.Request.Body.Inspect(r.Context(), 4*rc.Request.Body.Size(), read) // the body and its copies
		rc.Request.Body.SetBody(r, false)
	} else {
		err = read(nil)
	}
	if err != nil {
		f := problem.BadRequest(err.Error())
		if errors.Is(err, body.ErrNoRoom) {
			f = plugin.NoRoom()
		}
		if wrong := (*mcp.Error)(nil); errors.As(err, &wrong) {
			f.Status, rc.errorCode = wrong.Status, wrong.Code
		}
		rc.Request.Proxy.Refuse(w, r, f)
		return false
	}
	rc.followLinks(r.Context())
	return true
}

// joinsEarlier reports whether one of the earlier limits has the key of l, from an earlier message of the same batch. If so,
// joinsEarlier adds the cost of another call to it.
func (rc *rpcCall) joinsEarlier(earlier []verdict.Limit, l *verdict.Limit) bool {
	if len(rc.body.Messages) < 2 {
		return false
	}
	for i := range earlier {
		if a := &earlier[i].Request; a.Key == l.Request.Key {
			if l.Unit != verdict.Bytes { // the bytes of the whole request are counted already
				a.Cost++
			}
			return true
		}
	}
	return false
}

// maxSilence is the maximum pause of the stream that a client of an MCP server opens by GET or by subscriptions/listen. It
// equals the maximum of idle_timeout. Some clients stop reconnecting after the stream was interrupted twice.
const maxSilence = 24 * time.Hour

// WriteRefusal answers r with f in the form that clients of the Model Context Protocol read.
func (rc *rpcCall) WriteRefusal(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	if f.RetryAfterMS == nil && f.After > 0 {
		f.RetryAfterMS = new(describe.Milliseconds(f.After))
	}
	f.SetHeaders(w.Header())
	rc.referToLogin(w.Header(), r)
	mcp.WriteRefusal(w, r, rc.body, mcp.Refusal{
		Status: f.Status, Code: rc.errorCode, Message: f.Message(), Data: f,
		Limited: f.DeniedBy != "" || f.Status == http.StatusTooManyRequests || f.Status == http.StatusServiceUnavailable,
	})
}

// EndFinder finds the responses to all messages that expect one.
func (rc *rpcCall) EndFinder(res *http.Response, mediaType string) *lastevent.Finder {
	if n := len(rc.body.IDs); n > 0 {
		return lastevent.New(lastevent.AtResponse, mediaType == plugin.EventStream, n)
	}
	return rc.Plain.EndFinder(res, mediaType)
}

// Conclude logs the tool.
func (rc *rpcCall) Conclude(context.Context) { rc.Request.Log.Tool = plugin.Clip(rc.body.Tool()) }

// Finish implements plugin.Call.
func (rc *rpcCall) Finish(ctx context.Context) {
	rc.Plain.Finish(ctx)
	p := rc.plugin
	*rc = rpcCall{}
	p.free.Put(rc)
}

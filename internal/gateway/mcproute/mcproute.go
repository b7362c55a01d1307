// Package mcproute is the gateway's plugin for MCP routes. It limits JSON-RPC messages, pins
// sessions, multi-round calls and tasks to their upstreams, and frees the slots of canceled calls.
// Gateways share that state in fleetstate.Notes.
//
// Its only lock guards the cancellable calls, and nothing is called under it.
package mcproute

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/gateway/lastevent"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
)

// A Plugin serves the MCP routes of one gateway.
type Plugin struct {
	notes        *fleetstate.Notes
	warn         *ratelog.Warner
	setForwarded func(out http.Header, in *http.Request, trusted bool)
	cancellables cancellables
	callPool     sync.Pool // of *rpcCall
}

// New returns the plugin. setForwarded sets the X-Forwarded headers that an upstream would get.
func New(s *plugin.Services, setForwarded func(out http.Header, in *http.Request, trusted bool)) *Plugin {
	return &Plugin{notes: fleetstate.NewNotes(s.Limiter, s.Warn), warn: s.Warn, setForwarded: setForwarded}
}

// Mount implements plugin.Plugin.
func (p *Plugin) Mount(v *admit.Version, m *plugin.Mounts) error {
	begin := func(q *plugin.Request, _ *http.Request) plugin.Call {
		rc, ok := p.callPool.Get().(*rpcCall)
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
	body      Body
	links     links // ties to related requests: session, task, cancellation or follow-up with user input
	errorCode int   // JSON-RPC code; 0 derives it from the status
}

// Prepare implements plugin.Call.
func (rc *rpcCall) Prepare(w http.ResponseWriter, r *http.Request, isKnown bool) bool {
	if isKnown && (rc.rejectTunnel(w, r) || !rc.readMessages(w, r)) {
		return false
	}
	messages, v := rc.body.Messages, rc.Request.Verdict()
	if r.Method == http.MethodGet || len(messages) == 1 && messages[0].Method == "subscriptions/listen" {
		rc.Request.Forwarding.IdleTimeout = listenIdleTimeout
	}
	rc.Request.Forwarding.Retry.IsUpkeep = len(messages) > 0 &&
		!slices.ContainsFunc(messages, func(m policy.Message) bool { return m.Role == policy.Call || m.Role == policy.Resume })
	_ = rc.Request.Admission.Resolve(r.Context(), messages...) // the verdict has the error
	kept := v.Limits[:0]
	for _, l := range v.Limits {
		if !rc.mergeIntoEarlier(kept, &l) {
			kept = append(kept, l)
		}
	}
	v.Limits = kept
	return true
}

// readMessages parses the body without changing it. It returns false if it rejected r.
func (rc *rpcCall) readMessages(w http.ResponseWriter, r *http.Request) bool {
	rc.pinToSession(r)
	read := func(body []byte) (err error) {
		if rc.body, err = ReadBody(r, body); err == nil {
			rc.readLinks(r, body)
		}
		return err
	}
	isPost := r.Method == http.MethodPost
	hasBody := isPost || r.ContentLength != 0 && rc.evadedLimit() != ""
	if hasBody {
		// No early check: a rejection needs the message IDs, and some messages are free.
		if !rc.Request.Proxy.ReadBody(w, r, nil) {
			return false
		}
		hasBody = isPost || !rc.Request.HasBlankBody(r.Context())
		rc.Request.Body.SetBody(r, false)
	}
	var err error
	if hasBody {
		err = rc.Request.Body.Inspect(r.Context(), 4*rc.Request.Body.Size(), read) // the body and its copies
	} else {
		err = read(nil)
	}
	if err != nil {
		f := problem.BadRequest(err.Error())
		if errors.Is(err, body.ErrNoRoom) {
			f = plugin.NoRoom()
		}
		if mcpErr := (*Error)(nil); errors.As(err, &mcpErr) {
			f.Status, rc.errorCode = mcpErr.Status, mcpErr.Code
		}
		rc.Request.Proxy.Reject(w, r, f)
		return false
	}
	rc.followLinks(r.Context())
	isUnread := r.ContentLength != 0 && rc.Request.Body == nil
	if isUnread || plugin.AsksForTunnel(r) || !hasBody && !rc.isTransportRequest(r) {
		rc.countAsCall()
	}
	return true
}

// mergeIntoEarlier adds a call to an earlier batch message's limit with the same key, and reports
// whether one exists.
func (rc *rpcCall) mergeIntoEarlier(earlier []verdict.Limit, l *verdict.Limit) bool {
	if len(rc.body.Messages) < 2 {
		return false
	}
	for i := range earlier {
		if a := &earlier[i].Request; a.Key == l.Request.Key {
			if l.Unit != verdict.Bytes { // bytes are counted per request
				a.Cost++
			}
			return true
		}
	}
	return false
}

// listenIdleTimeout, the maximum idle_timeout, applies to GET and subscriptions/listen streams.
// Some clients stop reconnecting after two interruptions.
const listenIdleTimeout = 24 * time.Hour

// WriteRejection writes f as a JSON-RPC error.
func (rc *rpcCall) WriteRejection(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	if f.RetryAfterMS == nil && f.After > 0 {
		f.RetryAfterMS = new(problem.Milliseconds(f.After))
	}
	f.SetHeaders(w.Header())
	rc.addMetadataURL(w.Header(), r)
	WriteRefusal(w, r, rc.body, Refusal{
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
	p.callPool.Put(rc)
}

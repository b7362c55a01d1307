package billing

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/problem"
)

const allowUnmetered = "The gateway operator can allow them with llm.unmetered: allow"

// An accessCheck enforces llm.calls, llm.allow_paths and llm.unmetered once the limits are resolved.
type accessCheck struct {
	*plugin.Request
	route *route
	call  *llm.Request

	isInspected bool // as in modelCall
}

func (mc *modelCall) accessCheck() accessCheck {
	return accessCheck{mc.shared, mc.route, &mc.request, mc.isInspected}
}

// reject reports whether it rejected r. It may remove r's offer to upgrade.
func (c accessCheck) reject(w http.ResponseWriter, r *http.Request) bool {
	if c.Verdict().Unknown != nil {
		return false
	}
	f := c.pathRejection(r)
	if f == nil && c.Route.LLM.Unmetered != "allow" {
		if by := c.evadedLimit(r); by != "" && c.PreventTunnel(w, r, fmt.Sprintf( // clients such as Codex then fall back to POST
			"Limit %q applies, and WebSockets cannot be metered. %s. Send the request by POST to %s", by, allowUnmetered, r.URL.Path)) {
			return true
		}
		f = c.workRejection(r)
	}
	if f != nil {
		c.Proxy.Reject(w, r, f)
	}
	return f != nil
}

// pathRejection enforces llm.calls.
func (c accessCheck) pathRejection(r *http.Request) *problem.Problem {
	if c.Route.LLM.Calls != "inference" {
		return nil
	}
	purpose := c.purposeOf(r)
	if (purpose == llm.Inference || purpose == llm.Realtime || c.Route.LLM.AllowsPath(r.Method, r.URL.Path)) && !isAmbiguous(r.URL.Path) {
		return nil
	}
	return problem.New("inference-only", http.StatusForbidden, "Path not allowed",
		"This route forwards only model calls, model lists and token counting. "+
			"Send file contents inline, or ask the gateway operator to allow the path with llm.allow_paths or llm.calls: all")
}

// workRejection rejects requests that start work whose cost a budget cannot see.
func (c accessCheck) workRejection(r *http.Request) *problem.Problem {
	if isModelCall := c.call.Endpoint != llm.Other && c.call.Endpoint != llm.Unknown; isModelCall || !c.route.countsMoney {
		return nil
	}
	switch llm.PurposeOf(c.route.style, c.meteredMethod(r), upstreamPath(c.Route, r.URL.Path)) {
	case llm.Realtime:
		return c.unmetered("realtime sessions")
	case llm.FineTuning:
		return c.unmetered("fine-tuning jobs")
	default:
		return nil
	}
}

// meteredMethod returns POST for every request whose body was inspected.
func (c accessCheck) meteredMethod(r *http.Request) string {
	if c.isInspected {
		return http.MethodPost
	}
	return r.Method
}

// purposeOf classifies r by its upstream path.
func (c accessCheck) purposeOf(r *http.Request) llm.Purpose {
	p := upstreamPath(c.Route, r.URL.Path)
	if r.Method != http.MethodGet || !plugin.AsksForWebSocket(r) {
		return llm.PurposeOf(c.route.style, r.Method, p)
	}
	switch { // elsewhere an upstream may ignore the upgrade, and list stored objects
	case llm.PurposeOf(c.route.style, http.MethodPost, p) == llm.Realtime:
		return llm.Realtime
	case llm.EndpointOf(c.route.style, p) == llm.Responses:
		return llm.PurposeOf(c.route.style, http.MethodPost, p)
	}
	return llm.Management
}

// evadedLimit returns the name of an enforced limit that r's tunnel would evade, or "". Messages may
// name any model, except in realtime sessions, whose handshake selects it.
func (c accessCheck) evadedLimit(r *http.Request) string {
	if !plugin.AsksForTunnel(r) {
		return ""
	}
	limits := c.Verdict().Limits
	if i := slices.IndexFunc(limits, func(l verdict.Limit) bool { return l.Unit.IsUsage() && !l.Shadow }); i >= 0 {
		return limits[i].Name
	}
	if c.selectsModel(r) {
		return ""
	}
	return c.Admission.LimitEvadedByTunnel(func(l *verdict.Limit) bool { return l.Unit.IsUsage() })
}

// selectsModel reports whether r starts a realtime session with the one model that its limits saw.
func (c accessCheck) selectsModel(r *http.Request) bool {
	query := r.URL.Query()
	namesOther := slices.ContainsFunc(slices.Concat(query["model"], query["deployment"]), func(m string) bool { return m != c.call.Model })
	return !c.isInspected && c.call.Model != "" && !namesOther && !isAmbiguous(r.URL.Path) && c.purposeOf(r) == llm.Realtime
}

// unmetered rejects the named work if the caller has a budget.
func (c accessCheck) unmetered(work string) *problem.Problem {
	by := c.budget()
	if by == nil {
		return nil
	}
	return problem.New("unmetered", http.StatusForbidden, "Cost cannot be metered",
		fmt.Sprintf("Budget %q applies, and %s cannot be metered. %s", by.Name, work, allowUnmetered))
}

// budget returns an enforced dollar limit that may apply to the caller at this path, or nil.
func (c accessCheck) budget() *verdict.Limit {
	for _, l := range c.Admission.LimitsOfAnyModel(http.MethodPost) {
		if l.Unit == verdict.Money && !l.Shadow {
			return &l
		}
	}
	return nil
}

// isAmbiguous reports whether servers may disagree on the resource at the decoded path p.
func isAmbiguous(p string) bool { return strings.ContainsAny(p, `;?#%\`) || strings.Contains(p, "/..") }

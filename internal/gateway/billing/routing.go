package billing

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/feedback"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/problem"
)

// routing decides which upstreams may serve a call, and whether it waits for their capacity.
type routing struct{ mc *modelCall }

// apply returns a rejection if no upstream can serve r.
func (rt routing) apply(r *http.Request) *problem.Problem {
	mc, q := rt.mc, rt.mc.shared
	v, access := q.Verdict(), mc.accessCheck()
	if v.Unknown != nil {
		return nil
	}
	isModelCall := mc.request.Endpoint != llm.Other && mc.request.Endpoint != llm.Unknown
	if v.Ticket != nil && !isModelCall && !isAmbiguous(r.URL.Path) && !plugin.AsksForTunnel(r) &&
		llm.IsMetadata(access.meteredMethod(r), r.URL.Path) {
		v.Ticket = nil
		v.Limits = slices.DeleteFunc(v.Limits, func(l verdict.Limit) bool {
			return l.Scheduled && (l.Request.Limit.Window != bucket.DenyAll || l.Upstreams != 0)
		})
	}
	if isModelCall && len(q.Pool.Servers()) > 1 {
		q.Forwarding.Retry.Affinity = rt.affinity(r.Header)
		if v.Ticket != nil {
			v.Ticket.Call.Affinity, v.Ticket.Call.Model = q.Forwarding.Retry.Affinity, mc.model()
		}
	}
	if !q.Pool.HasAccounts() {
		return nil
	}
	if !q.Upstream.Restrict(q.Pool, rt.serves) {
		mc.rejection.Param = "model"
		return problem.New("no-upstream", http.StatusNotFound, "Model not served", fmt.Sprintf(
			"No upstream of this route serves model %q. Use another model, or ask the gateway operator to add it to an upstream's models",
			mc.request.Model))
	}
	return rt.followState(r)
}

// followState keeps r with the accounts that may have its stored objects and its conversation.
func (rt routing) followState(r *http.Request) *problem.Problem {
	mc, q := rt.mc, rt.mc.shared
	conversation, isInference := mc.request.Conversation(), mc.accessCheck().purposeOf(r) == llm.Inference
	switch {
	case isInference && !mc.request.UsesStoredObjects() && !plugin.AsksForWebSocket(r):
	case isInference && conversation.IsStored, mc.concernsResponse(r):
		q.Upstream.PreferFirstAccount(q.Pool)
	default:
		mc.isPinned = q.Upstream.HasChoice(q.Pool)
		q.Upstream.RestrictToFirstAccount(q.Pool)
	}
	reader, isIssuer := mc.plugin.issuers.find(conversation.State, q.Pool)
	q.Forwarding.Retry.Reader = reader
	if isIssuer && !q.Upstream.Restrict(q.Pool, func(u *upstream.Server) bool { return u.Account == reader.Account }) &&
		mc.isPinned && rt.serves(reader) {
		return conversationElsewhere()
	}
	return nil
}

// errConversationElsewhere makes the client get conversationElsewhere.
var errConversationElsewhere = errors.New("the account with the call's stored objects lacks its conversation")

func conversationElsewhere() *problem.Problem {
	return problem.New("conversation-elsewhere", http.StatusBadRequest, "Conversation in another account",
		"This call uses files or other stored objects, which exist only in the gateway's first provider account. "+
			"Its conversation began in another account, or has expired. Send the file contents inline, or start a new conversation")
}

func (rt routing) serves(u *upstream.Server) bool {
	return u.Serves(rt.mc.request.Model) || u.Serves(rt.mc.model())
}

// affinity returns a hash that all turns of a conversation share, or 0 if the call is not part of one.
func (rt routing) affinity(h http.Header) uint64 {
	c := rt.mc.request.Conversation()
	for _, name := range [...]string{"X-Session-Id", "Session-Id", "Session_id", "X-Claude-Code-Session-Id"} {
		if session := h[name]; len(session) > 0 && session[0] != "" {
			return xxhash.Sum64String(session[0])
		}
	}
	if caller := rt.mc.shared.Caller(); c.CacheKey == 0 && c.Opening != 0 && caller != nil {
		return c.Opening ^ xxhash.Sum64String(caller.ID)
	}
	return cmp.Or(c.CacheKey, c.Opening)
}

// learn records which account can read the call's state. It closes res and returns
// errConversationElsewhere if the only account that the call may use cannot.
func (rt routing) learn(res *http.Response) error {
	mc, chosen := rt.mc, &rt.mc.shared.Upstream
	switch state := mc.request.Conversation().State; {
	case state == 0 || len(mc.shared.Pool.Servers()) == 1:
	case mayHaveOutput(res):
		mc.plugin.issuers.remember(state, chosen.Server(), chosen.FoundIssuer())
	case res.StatusCode != http.StatusBadRequest && res.StatusCode != http.StatusNotFound,
		feedback.ReadDecline(res, true) != feedback.ForeignState:
	case mc.isPinned:
		_ = res.Body.Close() // the response is not used
		return errConversationElsewhere
	default: // the account's key may have changed
		mc.plugin.issuers.forget(state)
	}
	return nil
}

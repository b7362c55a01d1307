package upstream

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/admit/feedback"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
)

// An account declines a call if it rejects the gateway's credential, credit or deployment, or cannot
// read the call's state. The call has not run, so another account gets it. Callers can provoke the
// same responses, so only a success elsewhere is evidence against the first account.
//
// A 400 may mean any of those, or a bad request. The search keeps it, and the client gets it unless
// another account does better. Such a search never waits for an account that is down.

// ErrNoAccount means that the accounts that responded cannot serve a call, and the others were not available.
var ErrNoAccount = errors.New("no account that can serve this call is available")

// recentOutput is how long a model's output shows that an account's 400s are the callers' fault.
const recentOutput = 10 * time.Second

// An accountSearch has the accounts that have declined one call.
type accountSearch struct {
	declines []decline

	invalid  reply // the first decline for which the caller may be at fault
	unpaid   reply // the latest Unpaid one, for a call with state
	isUnsure bool  // invalid is probably the caller's fault: it concerns no state, and is no evidence
}

type decline struct {
	server *Server
	status int
	reason feedback.Decline
}

// mayBeInvalid reports whether the caller may be at fault.
func (d decline) mayBeInvalid() bool {
	return d.reason == feedback.MaybeForeign || d.status == http.StatusBadRequest && d.reason != feedback.ForeignState
}

// A reply is a response that the client may still get. The zero value is none.
type reply struct {
	response *http.Response
	from     *Server
}

// take returns r, and leaves none.
func (r *reply) take() reply {
	taken := *r
	*r = reply{}
	return taken
}

// replace discards r for another.
func (r *reply) replace(with reply) {
	if r.response != nil {
		_ = r.response.Body.Close() // the response is not used
	}
	*r = with
}

func (a *accountSearch) has(reason feedback.Decline, status int) bool {
	return slices.ContainsFunc(a.declines, func(d decline) bool { return d.reason == reason && d.status == status })
}

// accounts returns the upstreams of the accounts that have declined.
func (a *accountSearch) accounts() (all verdict.UpstreamSet) {
	for _, d := range a.declines {
		all = all.Union(d.server.account)
	}
	return all
}

// missesIssuer reports whether some accounts could not read the call's state, while another, which may have
// issued it, has declined for a reason of its own. last is the response of the last account.
func (a *accountSearch) missesIssuer(last decline) bool {
	return slices.ContainsFunc(a.declines, func(d decline) bool { return d.reason.IsForeign() != last.reason.IsForeign() })
}

// succeed records the evidence of a success at u, and reports whether other accounts could not read the call's state.
func (a *accountSearch) succeed(u *Server, model string) (isIssuer bool) {
	if h := u.models.find(model); h != nil && h.declinesWith.Load() != 0 {
		h.declinesWith.Store(0)
	}
	for _, d := range a.declines {
		if d.reason.IsForeign() {
			isIssuer = true
		} else {
			d.server.models.use(model, time.Now()).declinesWith.Store(int64(d.status))
		}
	}
	return isIssuer
}

// conclude returns the reply that explains the call's failure better than its last attempt, if any, and
// discards the others. isComplete means that all accounts have declined.
func (a *accountSearch) conclude(last feedback.Outcome, isComplete bool) (best reply) {
	switch {
	case last == feedback.Served, last == feedback.Invalid, last == feedback.Canceled:
	case isComplete && a.unpaid.response != nil:
		best = a.unpaid.take()
	default:
		best = a.invalid.take()
	}
	a.invalid.replace(reply{})
	a.unpaid.replace(reply{})
	return best
}

// searchAccounts rules out the last attempt's account if it has declined the call, and the search goes
// on. It reports whether that is evidence: the account has declined the model before in the same way,
// while another succeeded. res may be nil. If it is a stream that has failed, streamError is the
// feedback's cause.
func (s *sender) searchAccounts(res *http.Response, streamError string) (isEvidence bool) {
	u := s.chosen.server
	if res == nil || !s.tracksModels() {
		return false
	}
	if s.class == feedback.Served && streamError == "" {
		s.chosen.foundIssuer = s.search.succeed(u, s.options.Model)
		return false
	}
	isLast := s.remaining().Minus(u.account).IsEmpty()
	if !s.hasWholeBody() || !s.isWanted() || isLast && len(s.search.declines) == 0 {
		return false
	}
	isReader := s.options.Reader != nil && s.options.Reader.Account == u.Account
	d := decline{u, res.StatusCode, feedback.ReadDecline(res, s.options.HasState && !isReader)}
	if streamError == feedback.SpentQuota {
		d.reason = feedback.Unpaid
	}
	health := u.models.use(s.options.Model, time.Now())
	isEvidence = !d.reason.IsForeign() && health.declinesWith.Load() == int64(d.status)
	if s.isVerdict(d, isLast) || d.reason == feedback.Unexplained && !isEvidence && !s.mayDoubt(u, health) {
		s.countBadRequest()
		return false
	}
	s.class, s.ruledOut = feedback.Declined, s.ruledOut.Union(u.account)
	s.search.declines = append(s.search.declines, d)
	switch a := &s.search; {
	case d.reason == feedback.Unpaid && s.options.HasState:
		a.unpaid.replace(s.last.take())
	case d.mayBeInvalid() && a.invalid.response == nil:
		a.invalid.replace(s.last.take())
		a.isUnsure = !isEvidence && !d.reason.IsForeign()
	case isEvidence, isLast, d.reason.IsForeign():
		s.last.replace(reply{}) // the client would take it for its own fault, and not retry
	}
	return isEvidence
}

// isVerdict reports whether d ends the search, and goes to the client. A call that two accounts
// find invalid, or cannot find or permit, is at fault itself.
func (s *sender) isVerdict(d decline, isLast bool) bool {
	a := &s.search
	switch {
	case d.reason == feedback.NotDeclined, !d.server.HasCredential && !d.reason.IsForeign():
		return true
	case d.reason == feedback.Unexplained:
		return isLast || a.has(d.reason, d.status)
	case d.reason == feedback.NotAvailable && a.has(d.reason, d.status):
		return true
	}
	return isLast && a.invalid.response == nil && !a.missesIssuer(d)
}

// mayDoubt reports whether an unexplained 400 from u is worth a call to another account.
func (s *sender) mayDoubt(u *Server, health *modelHealth) bool {
	now := time.Now()
	return !health.hasOutputSince(now.Add(-recentOutput)) && u.badRequests.allows(s.options.Caller, now)
}

// countBadRequest records that the last attempt has confirmed another account's 400.
func (s *sender) countBadRequest() {
	if a := &s.search; a.isUnsure && s.class == feedback.Invalid {
		a.invalid.from.badRequests.add(s.options.Caller, time.Now())
	}
}

// withoutSelectors returns a copy of the request without the client's choice of an organization or
// project, if res may be a rejection of that choice. Otherwise it returns nil.
func (s *sender) withoutSelectors(res *http.Response) (bare *http.Request) {
	if res.StatusCode != http.StatusUnauthorized && res.StatusCode != http.StatusForbidden ||
		!s.chosen.server.HasCredential || !s.hasWholeBody() || s.pool.Route.Kind == policy.HTTP || s.pool.Route.Kind == policy.MCP {
		return nil
	}
	for _, name := range [...]string{"Openai-Organization", "Openai-Project"} {
		_, ofRoute := s.pool.Route.Headers[name]
		_, ofAccount := s.chosen.server.Headers[name]
		if !ofRoute && !ofAccount && s.request.Header[name] != nil {
			if bare == nil {
				bare = s.request.Clone(s.request.Context())
			}
			delete(bare.Header, name)
		}
	}
	return bare
}

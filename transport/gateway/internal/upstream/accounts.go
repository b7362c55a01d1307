package upstream

import (
	"errors"
	"net/http"
	"slices"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/internal/feedback"
	"github.com/noriahq/noria/transport/internal/outcome"
)

// An account declines a call if it rejects the gateway's credential, credit or deployment, or cannot
// decrypt the call's state. The call has not run, so another account gets it. Callers can provoke the
// same responses, so only a success elsewhere is evidence against the first account.

// ErrNoAccount means that the accounts that responded cannot serve a call, and the others were not available.
var ErrNoAccount = errors.New("no account that can serve this call is available")

// An accountSearch has the accounts that have declined one call.
type accountSearch struct {
	declines []decline
}

type decline struct {
	server *Server
	status int
	reason feedback.Decline
}

// add reports whether to try another account. A call that two accounts cannot find or permit is at fault itself.
func (a *accountSearch) add(d decline) bool {
	if d.reason == feedback.NotDeclined || d.reason == feedback.NotAvailable &&
		slices.ContainsFunc(a.declines, func(earlier decline) bool { return earlier.status == d.status }) {
		return false
	}
	a.declines = append(a.declines, d)
	return true
}

// missesIssuer reports whether some accounts could not read the call's state, while another, which may have
// issued it, has declined for a reason of its own. last is the response of the last account.
func (a *accountSearch) missesIssuer(last decline) bool {
	return slices.ContainsFunc(a.declines, func(d decline) bool {
		return (d.reason == feedback.ForeignState) != (last.reason == feedback.ForeignState)
	})
}

// succeed records the evidence of a success at u, and reports whether other accounts could not read the call's state.
func (a *accountSearch) succeed(u *Server) (isIssuer bool) {
	if u.declinesWith.Load() != 0 {
		u.declinesWith.Store(0)
	}
	for _, d := range a.declines {
		if d.reason == feedback.ForeignState {
			isIssuer = true
		} else {
			d.server.declinesWith.Store(int64(d.status))
		}
	}
	return isIssuer
}

// searchAccounts rules out the last attempt's account if it has declined the call, and others remain. It
// reports whether that is evidence: the account has declined before in the same way, while another
// succeeded. res may be nil. If it is a stream that has failed, streamError is the feedback's cause.
func (s *sender) searchAccounts(res *http.Response, streamError string) (isEvidence bool) {
	u := s.chosen.server
	if res == nil || !s.options.IsModelCall || len(s.pool.all) == 1 {
		return false
	}
	if s.class == outcome.Served && streamError == "" {
		s.chosen.foundIssuer = s.search.succeed(u)
		return false
	}
	isLast := s.remaining().Minus(u.account).IsEmpty()
	if !u.HasCredential || !s.hasWholeBody() || !s.isWanted() || isLast && len(s.search.declines) == 0 {
		return false
	}
	d := decline{u, res.StatusCode, feedback.ReadDecline(res, s.options.HasState)}
	if streamError == feedback.SpentQuota {
		d.reason = feedback.NoAccess
	}
	if isLast && !s.search.missesIssuer(d) || !s.search.add(d) {
		return false
	}
	s.class, s.ruledOut = outcome.Declined, s.ruledOut.Union(u.account)
	isEvidence = d.reason != feedback.ForeignState && u.declinesWith.Load() == int64(d.status)
	if isEvidence || isLast || d.reason == feedback.ForeignState {
		s.discardLast() // the client would take it for its own fault, and not retry
	}
	return isEvidence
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

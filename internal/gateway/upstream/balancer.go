package upstream

import (
	"io"
	"iter"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/admit/feedback"
	"github.com/noriahq/noria/internal/admit/verdict"
)

// A Selection is one request's choice of upstream, initially none. It is not safe for concurrent use.
type Selection struct {
	server   *Server
	excluded verdict.UpstreamSet // must never get the request
	avoid    verdict.UpstreamSet // do not know the request's session
	standby  verdict.UpstreamSet // see PreferFirstAccount

	isLookup    bool // see LookIn
	foundIssuer bool
}

// FoundIssuer reports whether Server has accepted state that another account could not read.
func (s *Selection) FoundIssuer() bool { return s.foundIssuer }

// LookIn makes the next Send use only the given account, without a turn. The request must run no model.
func (s *Selection) LookIn(p *Pool, account string) {
	s.excluded, s.isLookup = p.matching(func(u *Server) bool { return u.Account != account }), true
}

// Server returns the upstream to which the request was sent, or nil.
func (s *Selection) Server() *Server { return s.server }

// Pin makes the request go to p.Servers()[i], unless that one cannot be reached.
func (s *Selection) Pin(p *Pool, i int) { s.avoid = p.everyone().Minus(verdict.UpstreamSetOf(i)) }

// Restrict excludes the upstreams that do not match. If none would remain, it only returns false.
func (s *Selection) Restrict(p *Pool, matches func(*Server) bool) bool {
	allowed := p.matching(matches).Minus(s.excluded)
	if !allowed.IsEmpty() {
		s.excluded = p.everyone().Minus(allowed)
	}
	return !allowed.IsEmpty()
}

// Accounts yields the first remaining upstream of each account.
func (s *Selection) Accounts(p *Pool) iter.Seq[*Server] {
	return func(yield func(*Server) bool) {
		for left := p.everyone().Minus(s.excluded); !left.IsEmpty(); {
			u := p.all[left.First()]
			if !yield(u) {
				return
			}
			left = left.Minus(u.account)
		}
	}
}

// HasChoice reports whether several accounts remain.
func (s *Selection) HasChoice(p *Pool) bool {
	left := p.everyone().Minus(s.excluded)
	return !left.Minus(p.all[left.First()].account).IsEmpty()
}

// RestrictToFirstAccount excludes all accounts but that of the first remaining upstream.
func (s *Selection) RestrictToFirstAccount(p *Pool) {
	first := p.all[p.everyone().Minus(s.excluded).First()]
	s.Restrict(p, func(u *Server) bool { return u.Account == first.Account })
}

// PreferFirstAccount makes the other accounts standbys of that of the first remaining upstream. They get
// the request if it is down or declines the request, but not if it is full.
func (s *Selection) PreferFirstAccount(p *Pool) {
	allowed := p.everyone().Minus(s.excluded)
	s.standby = allowed.Minus(p.all[allowed.First()].account)
}

// End stops counting the request at its upstream.
func (s *Selection) End() { s.sendTo(nil) }

// sendTo releases the previous upstream. The caller has already counted the request at the new one.
func (s *Selection) sendTo(to *Server) {
	if s.server != nil {
		s.server.running.Add(-1)
	}
	s.server = to
}

// Send sends r to an upstream, and fails over to others if that is safe. The caller must call
// chosen.End after the response.
func (p *Pool) Send(r *http.Request, chosen *Selection, o *Options) (*http.Response, error) {
	s := sender{pool: p, original: r, request: r, chosen: chosen, options: o, rules: repeatabilityOf(r, p.Route.Kind, o)}
	if r.GetBody == nil && r.Body != nil && r.Body != http.NoBody {
		s.stream = o.Stream
	}
	if o.Turn != nil && !chosen.isLookup {
		return (&scheduledSender{sender: s}).run()
	}
	return s.run()
}

func (s *sender) run() (*http.Response, error) {
	p, o, tried := s.pool, s.options, s.chosen.avoid
	for left := p.Route.Retries; ; left-- {
		at := p.pickUpstream(&pick{
			among: s.remaining(), tried: tried, standby: s.chosen.standby, preferred: -1,
			caller: o.Caller, affinity: o.Affinity, isModelCall: s.tracksModels(), model: o.Model,
		})
		tried = tried.Union(verdict.UpstreamSetOf(at))
		err := s.try(at)
		if !s.mayRetry() {
			return s.result(err)
		}
		hasOthers := p.hasAvailable(s.remaining().Minus(tried), time.Now())
		if s.class == feedback.Declined {
			left++
			continue
		}
		if s.class == feedback.Unsent && hasOthers && p.Route.Retries > 0 && !isSlowFailure(err) {
			left++ // several servers may have stopped together
		}
		if left == 0 || (s.last.response != nil || s.search.invalid.response != nil) && !hasOthers {
			return s.result(err)
		}
	}
}

// try sends the request to one upstream, and records what that shows about it and the others.
func (s *sender) try(at int) error {
	health := s.healthOf(s.pool.all[at])
	watch := s.watchSilence(health.server, func() { health.record(feedback.Failed, silenceCause) })
	res, err := s.sendTo(at) //nolint:bodyclose // it is s.last
	class := s.class
	if s.searchAccounts(res, "") {
		class = feedback.Failed
	}
	if class == feedback.Served {
		watch.awaitOutput(res, func() { health.record(class, "") })
		return nil
	}
	watch.cancel()
	if class.IsUnhealthy() {
		health.record(class, failureOf(res, err))
	}
	if s.class == feedback.Throttled && !s.chosen.standby.Has(at) { // it is merely full
		s.ruledOut = s.ruledOut.Union(s.chosen.standby)
	}
	if s.search.invalid.response != nil {
		s.ruledOut = s.ruledOut.Union(s.pool.matching(s.isDown))
	}
	return err
}

// isDown reports whether u fails its health check, or keeps failing the model's calls.
func (s *sender) isDown(u *Server) bool {
	h := u.models.find(s.options.Model)
	return u.isDown() || h != nil && h.failures.avoids(time.Now(), s.options.Caller, true)
}

// A sender makes the attempts of one request.
type sender struct {
	pool     *Pool
	original *http.Request
	request  *http.Request // original, as amended for the last account
	chosen   *Selection
	options  *Options
	rules    feedback.Repeatability
	stream   Stream // nil if the request has GetBody, or no body

	class    feedback.Outcome    // of the last attempt
	ruledOut verdict.UpstreamSet // the upstreams that must not get a retry, because of a timeout or a decline
	search   accountSearch
	last     reply // the latest response, which is better than a later error
}

// tracksModels reports whether the request is a model call with a choice of upstreams.
func (s *sender) tracksModels() bool { return s.options.IsModelCall && len(s.pool.all) > 1 }

// remaining returns the upstreams that may get the next attempt.
func (s *sender) remaining() verdict.UpstreamSet {
	return s.pool.everyone().Minus(s.chosen.excluded).Minus(s.ruledOut)
}

// sendTo sends the request to one upstream, again without the client's account selectors if it rejects
// them, and again if Options.Amend has a better body.
func (s *sender) sendTo(upstream int) (*http.Response, error) {
	to := s.pool.all[upstream]
	if s.request != s.original && s.chosen.server.Account != to.Account { // this one may accept what the last did not
		s.request = s.original
		if s.options.Amend != nil {
			s.options.UndoAmend()
		}
	}
	s.chosen.sendTo(to)
	res, err := s.attempt()
	if err == nil {
		if bare := s.withoutSelectors(res); bare != nil {
			_ = res.Body.Close() // the response is not used
			s.request = bare
			res, err = s.attempt()
		}
	}
	for err == nil && isInvalidBody(res) && s.options.Amend != nil {
		amended := s.options.Amend(s.request, res)
		if amended == nil {
			break
		}
		_ = res.Body.Close()
		s.request = amended
		res, err = s.attempt()
	}
	if err == nil {
		s.last.replace(reply{res, to})
	}
	return res, err
}

// maxResends bounds how often one attempt is repeated because its connection has not processed it.
// Several in a row are normal if a busy server ends each connection after a few requests.
const maxResends = 10

// attempt sends the request to the chosen server, on further connections if necessary.
func (s *sender) attempt() (*http.Response, error) {
	to := s.chosen.server
	res, err := s.roundTrip(to)
	// Resending a model call, or a request without a body, costs no memory.
	mayResend := s.pool.Route.Retries > 0 || s.options.IsModelCall || s.request.Body == nil || s.request.Body == http.NoBody
	for left := maxResends; s.class == feedback.Unprocessed && mayResend && left > 0 && s.mayRetry(); left-- {
		res, err = s.roundTrip(to)
	}
	to.Counters.add(s.request, res)
	switch {
	case s.class == feedback.Unsent:
		to.unreachableUntil.Store(time.Now().Add(unreachableFor).UnixNano())
	case s.class == feedback.TimedOut:
		s.ruledOut = s.ruledOut.Union(to.sameHost).Union(s.chosen.avoid) // a slow server still has its sessions
	case err == nil:
		to.honorRetryAfter(res, s.class, s.options.IsModelCall)
	}
	return res, err
}

// roundTrip sends the request once, and sets s.class.
func (s *sender) roundTrip(to *Server) (res *http.Response, err error) {
	r := s.request
	out := s.pool.Target(r, to)
	if s.options.Adapt != nil {
		s.options.Adapt(out, to)
	}
	if s.stream != nil {
		out.Body, err = s.stream.Next(r.Body)
		if stream := s.stream; s.pool.Route.Retries > 0 {
			out.GetBody = func() (io.ReadCloser, error) { return stream.Next(nil) }
		}
	} else if r.Body != nil && r.GetBody != nil {
		out.Body, err = out.GetBody()
	}
	if err == nil {
		res, err = to.transport.RoundTrip(out)
		if err == nil || s.stream == nil || !s.stream.IsBroken() {
			s.class = feedback.OutcomeOf(r, res, err)
			return res, err
		}
	}
	s.class = feedback.Canceled // the fault is not the upstream's, and would recur
	return nil, err
}

func (s *sender) isWanted() bool { return s.request.Context().Err() == nil && !s.options.HasLeft() }

// hasWholeBody reports whether another attempt could send the body.
func (s *sender) hasWholeBody() bool {
	if s.stream != nil {
		return s.stream.CanReplay()
	}
	return s.request.GetBody != nil || s.request.Body == nil || s.request.Body == http.NoBody
}

// mayRetry reports whether the last attempt has failed, and another is safe.
func (s *sender) mayRetry() bool {
	return s.class.MayRetry(s.rules) && s.hasWholeBody() && !s.remaining().IsEmpty() && s.isWanted()
}

// result returns the most telling response, or else err, the error of the last attempt.
func (s *sender) result(err error) (*http.Response, error) {
	untried := s.pool.everyone().Minus(s.chosen.excluded).Minus(s.search.accounts())
	if best := s.search.conclude(s.class, untried.IsEmpty()); best.response != nil {
		s.last.replace(best)
	}
	switch {
	case err == nil && s.last.response == nil:
		s.chosen.End() // no upstream is working on it
		return nil, ErrNoAccount
	case err != nil && (s.last.response == nil || s.request.Context().Err() != nil):
		s.last.replace(reply{})
		return nil, err
	case s.last.from != s.chosen.server:
		s.last.from.running.Add(1)
		s.chosen.sendTo(s.last.from)
	}
	return s.last.response, nil
}

func isInvalidBody(res *http.Response) bool {
	return res.StatusCode == http.StatusBadRequest || res.StatusCode == http.StatusUnprocessableEntity
}

package upstream

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/feedback"
	"github.com/noriahq/noria/internal/admit/verdict"
)

// A Turn is a scheduler's permission to send a request to the upstream that it chose.
type Turn interface {
	Upstream() int                            // its index in Pool.Servers
	Move(upstream int)                        // continues at another upstream of the same account
	Learns() []string                         // the argument of feedback.Read
	Observer() func(schedule.Feedback)        // reports a response, from any goroutine
	Avoid(verdict.UpstreamSet, time.Duration) // keeps later turns away from a set of upstreams
	AvoidDown()                               // and from those that are down
	IsProbe() bool                            // the turn is for an upstream whose health check fails
	EndProbe()                                // lets another request probe
	Requeue(context.Context) bool             // waits for another turn, and reports whether it came
	IsInterrupted() bool                      // it did not, because the pool was replaced
}

const (
	streamHold = time.Second     // how long a stream's opening events wait for an error event
	unsureWait = time.Second / 2 // for a turn at another account, if the call is probably invalid

	// These are the delays before a request returns to an upstream that named no retry time.
	minRetryDelay      = 100 * time.Millisecond
	isolatedRetryDelay = time.Second // no pause adds its backoff
)

// A scheduledSender sends a request at its turns. Upstreams of one account share their limits, so
// it fails over among them within a turn. Any other retry returns to the scheduler's queue.
type scheduledSender struct {
	sender
	began   time.Time
	tried   verdict.UpstreamSet // the upstreams of the accounts that were tried since the last retry
	retries int                 // those that count toward the route's retries
	isFinal bool                // waiting cannot improve on sender.last

	isFailedProbe bool // the last attempt was a probe, and the upstream failed
}

func (s *scheduledSender) run() (*http.Response, error) {
	s.began = time.Now()
	for {
		f, mayRetry, err := s.useTurn()
		if !mayRetry || !s.shouldRequeue(&f) {
			return s.result(err)
		}
		if !s.requeue() {
			if s.options.Turn.IsInterrupted() {
				s.last.replace(s.search.conclude(feedback.Canceled, false))
				s.chosen.End()
				return nil, schedule.ErrInterrupted
			}
			if err != nil && !s.isWanted() {
				s.chosen.End() // no upstream is working on it
			}
			return s.result(err)
		}
	}
}

// requeue waits for another turn, and reports whether it came.
func (s *scheduledSender) requeue() bool {
	ctx := s.request.Context()
	if s.search.invalid.response != nil {
		s.options.Turn.AvoidDown()
	}
	if s.search.isUnsure {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, unsureWait)
		defer cancel()
	}
	return s.options.Turn.Requeue(ctx)
}

// useTurn tries the chosen upstream, and others of its account. It returns the last outcome.
func (s *scheduledSender) useTurn() (f schedule.Feedback, mayRetry bool, err error) {
	p, turn := s.pool, s.options.Turn
	inside, tried := p.all[turn.Upstream()].account, s.chosen.avoid
	if p.prober != nil && s.chosen.avoid.IsEmpty() { // a session stays at its upstream
		inside = inside.Minus(p.prober.unproven(s.remaining())).Union(verdict.UpstreamSetOf(turn.Upstream()))
	}
	for left := p.Route.Retries; ; left-- {
		at := p.pickUpstream(&pick{among: inside.Intersect(s.remaining()), tried: tried, preferred: turn.Upstream()})
		tried = tried.Union(verdict.UpstreamSetOf(at))
		turn.Move(at)
		isUnhealthy, isProbe := p.all[at].unhealthy.Load(), turn.IsProbe()
		observe := turn.Observer()
		watch := s.watchSilence(p.all[at], func() { observe(schedule.Feedback{Failed: true, Cause: silenceCause}) })
		res, err := s.sendTo(at) //nolint:bodyclose // it is s.last
		f = s.weigh(res, s.readFeedback(res, err))
		isSuccess := s.class == feedback.Served && f.Cause == ""
		if !isSuccess {
			watch.cancel()
		}
		var probePause time.Duration
		if isUnhealthy || isProbe {
			probePause = p.prober.onAttempt(time.Now(), at, s.evidenceOf(res, &f), isProbe)
			turn.EndProbe()
		}
		s.isFailedProbe = isProbe && (err != nil || s.class.IsUnhealthy() || f.Failed)
		// An error in a 403 or in a stream may allow a retry too. After a 5xx, only the status decides.
		isRetryable := f.Rejected || f.Failed && s.rules.Idempotent
		mayRetry = s.mayRetry() || err == nil && !s.class.IsUnhealthy() && isRetryable && s.hasWholeBody() && s.isWanted()
		if mayRetry {
			delay := retryDelay(&f, s.class)
			if s.isFailedProbe {
				delay = probeDelay(&f, s.class, probePause)
			}
			turn.Avoid(verdict.UpstreamSetOf(at), delay)
			turn.Avoid(s.ruledOut, bucket.Never)
		}
		if s.isFailedProbe {
			// Only this node may be cut off from the upstream, so the others must not be paused.
			observe(schedule.Feedback{Failed: true, Isolated: true})
			return f, mayRetry, err
		}
		if isSuccess {
			reportSuccess(watch, res, f, observe)
			return f, false, nil
		}
		// A dropped connection may just be stale, and a session's upstream may be gone for good.
		among := inside.Intersect(s.remaining())
		hasOthers := p.hasAvailable(among.Minus(tried), time.Now())
		continues := mayRetry && left > 0 && !among.IsEmpty() &&
			(hasOthers || err != nil && (s.class != feedback.Unsent || !s.chosen.avoid.IsEmpty()))
		if continues && (!f.Failed || !hasOthers) {
			f.Isolated = true // the next attempt shows whether it matters
		}
		observe(f)
		s.isFinal = s.isFinal || err == nil && !f.Rejected && s.class != feedback.Declined
		if !continues {
			return f, mayRetry, err
		}
	}
}

// reportSuccess passes f on when res shows output. The levels of a stream that is slow to begin cannot wait for that.
func reportSuccess(watch *silenceWatch, res *http.Response, f schedule.Feedback, observe func(schedule.Feedback)) {
	if watch != nil && feedback.IsOpening(res) {
		observe(schedule.Feedback{Pending: true, Levels: f.Levels})
		f.Levels = nil
	}
	watch.awaitOutput(res, func() { observe(f) })
}

// weigh corrects f by what the other accounts have shown. Where they can serve, only a good response ends an outage.
func (s *scheduledSender) weigh(res *http.Response, f schedule.Feedback) schedule.Feedback {
	switch isEvidence := s.searchAccounts(res, f.Cause); {
	case s.class == feedback.Declined:
		cause := cmp.Or(f.Cause, "status "+strconv.Itoa(res.StatusCode)) + " although another account succeeds"
		return schedule.Feedback{Failed: true, Isolated: !isEvidence, Cause: cause}
	case len(s.pool.all) > 1 && !f.Failed && !f.Rejected && (s.class != feedback.Served || f.Cause != ""):
		f.Isolated = true
	}
	return f
}

// retryDelay returns how long a request avoids the upstream at which it has failed.
func retryDelay(f *schedule.Feedback, class feedback.Outcome) time.Duration {
	switch {
	case !f.Rejected && class != feedback.Unsent:
		return bucket.Never
	case f.Isolated:
		return cmp.Or(f.RetryAfter, isolatedRetryDelay)
	}
	return cmp.Or(f.RetryAfter, minRetryDelay)
}

// probeDelay returns how long a failed probe avoids its upstream. If the request itself may have
// caused the failure, it skips the next probe, or it would block the queue.
func probeDelay(f *schedule.Feedback, class feedback.Outcome, pause time.Duration) time.Duration {
	if class == feedback.Unsent || class == feedback.Overloaded || f.Rejected {
		return f.RetryAfter
	}
	return pause + headStart + isolatedRetryDelay
}

// evidenceOf interprets the outcome of an attempt for the prober.
func (s *scheduledSender) evidenceOf(res *http.Response, f *schedule.Feedback) evidence {
	switch {
	case res == nil && s.blamesClient():
		return inconclusive
	case res == nil || res.StatusCode > http.StatusNotImplemented: // a request can provoke the lower ones
		return outage
	case f.Failed || f.Rejected || s.class.IsUnhealthy():
		return inconclusive
	case s.class != feedback.Served:
		return rejectedRequest
	}
	return serving
}

// blamesClient reports whether the client may have caused the last attempt's error.
func (s *scheduledSender) blamesClient() bool {
	return !s.isWanted() || s.class == feedback.Canceled || s.stream != nil && s.class != feedback.Unsent
}

// shouldRequeue reports whether a failed request waits for another turn. That uses none of its
// retries while another account is untried, if it was declined or not sent, or if it was a probe.
func (s *scheduledSender) shouldRequeue(f *schedule.Feedback) bool {
	route, account, eligible := s.pool.Route, s.chosen.server.account, s.remaining()
	isFirstTry, hasTime := s.tried.Intersect(account).IsEmpty(), time.Since(s.began) < route.Queue.Wait
	if s.isFailedProbe {
		return hasTime
	}
	s.tried = s.tried.Union(account)
	switch {
	case s.class == feedback.Declined:
		return true
	case !eligible.Minus(s.tried).IsEmpty() && route.Retries > 0:
		return isFirstTry || hasTime
	case s.class == feedback.Unsent:
		return hasTime && !s.isFinal
	case !f.Rejected && eligible.Minus(account).IsEmpty():
		return false
	}
	s.retries++
	s.tried = verdict.UpstreamSet{}
	return s.retries <= route.Retries
}

// readFeedback interprets the outcome of an attempt for the scheduler.
func (s *scheduledSender) readFeedback(res *http.Response, err error) schedule.Feedback {
	scope := feedbackScope{s.chosen.server.HasCredential, s.options.IsModelCall, s.options.HasSeparateLimit}
	switch {
	case err != nil && s.blamesClient(), s.class == feedback.Unprocessed:
		return schedule.Feedback{Failed: true, Isolated: true}
	case s.class == feedback.Unsent:
		return schedule.Feedback{Failed: true, Certain: true, Cause: causeOf(err)}
	case err != nil:
		return scope.apply(schedule.Feedback{Failed: true, Cause: causeOf(err)})
	case !scope.hasCredential && !scope.isModelCall:
		return schedule.Feedback{}
	}
	var learn []string
	if scope.hasCredential {
		learn = s.options.Turn.Learns()
	}
	if res.StatusCode != http.StatusOK {
		body := res.Body
		defer time.AfterFunc(s.pool.Route.IdleTimeout, func() { _ = body.Close() }).Stop() // the next Read reports it
	} else if scope.isModelCall {
		observe := s.options.Turn.Observer()
		if f, found := feedback.HoldStream(res, streamHold, learn, func(f schedule.Feedback) { observe(scope.apply(f)) }); found {
			return scope.apply(f)
		}
	}
	return scope.apply(feedback.ReadResponse(res, time.Now(), learn))
}

// A feedbackScope determines which responses say something about other callers' requests.
type feedbackScope struct{ hasCredential, isModelCall, hasSeparateLimit bool }

func (s feedbackScope) apply(f schedule.Feedback) schedule.Feedback {
	if !s.hasCredential && (!s.isModelCall || !f.Failed) {
		return schedule.Feedback{} // it may concern only the caller's own account, unlike a model's overload
	}
	f.Isolated = s.hasSeparateLimit
	return f
}

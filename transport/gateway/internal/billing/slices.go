package billing

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"time"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/sleep"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// These are the times for which a stream that has used up its reservations keeps asking for more.
const (
	sliceReturnWait = 2 * time.Second        // if other calls have reserved the rest of a limit
	slicePauseWait  = 10 * time.Second       // if a holder does not answer, or a limit refills in that time
	sliceRetryEvery = 250 * time.Millisecond // the interval between attempts
)

// noMoreSlices is a progress that no stream reaches.
const noMoreSlices = math.MaxInt64

// A slicer is the body of a stream that reserves its answer in slices. Its progress is the estimate of the output tokens so far.
//
// When half a slice is left, the slicer asks in the background for enough to be a whole slice ahead again. While that attempt is
// under way, the stream may overdraw by half a slice: the upstream generates anyway, and only text that is read can be charged.
// Only the goroutine of the call uses a slicer. A nil *slicer belongs to a call without slices.
type slicer struct {
	mc       *modelCall
	size     int64           // output tokens in a slice
	stream   *llm.EarlyEnder // nil before the answer, and if the answer cannot be ended early
	meter    *llm.Meter
	accounts []sliceAccount

	covered int64  // the progress that the reservations pay for
	next    int64  // the progress at which the slicer asks for more
	pending *topUp // the attempt that is under way, or nil

	isShort        bool      // the last attempt was refused, so the next one asks for less
	since, retryAt time.Time // of the first refused attempt beyond covered, and of the next one; zero if there is none
	refused        *topUp    // the attempt that has ended the answer, or nil
}

// planSlices makes the call reserve in slices, if its route wants that and its stream can be ended early.
func (mc *modelCall) planSlices(r *http.Request) {
	l := &mc.shared.Route.LLM
	if l.Reserve == "slices" && mc.request.CanEndEarly(r.URL) && (!mc.request.Stated || mc.request.MaxOutput > l.Slice) {
		mc.slices = &slicer{mc: mc, size: l.Slice, covered: l.Slice, next: l.Slice - l.Slice/2}
	}
}

// begin returns the body to forward in place of m, the meter of res. If the answer cannot be ended early after all, and is not
// complete yet, begin reserves the call's maximum. The method headerError reports if that is refused.
func (s *slicer) begin(res *http.Response, m *llm.Meter) io.ReadCloser {
	if s == nil || !s.openAccounts() {
		return m
	}
	if s.meter, s.stream = m, m.NewEarlyEnder(); s.stream != nil {
		return s
	}
	if res.ContentLength < 0 {
		s.startTopUp(0, s.mc.request.MaxOutput)
		if t := s.takeTopUp(true); t.Problem != nil {
			s.refused = t
		}
	}
	return m
}

// Read implements io.Reader.
func (s *slicer) Read(p []byte) (int, error) {
	if progress, isOver := s.stream.Progress(); !isOver {
		for progress >= s.next && !s.mc.plugin.shutdown.isCut.Load() {
			if !s.advance(progress) {
				break
			}
		}
	}
	const leastPiece = 1024
	return s.stream.Read(p[:min(int64(len(p)), max(s.size, leastPiece))]) // a larger piece could have more than a slice
}

// Close implements io.Closer.
func (s *slicer) Close() error { return s.stream.Close() }

// advance starts an attempt to reserve more, or takes the result of one. It reports whether it took a result. It blocks only if the
// stream has overdrawn as far as it may.
func (s *slicer) advance(progress int64) bool {
	mustWait := progress-s.size/2 >= s.covered
	if s.pending == nil {
		if wait := time.Until(s.retryAt); wait > 0 {
			if !mustWait {
				return false
			}
			sleep.For(s.mc.link.client, wait)
		}
		ahead := s.size
		if s.isShort {
			ahead = max(s.size/8, 1) // the answer may need no more
		}
		s.startTopUp(progress, ahead)
	}
	switch t := s.takeTopUp(mustWait); {
	case t == nil:
		return false
	case s.mc.link.client.Err() != nil:
		s.next = noMoreSlices // the link ends the stream
	case t.Problem == nil:
		s.covered, s.next = t.covers, t.covers-t.ahead/2
		s.isShort, s.since, s.retryAt = false, time.Time{}, time.Time{}
	case !s.isShort:
		s.isShort, s.next = true, s.covered
	default:
		s.onRefusal(t, mustWait)
	}
	return true
}

// onRefusal schedules another attempt after t, or ends the stream. A stream that has to pause does not wait for other calls: its
// upstream would generate text that nobody may pay for.
func (s *slicer) onRefusal(t *topUp, mustWait bool) {
	if s.since.IsZero() {
		s.since = t.began
	}
	waited := time.Since(s.since)
	isLost := t.by < 0 || t.verdict.Applied[t.by].Decision.Degraded
	if isLost && waited < slicePauseWait || !isLost && t.After < slicePauseWait-waited || t.mayReturn() && !mustWait && waited < sliceReturnWait {
		s.retryAt = time.Now().Add(sliceRetryEvery)
		return
	}
	s.refused, s.next = t, noMoreSlices
	s.recordRefusal("stream-ended")
	s.mc.plugin.EndedStreams.Add(1)
	end := llm.Refusal{
		Status: t.Status, Message: "The gateway ended the response early. " + t.WithHelp(t.Reason()), RequestID: s.mc.shared.Reservations.ID, Tokens: true, Quota: t.quota,
	}
	if s.mc.isFinal(t.Problem) {
		end.Status, end.Final = http.StatusBadRequest, true
	}
	s.stream.End(end)
}

// recordRefusal records s.refused for the access log and the support desk.
func (s *slicer) recordRefusal(reason string) {
	mc, t := s.mc, s.refused
	mc.shared.Log.Reason, mc.shared.Log.DeniedBy = reason, t.DeniedBy
	if t.by < 0 {
		return
	}
	if a := &t.verdict.Applied[t.by]; !a.Decision.Degraded {
		what, amount, state := "Rate limit", a.Limit.String(), ""
		if l := &t.verdict.Limits[t.by]; l.Unit == verdict.Money {
			what, amount = "Budget", money.FormatLimit(a.Limit)
			if a.Limit.Burst > 0 {
				state = ": " + mc.describeBudget(mc.link.client, &a.Decision, &l.Request)
			}
		}
		t.Detail = fmt.Sprintf("%s %q (%s) has too little remaining to finish the response%s", what, a.Name, amount, state)
		t.quota = plugin.IsQuota(a.Limit) && t.After > time.Minute
	}
	t.verdict.Record(t.Problem, t.by)
}

// errRestRefused is the result of headerError.
var errRestRefused = errors.New("the rest of the response was rejected")

// headerError returns errRestRefused if the answer must not be forwarded.
func (s *slicer) headerError() error {
	if s == nil || s.refused == nil {
		return nil
	}
	return errRestRefused
}

// refuseRest answers r in place of an answer that headerError has stopped. The call costs its prompt.
func (s *slicer) refuseRest(w http.ResponseWriter, r *http.Request) {
	mc := s.mc
	mc.result = mc.promptOnly()
	s.recordRefusal(s.refused.Kind())
	mc.refusal.Quota = s.refused.quota
	mc.shared.Proxy.Refuse(w, r, s.refused.Problem)
}

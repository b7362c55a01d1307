package billing

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/money"
)

// How long a stream that has used up its reservations keeps retrying.
const (
	sliceRefundWait    = 2 * time.Second  // if other calls have reserved the rest
	slicePauseWait     = 10 * time.Second // if a holder is unreachable or a limit refills in time
	sliceRetryInterval = 250 * time.Millisecond
)

// noMoreSlices is an unreachable progress value.
const noMoreSlices = math.MaxInt64

// A slicer wraps a stream and reserves its output in increments, called slices. Progress is the
// estimated output tokens so far.
//
// With half a slice left, it tops up in the background to a full slice ahead. Meanwhile the stream
// may overdraw by half a slice: the upstream generates regardless, and only text that is read can
// be charged. Only the call's goroutine uses a slicer. Nil disables slicing.
type slicer struct {
	mc       *modelCall
	size     int64           // in output tokens
	stream   *llm.EarlyEnder // nil before the response, or if it cannot be aborted
	meter    *llm.Meter
	accounts []sliceAccount // the reservations under each limit

	covered int64  // progress paid for
	next    int64  // progress that triggers a top-up
	pending *topUp // in flight, or nil

	isShort        bool      // the last top-up was rejected, so request less
	since, retryAt time.Time // first rejection beyond covered, and next retry; zero if none
	rejected       *topUp    // the top-up that ended the response, or nil
}

func (mc *modelCall) planSlices(r *http.Request) {
	l := &mc.shared.Route.LLM
	if l.Reserve == "slices" && mc.request.CanEndEarly(r.URL) && (!mc.request.Stated || mc.request.MaxOutput > l.Slice) {
		mc.slices = &slicer{mc: mc, size: l.Slice, covered: l.Slice, next: l.Slice - l.Slice/2}
	}
}

// begin returns the body to forward. If an incomplete response turns out not to be abortable, it
// reserves the maximum instead; headerError reports a rejection.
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
			s.rejected = t
		}
	}
	return m
}

// Read implements io.Reader.
func (s *slicer) Read(p []byte) (int, error) {
	if progress, isOver := s.stream.Progress(); !isOver {
		for progress >= s.next && !s.mc.plugin.shutdown.isAborting.Load() {
			if !s.advance(progress) {
				break
			}
		}
	}
	const minChunk = 1024
	return s.stream.Read(p[:min(int64(len(p)), max(s.size, minChunk))]) // a larger chunk could exceed a slice
}

// Close implements io.Closer.
func (s *slicer) Close() error { return s.stream.Close() }

// advance starts a top-up or collects its result, and reports whether it collected one. It blocks
// only at the overdraft limit.
func (s *slicer) advance(progress int64) bool {
	mustWait := progress-s.size/2 >= s.covered
	if s.pending == nil {
		if wait := time.Until(s.retryAt); wait > 0 {
			if !mustWait {
				return false
			}
			clock.Pause(s.mc.link.client, wait)
		}
		ahead := s.size
		if s.isShort {
			ahead = max(s.size/8, 1) // the response may need no more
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
		s.onRejection(t, mustWait)
	}
	return true
}

// onRejection schedules a retry or ends the stream. A paused stream does not wait for refunds: its
// upstream would generate unpaid text.
func (s *slicer) onRejection(t *topUp, mustWait bool) {
	if s.since.IsZero() {
		s.since = t.began
	}
	waited := time.Since(s.since)
	isLost := t.by < 0 || t.verdict.Applied[t.by].Decision.Degraded
	if isLost && waited < slicePauseWait || !isLost && t.After < slicePauseWait-waited ||
		t.blockedByReservations() && !mustWait && waited < sliceRefundWait {
		s.retryAt = time.Now().Add(sliceRetryInterval)
		return
	}
	s.rejected, s.next = t, noMoreSlices
	s.recordRejection("stream-ended")
	s.mc.plugin.EndedStreams.Add(1)
	end := llm.Refusal{
		Status: t.Status, Message: "The gateway ended the response early. " + t.WithHelp(t.Reason()),
		RequestID: s.mc.shared.Reservations.ID, Tokens: true, Quota: t.quota,
	}
	if s.mc.isFinal(t.Problem) {
		end.Status, end.Final = http.StatusBadRequest, true
	}
	s.stream.End(end)
}

// recordRejection updates the access log and the caller's rejection history.
func (s *slicer) recordRejection(reason string) {
	mc, t := s.mc, s.rejected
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

var errRestRejected = errors.New("the rest of the response was rejected")

// headerError fails if the response must not be forwarded.
func (s *slicer) headerError() error {
	if s == nil || s.rejected == nil {
		return nil
	}
	return errRestRejected
}

// rejectRest responds after headerError. The call costs its prompt.
func (s *slicer) rejectRest(w http.ResponseWriter, r *http.Request) {
	mc := s.mc
	mc.result = mc.promptOnly()
	s.recordRejection(s.rejected.Kind())
	mc.rejection.Quota = s.rejected.quota
	mc.shared.Proxy.Reject(w, r, s.rejected.Problem)
}

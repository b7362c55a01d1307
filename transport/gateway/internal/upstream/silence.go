package upstream

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/transport/internal/outcome"
)

// A reasoning model can take minutes to respond, so silence alone is no evidence. It is if the upstream
// has answered nobody meanwhile, and either the client gives up, or the response is overdue: a stream
// lacks even its headers, or another call takes far longer than any recent one.
const (
	minSilence    = 3 * time.Second // clients also cancel calls for reasons of their own
	minOverdue    = 20 * time.Second
	overdueFactor = 3 // times the longest recent wait
)

// responseTimes is what an upstream's responses have shown. It is safe for concurrent use, but may lose samples.
type responseTimes struct {
	count   atomic.Uint64
	longest atomic.Int64 // a slowly decaying maximum of the waits for good responses, in nanoseconds; 0 if unknown
}

func (t *responseTimes) record(wait time.Duration, class outcome.Class) {
	t.count.Add(1)
	if was := t.longest.Load(); class == outcome.Served {
		t.longest.Store(max(int64(wait), was-was/256, 1))
	}
}

// watchSilence reports an attempt at u that stays unanswered. The caller must call stop after the attempt.
func (s *scheduledSender) watchSilence(u *Server) (stop func(hasResponse bool)) {
	if !s.options.IsModelCall || s.options.HasSeparateLimit || len(s.pool.all) == 1 {
		return func(bool) {}
	}
	patience, cancel := s.options.Client, func() {}
	if s.options.IsStream {
		patience, cancel = context.WithTimeout(patience, minOverdue)
	} else if longest := time.Duration(u.responses.longest.Load()); longest > 0 {
		patience, cancel = context.WithTimeout(patience, max(minOverdue, overdueFactor*longest))
	}
	began, responses, observe, reported := time.Now(), u.responses.count.Load(), s.options.Turn.Observer(), make(chan struct{})
	unwatch := context.AfterFunc(patience, func() {
		defer close(reported)
		if time.Since(began) >= minSilence && u.responses.count.Load() == responses {
			observe(schedule.Feedback{Failed: true, Cause: "unanswered calls"})
		}
	})
	return func(hasResponse bool) {
		defer cancel()
		if hasResponse {
			u.responses.record(time.Since(began), s.class)
		}
		if !unwatch() {
			<-reported // before the turn ends
		}
	}
}

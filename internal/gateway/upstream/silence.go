package upstream

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/feedback"
)

// A reasoning model can take minutes to respond, so silence alone is no evidence. It is if the model
// has had no output for anybody meanwhile, and the call is given up or overdue: a stream lacks even its
// headers, or a call takes far longer than any recent one.
const (
	minSilence    = 3 * time.Second // clients also cancel calls for reasons of their own
	minOverdue    = 20 * time.Second
	overdueFactor = 3 // times the longest recent wait

	silenceCause = "unanswered calls"
)

// A silenceWatch follows one attempt until its first output. A nil watch reports nothing.
type silenceWatch struct {
	health  *modelHealth
	longest *longestWait
	began   time.Time
	client  context.Context //nolint:containedctx // see Options.Client
	overdue *time.Timer
	unwatch func() bool // the client

	once      sync.Once // makes the end of the watch wait for a report, which must precede the end of the turn
	onSilence func()
}

// watchSilence begins an attempt at u. It may call onSilence once, from any goroutine. The caller must
// end the watch with awaitOutput or cancel.
func (s *sender) watchSilence(u *Server, onSilence func()) *silenceWatch {
	if !s.tracksModels() || s.options.HasSeparateLimit {
		return nil
	}
	w := &silenceWatch{began: time.Now(), client: s.options.Client, onSilence: onSilence}
	w.health = u.models.use(s.options.Model, w.began)
	w.longest = &w.health.wholeWait
	patience := w.patience()
	if s.options.IsStream {
		w.longest, patience = &w.health.streamWait, minOverdue
	}
	w.overdue, w.unwatch = time.AfterFunc(patience, w.report), context.AfterFunc(w.client, w.report)
	return w
}

// patience returns how much longer the output may take.
func (w *silenceWatch) patience() time.Duration {
	if longest := w.longest.get(); longest > 0 {
		return max(minOverdue, overdueFactor*longest) - time.Since(w.began)
	}
	return bucket.Never
}

func (w *silenceWatch) report() {
	w.once.Do(func() {
		if time.Since(w.began) >= minSilence && !w.health.hasOutputSince(w.began) {
			w.onSilence()
		}
	})
}

// cancel ends the watch of an attempt that has failed in another way, unless the client has given up.
func (w *silenceWatch) cancel() {
	if w == nil {
		return
	}
	if w.client.Err() != nil {
		w.report()
	}
	w.stop()
}

func (w *silenceWatch) stop() {
	w.overdue.Stop()
	w.unwatch()
	w.once.Do(func() {})
}

// awaitOutput calls onOutput when the successful response res shows output, which may be immediately.
func (w *silenceWatch) awaitOutput(res *http.Response, onOutput func()) {
	if w == nil {
		onOutput()
		return
	}
	end := func(hasOutput bool) {
		if !hasOutput {
			w.report()
			w.stop()
			return
		}
		w.stop()
		now := time.Now()
		w.health.outputAt.Store(now.UnixNano())
		w.longest.record(now.Sub(w.began))
		onOutput()
	}
	if feedback.HasOutput(res) {
		end(true)
		return
	}
	w.overdue.Reset(w.patience())
	feedback.WatchOutput(res, end)
}

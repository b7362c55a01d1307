package cluster

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

const (
	// maxRedirects is how many redirects a request follows without a pause. A redirect is an answer that names another member as
	// the holder.
	maxRedirects = 2

	// A pause between two asks of a request lasts one to two quarters of the time that the request has waited, so that waiting
	// requests do not starve the nodes that they wait for. pauseMin and pauseMax bound such a quarter.
	pauseMin = 500 * time.Microsecond
	pauseMax = 384 * time.Millisecond

	// wokenAge is the time that a woken request counts as having waited. Many are woken at once, so their pauses are not the shortest.
	wokenAge = 20 * time.Millisecond

	// maxWakes is how often a request is woken. In a deployment the holders change all the time, and each change would end the
	// back-off of all requests that wait.
	maxWakes = 4

	// maxWaiting is the largest number of requests that wait for holders at one node. Further ones end at once.
	maxWaiting = 1 << 15
)

// A search is one request's wait for its holders. It may span many asks.
type search struct {
	movingUntil bucket.Instant // until when an answer is expected soon, from a slow holder or after a move
	until       bucket.Instant // when the request stops waiting
	isPatient   bool           // the request also waits for a holder that is silent

	since   bucket.Instant         // when the search began, or was last woken
	woken   <-chan struct{}        // from waiters.next, after the last pause
	wakes   int                    // how often the search was woken
	tickets map[ring.Member]uint64 // the last Answer.Ticket of each holder
}

// newSearch returns a search for work that this node can repeat later. It does not wait for a silent holder.
func (a *asker) newSearch(ctx context.Context) search {
	s := a.searchAt(ctx, a.self.now())
	s.endSoon()
	return s
}

// searchAt returns a search for a request whose caller waits. It lasts for Config.HolderWait, or for most of the time until ctx
// ends if that is shorter. The remaining time is kept for the answer.
func (a *asker) searchAt(ctx context.Context, now bucket.Instant) search {
	wait := a.self.config.HolderWait
	if end, ok := ctx.Deadline(); ok {
		left := time.Until(end)
		wait = min(wait, left-left/8)
	}
	return search{since: now, movingUntil: now + bucket.Instant(min(wait, a.slowWait())), until: now + bucket.Instant(wait), isPatient: true}
}

// endSoon makes s wait only for answers that are expected soon.
func (s *search) endSoon() { s.until, s.isPatient = s.movingUntil, false }

// expectUntil extends the time in which an answer is expected soon, but not beyond the end of s.
func (s *search) expectUntil(end bucket.Instant) {
	s.movingUntil = min(max(s.movingUntil, end), s.until)
}

// slowWait returns how long an ask waits for a member that is slow but sends something.
func (a *asker) slowWait() time.Duration { return max(a.self.config.PeerWait, timing.MoveWait) }

// setWaits sets the waits of q, which is sent at now as a part of s.
func (a *asker) setWaits(q *Ask, now bucket.Instant, s *search) {
	left := max(s.until.Sub(now), 1)
	q.Wait, q.Most = min(a.self.config.PeerWait, left), min(a.slowWait(), left)
	if s.isPatient {
		q.Patience = left
	}
}

// pause waits before the next ask of s, and reports whether s goes on. It returns early if a holder may have come back, or if
// it gets a value from the channel done, which may be nil.
func (a *asker) pause(ctx context.Context, s *search, done <-chan struct{}) (goesOn, isDone bool) {
	now := a.self.now()
	if now >= s.until || ctx.Err() != nil {
		return false, false
	}
	defer a.peers.Waiters().Count.Add(-1)
	if a.peers.Waiters().Count.Add(1) > maxWaiting {
		a.warnOfWaiters(now)
		return false, false
	}
	if s.wakes == maxWakes {
		s.woken = nil
	} else if s.woken == nil {
		s.woken = a.peers.Waiters().Next()
	}
	least := min(max(now.Sub(s.since)/4, pauseMin), pauseMax)
	end := s.until
	if now < s.movingUntil {
		end = s.movingUntil
	}
	timer := time.NewTimer(min(least+rand.N(least), end.Sub(now)))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-done:
		s.since, isDone = a.self.now(), true
	case <-s.woken:
		s.wakes++
		s.since, s.woken = max(s.since, a.self.now()-bucket.Instant(wokenAge)), a.peers.Waiters().Next()
	case <-ctx.Done():
		return false, false
	}
	return true, isDone
}

// awaitHolder is pause for a request without an OnLost rule. It does not wait long at a node that has no majority.
func (a *asker) awaitHolder(ctx context.Context, s *search) bool {
	if a.driver.Outage().IsCertain() {
		s.endSoon()
	}
	goesOn, _ := a.pause(ctx, s, nil)
	return goesOn && a.self.now() < s.until
}

// pauseBriefly waits for a moment. It returns false if the pause would pass the given deadline.
func (a *asker) pauseBriefly(ctx context.Context, end bucket.Instant) bool {
	pause := pauseMin + rand.N(pauseMin)
	if a.self.now()+bucket.Instant(pause) >= end {
		return false
	}
	return wait.Sleep(ctx, pause) == nil
}

// warnOfWaiters logs that maxWaiting was reached, once in problemsTick.
func (a *asker) warnOfWaiters(now bucket.Instant) {
	if next := a.peers.Waiters().NextWarning.Load(); int64(now) >= next && a.peers.Waiters().NextWarning.CompareAndSwap(next, int64(now)+int64(problemsTick)) {
		a.self.log.Warn("too many checks are waiting for holders; rejecting new ones as undecided", "max_waiting", maxWaiting)
	}
}

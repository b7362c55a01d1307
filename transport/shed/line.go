package shed

import (
	"context"
	"sync"
	"time"
)

// A holdQueue has the requests that are held back, in the order of their arrival. Its zero value is empty. It is safe
// for concurrent use.
type holdQueue struct {
	mu      sync.Mutex
	waiting []*heldRequest // guarded by mu
	left    int            // number of waiting requests whose context has ended; guarded by mu
}

// A heldRequest is a request in a holdQueue.
type heldRequest struct {
	since time.Time
	in    chan bool // receives whether the request is admitted
	gone  bool      // its context has ended; guarded by the queue's mu
}

// wait blocks until a request is admitted or refused, or ctx ends. It reports whether the request was admitted.
func (l *holdQueue) wait(ctx context.Context) (in bool) {
	p := &heldRequest{since: time.Now(), in: make(chan bool, 1)}
	l.mu.Lock()
	l.waiting = append(l.waiting, p)
	l.mu.Unlock()
	select {
	case in = <-p.in:
		return in
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p.gone = true
	l.left++
	return false
}

// release refuses the requests that arrived at or before the time oldest, and admits the next n.
func (l *holdQueue) release(n int, oldest time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	done := 0
	for _, p := range l.waiting {
		if n == 0 && p.since.After(oldest) {
			break
		}
		done++
		switch {
		case p.gone:
			l.left--
		case p.since.After(oldest):
			n--
			p.in <- true
		default:
			p.in <- false
		}
	}
	clear(l.waiting[:done])
	if l.waiting = l.waiting[done:]; len(l.waiting) == 0 {
		l.waiting = nil
	}
}

// len returns the number of waiting requests.
func (l *holdQueue) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(len(l.waiting)-l.left, 0)
}

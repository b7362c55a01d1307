package shed

import (
	"context"
	"sync"
	"time"
)

// A waitQueue is a FIFO of requests awaiting admission. It is safe for concurrent use, and its zero
// value is empty.
type waitQueue struct {
	mu       sync.Mutex
	waiting  []*waiter // guarded by mu
	canceled int       // guarded by mu
}

type waiter struct {
	since    time.Time
	admitted chan bool
	canceled bool // guarded by the queue's mu
}

// wait blocks until a decision or the end of ctx.
func (l *waitQueue) wait(ctx context.Context) (admitted bool) {
	p := &waiter{since: time.Now(), admitted: make(chan bool, 1)}
	l.mu.Lock()
	l.waiting = append(l.waiting, p)
	l.mu.Unlock()
	select {
	case admitted = <-p.admitted:
		return admitted
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p.canceled = true
	l.canceled++
	return false
}

// release rejects requests that arrived by oldest, and admits the next n.
func (l *waitQueue) release(n int, oldest time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	done := 0
	for _, p := range l.waiting {
		if n == 0 && p.since.After(oldest) {
			break
		}
		done++
		switch {
		case p.canceled:
			l.canceled--
		case p.since.After(oldest):
			n--
			p.admitted <- true
		default:
			p.admitted <- false
		}
	}
	clear(l.waiting[:done])
	if l.waiting = l.waiting[done:]; len(l.waiting) == 0 {
		l.waiting = nil
	}
}

func (l *waitQueue) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(len(l.waiting)-l.canceled, 0)
}

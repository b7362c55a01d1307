package redis

import (
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
)

// lanes is the number of commands that a connection forwards concurrently.
const lanes = 32

// decide decides qs, as one batch if all are single checks. Otherwise it runs them sequentially
// until one is forwarded, and then concurrently. It starts concurrently if the last pipeline
// forwarded several commands.
func (c *conn) decide(qs []call) {
	if len(qs) > 1 && areSingle(qs) {
		c.decideEach(qs)
		return
	}
	if len(qs) > 1 && c.expectsForwarding {
		c.decideConcurrently(qs)
		return
	}
	for i := range qs {
		c.decideOne(&qs[i].op)
		if rest := qs[i+1:]; len(rest) > 1 && c.wasForwarded(&qs[i].op) {
			c.decideConcurrently(rest)
			return
		}
	}
}

func areSingle(qs []call) bool {
	for i := range qs {
		if qs[i].op.decide != nil {
			return false
		}
	}
	return true
}

// decideEach batches single checks. They cost little more than one, so load shedding counts them as one.
func (c *conn) decideEach(qs []call) {
	err := c.passGate()
	c.checks = c.checks[:0]
	for i := range qs {
		a := &qs[i].op
		switch {
		case a.Err != nil:
		case err != nil:
			a.Err = err
		default:
			a.reachedLimiter = true
			a.hideExcess()
			c.checks = append(c.checks, &a.SingleCheck)
		}
	}
	if len(c.checks) == 0 {
		return
	}
	c.server.limiter.CheckEach(c.client, c.checks)
	for i := range qs {
		qs[i].op.denyExcess()
	}
}

func (c *conn) wasForwarded(a *bucketOp) bool {
	return a.Err == nil && a.Decision.Source == bucket.FromHolder && a.Decision.Node != c.server.self
}

// decideConcurrently shards qs into lanes by key, which preserves per-key order.
func (c *conn) decideConcurrently(qs []call) {
	var first, last [lanes]int // 1-based indexes into qs
	for i := range qs {
		lane := maphash.String(c.server.seed, qs[i].op.Request.Key) % lanes
		if last[lane] == 0 {
			first[lane] = i + 1
		} else {
			qs[last[lane]-1].next = i + 1
		}
		last[lane] = i + 1
	}
	var (
		deciding sync.WaitGroup
		own      = 0 // the lane for this goroutine
	)
	for _, at := range first {
		switch {
		case at == 0:
		case own == 0:
			own = at
		default:
			deciding.Add(1)
			c.server.workers.start(lane{c, qs, at, &deciding})
		}
	}
	c.decideLane(qs, own)
	deciding.Wait()
	forwarded := 0
	for i := range qs {
		if c.wasForwarded(&qs[i].op) {
			forwarded++
		}
	}
	c.expectsForwarding = forwarded > 1
}

// decideLane runs a lane sequentially, from the 1-based index at.
func (c *conn) decideLane(qs []call, at int) {
	for at != 0 {
		q := &qs[at-1]
		c.decideOne(&q.op)
		at = q.next
	}
}

// A lane is a part of a pipeline, for decideLane.
type lane struct {
	conn *conn
	qs   []call
	at   int
	done *sync.WaitGroup
}

// workers is a goroutine pool for lanes, which avoids growing a new stack per command.
type workers struct {
	lanes   chan lane
	waiting atomic.Int64
	running sync.WaitGroup
}

// maxIdleWorkers bounds the pool. Each stack is about 8 KB.
const maxIdleWorkers = 256

func (w *workers) start(l lane) {
	select {
	case w.lanes <- l:
	default:
		w.running.Go(func() { w.work(l) })
	}
}

func (w *workers) work(l lane) {
	for isOpen := true; isOpen; {
		l.conn.decideLane(l.qs, l.at)
		l.done.Done()
		if w.waiting.Add(1) > maxIdleWorkers {
			w.waiting.Add(-1)
			return
		}
		l, isOpen = <-w.lanes
		w.waiting.Add(-1)
	}
}

// stop ends all workers. start must not be called afterward.
func (w *workers) stop() {
	close(w.lanes)
	w.running.Wait()
}

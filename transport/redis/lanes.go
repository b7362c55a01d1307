package redis

import (
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
)

// lanes is the number of commands of one connection that can be sent to other nodes at once.
const lanes = 32

// decide decides on all of qs. If each of them is a single check, the limiter gets them together.
//
// Otherwise the limiter is called once for each command. Once a command had to go to another node, the rest are sent at
// the same time, except for those with equal keys. If several commands of the last pipeline went to other nodes, those
// of this pipeline will probably do so too. Then all are sent at the same time.
func (c *conn) decide(qs []call) {
	if len(qs) > 1 && c.server.together != nil && areSingle(qs) {
		c.decideEach(qs)
		return
	}
	if len(qs) > 1 && c.isAway {
		c.decideTogether(qs)
		return
	}
	for i := range qs {
		c.decideOne(&qs[i].ask)
		if rest := qs[i+1:]; len(rest) > 1 && c.wentAway(&qs[i].ask) {
			c.decideTogether(rest)
			return
		}
	}
}

// areSingle reports whether each of qs is a single check.
func areSingle(qs []call) bool {
	for i := range qs {
		if qs[i].ask.decide != nil {
			return false
		}
	}
	return true
}

// decideEach passes qs, which are single checks, to the limiter. Together they cost the node little more than a single
// command, so they pass the gate as one.
func (c *conn) decideEach(qs []call) {
	err := c.passGate()
	c.checks = c.checks[:0]
	for i := range qs {
		a := &qs[i].ask
		switch {
		case a.Err != nil:
		case err != nil:
			a.Err = err
		default:
			a.isAsked = true
			a.hideExcess()
			c.checks = append(c.checks, &a.SingleCheck)
		}
	}
	if len(c.checks) == 0 {
		return
	}
	c.server.together.CheckEach(c.client, c.checks)
	for i := range qs {
		qs[i].ask.denyExcess()
	}
}

// wentAway reports whether another node has decided on a.
func (c *conn) wentAway(a *ask) bool {
	return a.Err == nil && a.Decision.Source == bucket.FromHolder && a.Decision.Node != c.server.self
}

// decideTogether asks about all of qs at the same time. Commands with equal keys are in the same lane, and keep their
// order.
func (c *conn) decideTogether(qs []call) {
	var first, last [lanes]int // calls of each lane, counted from 1
	for i := range qs {
		lane := maphash.String(c.server.seed, qs[i].ask.Request.Key) % lanes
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
	away := 0
	for i := range qs {
		if c.wentAway(&qs[i].ask) {
			away++
		}
	}
	c.isAway = away > 1
}

// decideLane asks about the calls of a lane, one after the other. The argument at is the number of the first call,
// counted from 1.
func (c *conn) decideLane(qs []call, at int) {
	for at != 0 {
		q := &qs[at-1]
		c.decideOne(&q.ask)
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

// workers are goroutines that decide on lanes. Some stay when there is nothing to do, because a new goroutine would
// have to grow its stack for each command.
type workers struct {
	lanes   chan lane
	waiting atomic.Int64
	running sync.WaitGroup
}

// maxWaiting is the maximum number of workers that wait for a lane. Each has a stack of some 8 KB.
const maxWaiting = 256

// start lets a worker decide on l.
func (w *workers) start(l lane) {
	select {
	case w.lanes <- l:
	default:
		w.running.Go(func() { w.work(l) })
	}
}

// work decides on l, and on further lanes if there is room for another waiting worker.
func (w *workers) work(l lane) {
	for isOpen := true; isOpen; {
		l.conn.decideLane(l.qs, l.at)
		l.done.Done()
		if w.waiting.Add(1) > maxWaiting {
			w.waiting.Add(-1)
			return
		}
		l, isOpen = <-w.lanes
		w.waiting.Add(-1)
	}
}

// stop ends all workers. No lane may be started any more.
func (w *workers) stop() {
	close(w.lanes)
	w.running.Wait()
}

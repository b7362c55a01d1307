package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/ring"
)

// This file simulates sync changes, whose requests wait for replication.

// A simQueue models package commit for one replica keeper, but retries only after a handoff.
type simQueue struct {
	waiters []*simWaiter
	isBusy  bool
}

type simWaiter struct {
	SyncChange
	confirm func()
}

// replicateSync calls confirm once n and any heir have recorded the change.
func (s *sim) replicateSync(n *simNode, p ring.Partition, key, id string, confirm func()) {
	s.enqueueSync(n, &simWaiter{SyncChange{Partition: p, Key: key, ID: id}, confirm})
}

func (s *sim) enqueueSync(n *simNode, w *simWaiter) {
	keeper, ok := w.Keeper(n.core)
	if !ok {
		return
	}
	if n.commits == nil {
		n.commits = make(map[ring.Member]*simQueue)
	}
	if n.commits[keeper] == nil {
		n.commits[keeper] = new(simQueue)
	}
	q := n.commits[keeper]
	q.waiters = append(q.waiters, w)
	if !q.isBusy {
		s.sendBatch(n, keeper, q)
	}
}

func (s *sim) sendBatch(n *simNode, keeper ring.Member, q *simQueue) {
	var changes []*SyncChange
	waiters := slices.DeleteFunc(q.waiters, func(w *simWaiter) bool {
		if now, ok := w.Keeper(n.core); ok && now == keeper {
			changes = append(changes, &w.SyncChange)
			return false
		}
		s.enqueueSync(n, w)
		return true
	})
	if q.waiters, q.isBusy = nil, len(changes) > 0; !q.isBusy {
		return
	}
	b := NewBatch(n.core, s.clock(n), changes)
	isRecorded := n.disk.commit()
	for _, c := range changes {
		if n.holds[c.Partition] && n.core.rings.heirOf(int(c.Partition)) == nil {
			s.parts[c.Partition].confirmedAlone = s.stamps
		}
	}
	finish := func(r *Reply) {
		for i, w := range waiters {
			if !b.Has[i] {
				q.waiters = append(q.waiters, w)
			} else if isRecorded && (b.Out.Msg == nil || r.Confirms(w.Partition)) {
				w.confirm()
			} else if b.Out.notices != nil && n.core.parts[w.Partition].state == absent {
				s.after(10*time.Millisecond, func() { s.runAt(n, func() { s.enqueueSync(n, w) }) })
			}
		}
		s.sendBatch(n, keeper, q)
	}
	if b.Out.Msg == nil {
		finish(nil)
		return
	}
	s.deliverThen(n, b.Out, finish)
}

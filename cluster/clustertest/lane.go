package clustertest

import (
	"sync"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

// A wireLane is the receiving end of one protocol.Lane. Like a stream it has one reader: asks that arrive while the handler blocks
// wait, and then reach it as one batch.
type wireLane struct {
	mu      sync.Mutex
	waiting []arrival // guarded by mu
	isBusy  bool      // guarded by mu; a goroutine runs read
}

// An arrival is an ask that waits in a wireLane.
type arrival struct {
	ask      *cluster.Ask
	at       time.Time
	answered chan struct{}
}

// answer returns when h has answered a.
func (l *wireLane) answer(h cluster.Handler, from ring.Member, a *cluster.Ask) {
	answered := make(chan struct{})
	l.mu.Lock()
	l.waiting = append(l.waiting, arrival{a, time.Now(), answered})
	if !l.isBusy {
		l.isBusy = true
		go l.read(h, from)
	}
	l.mu.Unlock()
	<-answered
}

// read answers batches until no ask waits.
func (l *wireLane) read(h cluster.Handler, from ring.Member) {
	for batch := l.nextBatch(); len(batch) > 0; batch = l.nextBatch() {
		asks := make([]cluster.Ask, len(batch))
		for i, a := range batch {
			asks[i] = *a.ask
			asks[i].Wait = max(a.ask.Wait-time.Since(a.at), 1)
		}
		h.Answer(from, asks)
		for i, a := range batch {
			*a.ask, asks[i] = asks[i], cluster.Ask{}
			close(a.answered)
		}
	}
}

func (l *wireLane) nextBatch() (batch []arrival) {
	l.mu.Lock()
	defer l.mu.Unlock()
	batch, l.waiting = l.waiting, nil
	l.isBusy = len(batch) > 0
	return batch
}

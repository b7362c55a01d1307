package clustertest

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A wireLane receives one protocol.Lane, a stream with one reader. Requests (Asks) that arrive
// while the handler blocks form the next batch.
type wireLane struct {
	mu      sync.Mutex
	waiting []arrival // guarded by mu
	isBusy  bool      // guarded by mu; a goroutine runs read
}

type arrival struct {
	request *protocol.Ask
	at      time.Time
	done    chan struct{}
}

// handle blocks until h has responded.
func (l *wireLane) handle(h protocol.Handler, from ring.Member, a *protocol.Ask) {
	done := make(chan struct{})
	l.mu.Lock()
	l.waiting = append(l.waiting, arrival{a, time.Now(), done})
	if !l.isBusy {
		l.isBusy = true
		go l.read(h, from)
	}
	l.mu.Unlock()
	<-done
}

func (l *wireLane) read(h protocol.Handler, from ring.Member) {
	for batch := l.nextBatch(); len(batch) > 0; batch = l.nextBatch() {
		asks := make([]protocol.Ask, len(batch))
		for i, a := range batch {
			asks[i] = *a.request
			asks[i].Wait = max(a.request.Wait-time.Since(a.at), 1)
		}
		var deferred []protocol.DeferredAsk
		var next func(context.Context) []protocol.DeferredAsk
		if d, ok := h.(protocol.DeferringHandler); ok {
			deferred, next = d.AnswerOrDefer(from, asks)
		} else {
			h.Answer(from, asks)
		}
		for i, a := range batch {
			if !slices.ContainsFunc(deferred, func(d protocol.DeferredAsk) bool { return d.Index == i }) {
				a.respond(&asks[i])
			}
			asks[i] = protocol.Ask{}
		}
		if len(deferred) > 0 {
			go respondLater(batch, next)
		}
	}
}

func (a arrival) respond(response *protocol.Ask) {
	*a.request = *response
	close(a.done)
}

func respondLater(batch []arrival, next func(context.Context) []protocol.DeferredAsk) {
	for done := next(context.Background()); len(done) > 0; done = next(context.Background()) {
		for _, d := range done {
			batch[d.Index].respond(d.Ask)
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

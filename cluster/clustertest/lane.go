package clustertest

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A wireLane receives one protocol.Lane, a stream with one reader. Requests that arrive
// while the handler blocks form the next batch.
type wireLane struct {
	mu      sync.Mutex
	waiting []arrival // guarded by mu
	isBusy  bool      // guarded by mu; a goroutine runs read
}

type arrival struct {
	request *protocol.Request
	at      time.Time
	done    chan struct{}
}

// handle blocks until h has responded.
func (l *wireLane) handle(h protocol.Handler, from ring.Member, req *protocol.Request) {
	done := make(chan struct{})
	l.mu.Lock()
	l.waiting = append(l.waiting, arrival{req, time.Now(), done})
	if !l.isBusy {
		l.isBusy = true
		go l.read(h, from)
	}
	l.mu.Unlock()
	<-done
}

func (l *wireLane) read(h protocol.Handler, from ring.Member) {
	for batch := l.nextBatch(); len(batch) > 0; batch = l.nextBatch() {
		reqs := make([]protocol.Request, len(batch))
		for i, a := range batch {
			reqs[i] = *a.request
			reqs[i].Wait = max(a.request.Wait-time.Since(a.at), 1)
		}
		var deferred []protocol.DeferredRequest
		var next func(context.Context) []protocol.DeferredRequest
		if d, ok := h.(protocol.DeferringHandler); ok {
			deferred, next = d.HandleOrDefer(from, reqs)
		} else {
			h.Handle(from, reqs)
		}
		for i, a := range batch {
			if !slices.ContainsFunc(deferred, func(d protocol.DeferredRequest) bool { return d.Index == i }) {
				a.respond(&reqs[i])
			}
			reqs[i] = protocol.Request{}
		}
		if len(deferred) > 0 {
			go respondLater(batch, next)
		}
	}
}

func (a arrival) respond(response *protocol.Request) {
	*a.request = *response
	close(a.done)
}

func respondLater(batch []arrival, next func(context.Context) []protocol.DeferredRequest) {
	for done := next(context.Background()); len(done) > 0; done = next(context.Background()) {
		for _, d := range done {
			batch[d.Index].respond(d.Request)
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

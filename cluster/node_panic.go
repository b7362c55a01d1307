package cluster

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

// A panic may corrupt state, so the node fails like a crashed process: it stops deciding, sending
// and saving, and closes its ports.
//
// Every goroutine therefore defers Guard.Catch or crash.Catch. So does each Node method that uses
// the core or a store, because callers such as net/http recover and continue.

// ErrPanicked is the error of Run after a panic in the node. The errors of later calls wrap both it
// and ErrNotReady.
var ErrPanicked = protocol.ErrPanicked

// recoverRequests is Guard.Catch for peer requests. After a panic it redirects their senders.
func (n *Node) recoverRequests(reqs []protocol.Request) {
	if value := recover(); value != nil {
		n.guard.OnRecover(value, nil)
	}
	if n.guard.Err() != nil {
		for i := range reqs {
			reqs[i].Response = protocol.Response{Status: protocol.NotHolder}
		}
	}
}

// recoverChecks is Guard.Catch for CheckEach. A panic fails all checks.
func (n *Node) recoverChecks(b *checkBatch, checks []*SingleCheck) {
	if value := recover(); value != nil {
		n.guard.OnRecover(value, nil)
		b.running.Wait()
	}
	if first := n.guard.Err(); first != nil {
		for _, c := range checks {
			if c != nil {
				c.Decision, c.Err = bucket.Decision{}, first
			}
		}
	}
}

// recoverDeferred is recoverRequests for the deferred responses in done, and those that are still open.
func (g *responseGroup) recoverDeferred(done *[]protocol.DeferredRequest) {
	if value := recover(); value != nil {
		g.holder.guard.OnRecover(value, nil)
	}
	if g.holder.guard.Err() == nil {
		return
	}
	for _, r := range g.open {
		*done = append(*done, r.DeferredRequest)
	}
	g.open = nil
	for _, r := range *done {
		r.Request.Response = protocol.Response{Status: protocol.NotHolder}
	}
}

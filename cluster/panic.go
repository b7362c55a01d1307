package cluster

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

// After a panic the state of a node may be wrong, so the node ends like a process that crashes. It
// decides nothing more, sends and saves nothing, and closes its ports. The others continue with
// their replicas.
//
// For that, each goroutine of a node defers Guard.Catch or crash.Catch. So does each method of Node
// that uses the core or a store, because its caller may recover a panic and go on, as net/http
// does.

// ErrPanicked is the error of Run after a panic in the node. The errors of later calls wrap both it
// and ErrNotReady.
var ErrPanicked = protocol.ErrPanicked

// catchAnswers is Guard.Catch for Node.Answer. After a panic, senders are told to find the next
// holder.
func (n *Node) catchAnswers(asks []Ask) {
	if value := recover(); value != nil {
		n.guard.OnRecover(value, nil)
	}
	if n.guard.Err() != nil {
		for i := range asks {
			asks[i].Answer = Answer{Status: NotHolder}
		}
	}
}

// catchChecks is Guard.Catch for Node.CheckEach. After a panic all checks get its error.
func (n *Node) catchChecks(b *checkBatch, checks []*SingleCheck) {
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

package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/ring"
)

// Scheduler returns the service that orders waiting calls across the cluster. It keeps serving
// during HandOver and Leave.
func (n *Node) Scheduler() *schedule.Service { return n.scheduler }

// scheduleWait is how long a holder may be silent before a node orders its waiters itself.
const scheduleWait = 500 * time.Millisecond

var (
	errSchedulerQuorum = errors.New("this node has no quorum")
	errSchedulerHolder = errors.New("the scheduler's key has no holder")
)

// A schedulerNetwork implements schedule.Network.
type schedulerNetwork struct {
	guard  *crash.Guard
	peers  *peers.Directory
	driver *driver.Driver
}

func (s schedulerNetwork) Holder(key string) (string, error) {
	v := s.peers.View()
	if v == nil {
		return "", ErrNotReady
	}
	p := v.Table.Partition(ring.Hash(key))
	switch m := cmp.Or(s.driver.HolderOf(p), v.Member(v.Table.Target(p))); { // the target covers a handoff, which is not an error
	case s.driver.Outage().IsCertain():
		return "", errSchedulerQuorum
	case m == nil:
		return "", errSchedulerHolder
	case m.Conn == nil:
		return "", nil
	default:
		return string(m.ID), nil
	}
}

// Send implements schedule.Network with one OpSchedule request.
func (s schedulerNetwork) Send(node string, body []byte) ([]byte, error) {
	v := s.peers.View()
	if v == nil {
		return nil, ErrNotReady
	}
	m := v.Member(ring.Member(node))
	if m == nil || m.Conn == nil {
		return nil, protocol.ErrPeerLost
	}
	req := s.peers.NewRequest(protocol.OpSchedule)
	defer s.peers.ReleaseRequest(req)
	req.Body, req.Wait, req.MaxWait = body, scheduleWait, 2*scheduleWait
	m.Conn.Send(req)
	<-req.Finished()
	switch {
	case req.Err != nil:
		return nil, req.Err
	case req.Response.Status != protocol.Decided:
		return nil, fmt.Errorf("%s cannot run schedulers; upgrade it: %s", node, req.Response.Reason)
	}
	return req.Response.Body, nil
}

// Go also runs f after the node has stopped, so that remaining waiters get the error of their check.
func (s schedulerNetwork) Go(f func()) {
	if !s.guard.Go(f) {
		go func() {
			defer s.guard.Catch(nil)
			f()
		}()
	}
}

func serveSchedule(s *schedule.Service, from ring.Member, body []byte) protocol.Response {
	reply, err := s.Receive(string(from), body)
	if err != nil {
		return protocol.Response{Status: protocol.Invalid, Reason: err.Error(), Code: protocol.CodeOther}
	}
	return protocol.Response{Status: protocol.Decided, Body: reply}
}

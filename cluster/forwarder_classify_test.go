package cluster

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
)

// Classify reduces the response or error of a peer request to one outcome.

// An error outweighs the status. A member is gone only if it refuses connections, or closes them when it leaves.
func TestClassifyReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, _ := scriptedNode(t, nil)
		staying, draining, departed := n.peers.View().Member("b"), n.peers.View().Member("c"), new(peers.Member)
		draining.Draining = true
		for i, tt := range []struct {
			from     *peers.Member
			status   protocol.ResponseStatus
			err      error
			expected peers.Reply
		}{
			{draining, protocol.Decided, nil, peers.Decided},
			{staying, protocol.NotHolder, nil, peers.NotHolder},
			{staying, protocol.Invalid, nil, peers.Rejected},
			{staying, protocol.Decided, protocol.ErrInvalidRequest, peers.Malformed},
			{staying, protocol.NotHolder, protocol.ErrPeerLost, peers.NoResponse},
			{draining, protocol.Decided, protocol.ErrPeerSilent, peers.NoResponse},
			{draining, protocol.Decided, protocol.ErrPeerLost, peers.Gone},
			{departed, protocol.Decided, protocol.ErrPeerLost, peers.Gone},
			{staying, protocol.Decided, errors.Join(protocol.ErrPeerLost, syscall.ECONNREFUSED), peers.Gone},
		} {
			if got := n.peers.Classify(tt.from, &protocol.Request{Response: protocol.Response{Status: tt.status}, Err: tt.err}); got != tt.expected {
				t.Errorf("case %d: reply %d, expected %d", i, got, tt.expected)
			}
		}
	})
}

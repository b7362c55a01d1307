package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

func TestHelloRejectsUnsupportedVersions(t *testing.T) {
	n := bareNode()
	n.self.config, n.self.name = Config{Name: "a", Label: "noria"}, "a"
	hello := func(oldest, newest uint32) error {
		return n.Hello(protocol.Hello{Protocol: oldest, Newest: newest, Label: "noria", Ring: n.self.hello().Ring, ID: "b"})
	}
	for _, c := range [][2]uint32{{9, 0}, {8, 9}, {8, 11}, {9, 10}, {10, 11}} {
		if err := hello(c[0], c[1]); err != nil {
			t.Errorf("Hello of %v: %v, want it to be let in", c, err)
		}
	}
	err := hello(4, 8)
	if !errors.Is(err, ErrMismatch) ||
		!strings.Contains(err.Error(), "b uses protocol 4 to 8, a uses 9 to 10; upgrade all nodes to release d8c31b6a first") {
		t.Errorf("Hello of one that is too old: %v", err)
	}
	err = hello(11, 12)
	if !errors.Is(err, ErrMismatch) || !strings.Contains(err.Error(), "b uses protocol 11 to 12, a uses 9 to 10") {
		t.Errorf("Hello of one that is too new: %v", err)
	}
}

func TestUnknownOperationIsRejected(t *testing.T) {
	n, end := stateNode(t, t.TempDir(), testWallTime)
	defer end()
	tokens(t, n, "quota", "quota 100", 60)
	msg := (&core.Message{Kind: core.Merge + 1, Boot: 7}).Append(nil)
	check := protocol.Check{Request: bucket.Request{Key: "quota", Limit: bucket.Limit{Burst: 100}, Cost: 1}}
	reqs := []protocol.Request{
		{Op: protocol.OpCoreMessage, Body: msg},
		{Op: protocol.OpCoreMessage, Body: append((&core.Message{Kind: core.Heartbeat}).Append(nil), 1, 2, 3)},
		{Op: 99, Checks: []protocol.Check{check}},
	}
	n.Handle("b", reqs)
	for i, want := range []string{"field 1 is 7", "3 bytes too many", ""} {
		resp := &reqs[i].Response
		if i < 2 && resp.Status != protocol.Invalid || resp.Status == protocol.Decided || !strings.Contains(resp.Reason, want) {
			t.Errorf("request %d gets %d, %q; want a rejection with %q", i, resp.Status, resp.Reason, want)
		}
	}
	if got := tokens(t, n, "quota", "quota 100", 0); got != 40 {
		t.Errorf("%d tokens are left, want 40", got)
	}
}

// Keys are refunded separately, so one frozen for a handoff is refunded once that is canceled.
func TestRefundAfterCanceledHandoff(t *testing.T) {
	n, end := stateNode(t, t.TempDir(), testWallTime)
	defer end()
	var checks []protocol.Check
	for _, key := range []string{"stays", "frozen"} {
		p := ring.Partition(ring.Hash(key) % 16384)
		checks = append(checks, protocol.Check{Partition: p, Request: bucket.Request{Key: key, Limit: bucket.Limit{Burst: 100}, Cost: 1}})
	}
	serve := func(op protocol.Op, checks []protocol.Check) {
		if err := n.holder.doOperation(n.self.now(), "b", &protocol.Request{Op: op, Hold: 7, Checks: checks}); err != nil {
			t.Fatalf("operation %d: %v", op, err)
		}
	}
	serve(protocol.OpTake, checks)
	n.store.Freeze(int(checks[1].Partition))
	serve(protocol.OpRefund, checks[:1])
	n.store.Hold(int(checks[1].Partition))
	serve(protocol.OpRefund, checks[1:])
	for _, c := range checks {
		if got := tokens(t, n, c.Request.Key, "quota 100", 0); got != 100 {
			t.Errorf("%s has %d tokens, want 100", c.Request.Key, got)
		}
	}
}

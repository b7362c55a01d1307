package peer

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Package cost's message sizes match the encoding.
func TestCostBytes(t *testing.T) {
	testtier.SkipUnderRace(t)
	key := "user:00000042"
	limit := bucket.Limit{Tokens: 100, Per: time.Second, Burst: 200}
	req := protocol.NewRequest()
	req.Epoch, req.Wait = 1<<63+12345, 50*time.Millisecond
	req.Checks = []protocol.Check{{Partition: 9000, Request: bucket.Request{Key: key, Limit: limit, Cost: 1}}}
	request := len(appendRequest(nil, req, req.Wait))
	req.Response = protocol.Response{Status: protocol.Decided, Holder: "node-001", Term: 3, Epoch: req.Epoch}
	req.Checks[0].Decision = bucket.Decision{Allowed: true, Remaining: 150, ResetAfter: 500 * time.Millisecond, Node: "node-001"}
	response := len(appendResponse(nil, req, "node-001"))
	assertNear(t, "a check", request-len(key), cost.RequestBytes)
	assertNear(t, "its response", response, cost.DecisionBytes)

	heartbeat, reply := clustertest.Heartbeat()
	req = protocol.NewRequest()
	req.Op, req.Body, req.Wait = protocol.OpCoreMessage, heartbeat, 500*time.Millisecond
	req.Response = protocol.Response{Status: protocol.Decided, Holder: "node-001", Body: reply}
	request, response = len(appendRequest(nil, req, req.Wait))+cost.FrameBytes, len(appendResponse(nil, req, "node-001"))+cost.FrameBytes
	assertNear(t, "a heartbeat", request, cost.CoreMessageBytes)
	assertNear(t, "its response", response, cost.EmptyResponseBytes)
	assertNear(t, "what the transport adds", request-len(heartbeat)+response-len(reply), cost.WrapBytes)
}

func assertNear(t *testing.T, what string, got int, want float64) {
	t.Helper()
	t.Logf("%s has %v bytes, the model says %v", what, got, want)
	if err := cost.Near("bytes of "+what, float64(got), want); err != nil {
		t.Error(err)
	}
}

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
	a := protocol.NewAsk()
	a.Epoch, a.Wait = 1<<63+12345, 50*time.Millisecond
	a.Checks = []protocol.Check{{Partition: 9000, Request: bucket.Request{Key: key, Limit: limit, Cost: 1}}}
	request := len(appendRequest(nil, a, a.Wait))
	a.Answer = protocol.Answer{Status: protocol.Decided, Holder: "node-001", Term: 3, Epoch: a.Epoch}
	a.Checks[0].Decision = bucket.Decision{Allowed: true, Remaining: 150, ResetAfter: 500 * time.Millisecond, Node: "node-001"}
	response := len(appendResponse(nil, a, "node-001"))
	assertNear(t, "a check", request-len(key), cost.AskBytes)
	assertNear(t, "its response", response, cost.DecisionBytes)

	heartbeat, reply := clustertest.Heartbeat()
	a = protocol.NewAsk()
	a.Op, a.Body, a.Wait = protocol.OpTell, heartbeat, 500*time.Millisecond
	a.Answer = protocol.Answer{Status: protocol.Decided, Holder: "node-001", Body: reply}
	request, response = len(appendRequest(nil, a, a.Wait))+cost.FrameBytes, len(appendResponse(nil, a, "node-001"))+cost.FrameBytes
	assertNear(t, "a heartbeat", request, cost.TellBytes)
	assertNear(t, "its response", response, cost.AnsweredBytes)
	assertNear(t, "what the transport adds", request-len(heartbeat)+response-len(reply), cost.WrapBytes)
}

func assertNear(t *testing.T, what string, got int, want float64) {
	t.Helper()
	t.Logf("%s has %v bytes, the model says %v", what, got, want)
	if err := cost.Near("bytes of "+what, float64(got), want); err != nil {
		t.Error(err)
	}
}

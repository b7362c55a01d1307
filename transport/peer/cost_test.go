package peer

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// An Ask is a peer request, and a Tell is one that carries a core message: a heartbeat (Beat), a
// request for partitions (Claim), or replication. A Parcel is a chunk of a partition's state, a
// Place its location, Round a sequence number, and Debt a bucket's spend.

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

	boot, epoch := uint64(1_700_000_000_000_000_000), uint64(1<<63+12345)
	heartbeat := controlSize(&core.Message{Kind: core.Beat, Boot: boot, Epoch: epoch})
	assertNear(t, "a heartbeat", heartbeat, cost.TellBytes)
	assertNear(t, "its response", replySize(&core.Reply{Known: true, Boot: boot, Epoch: epoch, Founded: true}), cost.AnsweredBytes)

	const many = 100
	state := func(i int) bucket.State {
		return bucket.State{Key: key, Debt: int64(i%100+1) * 1e9, Left: 0, Limit: limit}
	}
	one := func(states, changes int) int {
		p := core.Parcel{Partition: 9000, Term: 3, Chunks: 1, Round: 100_000}
		for i := range states {
			p.States = append(p.States, state(i))
		}
		for i := range changes {
			p.Changes = append(p.Changes, bucket.Change{Partition: 9000, Replaces: true, State: state(i)})
		}
		return controlSize(&core.Message{Kind: core.Replicate, Boot: boot, Epoch: epoch, Round: 100_000, Parts: []core.Parcel{p}})
	}
	assertNear(t, "a partition's chunk", one(0, 0)-heartbeat, cost.ParcelBytes)
	assertNear(t, "a bucket", float64(one(many, 0)-one(1, 0))/(many-1)-float64(len(key)), cost.StateBytes)
	assertNear(t, "a changed bucket", float64(one(0, many)-one(0, 1))/(many-1)-float64(len(key)), cost.ChangeBytes)
	assertNear(t, "a limit", one(1, 0)-one(0, 0)-(one(2, 0)-one(1, 0)), cost.LimitBytes)

	wanted, places := []ring.Partition(nil), []core.Place(nil)
	for i := range many {
		wanted = append(wanted, ring.Partition(i*60))
		places = append(places, core.Place{
			Partition: ring.Partition(i * 60), Status: core.Nothing, Term: 3, Holder: []ring.Member{"node-001", "node-002"}[i%2],
		})
	}
	claim := controlSize(&core.Message{Kind: core.Claim, Boot: boot, Epoch: epoch, Round: 100_000, Wanted: wanted})
	assertNear(t, "a claimed partition", float64(claim-heartbeat)/many, cost.ClaimedBytes)
	placed := replySize(&core.Reply{Known: true, Boot: boot, Epoch: epoch, Founded: true, Places: places})
	assertNear(t, "a partition's location", float64(placed-cost.AnsweredBytes)/many, cost.PlaceBytes)
	assertNear(t, "what the transport adds", heartbeat-len((&core.Message{Kind: core.Beat, Boot: boot, Epoch: epoch}).Append(nil))+
		replySize(&core.Reply{Boot: boot})-len((&core.Reply{Boot: boot}).Append(nil)), cost.WrapBytes)
}

// controlSize returns a core message's framed size.
func controlSize(m *core.Message) int {
	a := protocol.NewAsk()
	a.Op, a.Body, a.Wait = protocol.OpTell, m.Append(nil), 500*time.Millisecond
	return len(appendRequest(nil, a, a.Wait)) + cost.FrameBytes
}

// replySize returns a core reply's framed size.
func replySize(r *core.Reply) int {
	a := protocol.NewAsk()
	a.Op = protocol.OpTell
	a.Answer = protocol.Answer{Status: protocol.Decided, Holder: "node-001", Body: r.Append(nil)}
	return len(appendResponse(nil, a, "node-001")) + cost.FrameBytes
}

func assertNear[T int | float64](t *testing.T, what string, got T, want float64) {
	t.Helper()
	t.Logf("%s has %v bytes, the model says %v", what, got, want)
	if err := cost.Near("bytes of "+what, float64(got), want); err != nil {
		t.Error(err)
	}
}

package cost_test

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/ring"
)

// The model's sizes match the core's encoding. Package peer checks what its own adds.
func TestCoreMessageBytes(t *testing.T) {
	const key, boot, epoch = "user:00000042", 1_700_000_000_000_000_000, 1<<63 + 12345
	limit := bucket.Limit{Tokens: 100, Per: time.Second, Burst: 200}
	size := func(m interface{ Append([]byte) []byte }) int { return len(m.Append(nil)) }
	heartbeat := size(&core.Message{Kind: core.Heartbeat, Boot: boot, Epoch: epoch})
	const many = 100
	state := func(i int) store.State {
		return store.State{Key: key, Debt: int64(i%100+1) * 1e9, Left: 0, Limit: limit}
	}
	one := func(states, changes int) int {
		p := core.Parcel{Partition: 9000, Term: 3, Chunks: 1, Round: 100_000}
		for i := range states {
			p.States = append(p.States, state(i))
		}
		for i := range changes {
			p.Changes = append(p.Changes, store.Change{Partition: 9000, Replaces: true, State: state(i)})
		}
		return size(&core.Message{Kind: core.Replicate, Boot: boot, Epoch: epoch, Round: 100_000, Parts: []core.Parcel{p}})
	}
	assertNear(t, "a partition's chunk", one(0, 0)-heartbeat, cost.ParcelBytes)
	assertNear(t, "a bucket", float64(one(many, 0)-one(1, 0))/(many-1)-float64(len(key)), cost.StateBytes)
	assertNear(t, "a changed bucket", float64(one(0, many)-one(0, 1))/(many-1)-float64(len(key)), cost.ChangeBytes)
	assertNear(t, "a limit", one(1, 0)-one(0, 0)-(one(2, 0)-one(1, 0)), cost.LimitBytes)

	wanted, places := []ring.Partition(nil), []core.PartitionInfo(nil)
	for i := range many {
		wanted = append(wanted, ring.Partition(i*60))
		places = append(places, core.PartitionInfo{
			Partition: ring.Partition(i * 60), Status: core.NotHeld, Term: 3, Holder: []ring.Member{"node-001", "node-002"}[i%2],
		})
	}
	claim := size(&core.Message{Kind: core.Claim, Boot: boot, Epoch: epoch, Round: 100_000, Wanted: wanted})
	assertNear(t, "a claimed partition", float64(claim-heartbeat)/many, cost.ClaimedBytes)
	placed := size(&core.Reply{Known: true, Boot: boot, Epoch: epoch, Founded: true, Partitions: places})
	assertNear(t, "a partition's location", float64(placed-size(&core.Reply{Known: true, Boot: boot, Epoch: epoch, Founded: true}))/many, cost.PlaceBytes)
}

func assertNear[T int | float64](t *testing.T, what string, got T, want float64) {
	t.Helper()
	t.Logf("%s has %v bytes, the model says %v", what, got, want)
	if err := cost.Near("bytes of "+what, float64(got), want); err != nil {
		t.Error(err)
	}
}

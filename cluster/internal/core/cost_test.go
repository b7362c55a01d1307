package core

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// These tests compare counted messages with the formulas of package cost.

func TestCostModelPredictsSteadyLoad(t *testing.T) {
	testtier.Long(t)
	for _, f := range []cost.Fleet{
		{Holders: 3, Keys: 2000, Active: 2000, Checks: 3000},
		{Holders: 5, Keys: 500, Active: 500, Checks: 10_000},
		{Holders: 9, Keys: 5000, Active: 5000, Checks: 2000},
		{Holders: 3, Gateways: 6, Keys: 2000, Active: 2000, Checks: 3000},
		{Holders: 30, Keys: 3000, Active: 3000, Checks: 3000},
		{Holders: 30, Gateways: 70, Keys: 3000, Active: 3000, Checks: 9000},
	} {
		t.Run(fmt.Sprintf("%d and %d", f.Holders, f.Gateways), func(t *testing.T) {
			f.Partitions, f.KeyLen, f.NameLen = 1024, len("user:00000000"), len("node-000")
			tc := newCostCluster(t, f)
			tc.load = f.Checks / float64(f.Holders)
			tc.advance(time.Second)
			tc.resetCounts()
			const long = 4
			tc.advance(long * time.Second)
			each := float64(f.Holders * long)
			calls := f.GatewayHeartbeats() * float64(f.Gateways) / float64(f.Holders)
			if beats := tc.sent[Heartbeat]/each - calls; beats > f.Heartbeats() {
				t.Errorf("%.1f heartbeats per holder and second, want at most %.1f", beats, f.Heartbeats())
			}
			wantNear(t, "changed keys per holder and tick", tc.changes/each*cost.Tick.Seconds(), f.Changed())
			wantNear(t, "replicas per holder and second", tc.sent[Replicate]/each, f.Replicas())
			framed := tc.bytes[Replicate]/each + tc.sent[Replicate]/each*cost.WrapBytes
			wantNear(t, "bytes of replicas per holder and second", framed, f.ReplicaBytes())
			wantNear(t, "bytes of a heartbeat", tc.bytes[Heartbeat]/tc.sent[Heartbeat]+cost.WrapBytes, f.HeartbeatBytes()/(f.Heartbeats()+f.HeartbeatsReceived()))
			for _, k := range []Kind{Claim, Handoff, Fetch, Release} {
				if tc.sent[k] > 0 {
					t.Errorf("%v messages of kind %d while nothing changes", tc.sent[k], k)
				}
			}
		})
	}
}

func TestCostModelPredictsJoinAndLeave(t *testing.T) {
	testtier.Long(t)
	for _, holders := range []int{3, 5, 9, 30} {
		t.Run(fmt.Sprint(holders), func(t *testing.T) {
			f := cost.Fleet{Holders: holders, Partitions: 1024, Keys: 5000, KeyLen: len("user:00000000"), NameLen: len("node-000")}
			tc := newCostCluster(t, f)
			tc.load = 20_000 / float64(holders)
			tc.advance(2 * time.Second)
			tc.load = 0
			tc.advance(time.Second)
			tc.resetCounts()
			tc.addNode(false)
			tc.updateViews()
			tc.advance(5 * time.Second)
			tc.compare("join", f, f.Join(), 0, holders+1)
			f.Holders++
			tc.resetCounts()
			last := tc.nodes[len(tc.nodes)-1]
			last.draining = true
			tc.updateViews()
			tc.advance(5 * time.Second)
			if !last.core.Drained() || last.core.Kept() > 0 {
				t.Fatalf("%s has not left: %d held, %d kept", last.id, last.core.Held(), last.core.Kept())
			}
			tc.nodes = tc.nodes[:len(tc.nodes)-1]
			tc.updateViews()
			tc.advance(3 * time.Second)
			tc.compare("leave", f, f.Leave(), float64(holders), holders+1)
		})
	}
}

// The clusters are large enough for pacing to span many messages.
func TestCostModelPredictsJoinDuration(t *testing.T) {
	testtier.Long(t)
	for _, f := range []cost.Fleet{
		{Holders: 3, Keys: 100_000, MoveRate: 256 << 10}, {Holders: 9, Keys: 250_000, MoveRate: 256 << 10},
	} {
		t.Run(fmt.Sprintf("%d holders, %v keys", f.Holders, f.Keys), func(t *testing.T) {
			f.Partitions, f.KeyLen = cost.Ring, len("user:00000000")
			tc := newCostCluster(t, f)
			tc.load = 2 * f.Keys / float64(f.Holders)
			tc.advance(2 * time.Second)
			tc.load = 0
			tc.advance(30 * time.Second) // until all replicas are complete
			tc.resetCounts()
			began := tc.now
			n := tc.addNode(false)
			tc.updateViews()
			for n.core.Wants() > 0 && tc.now.Sub(began) < time.Minute {
				tc.advance(20 * time.Millisecond)
			}
			wantNear(t, "seconds until a node that joins has its part", tc.now.Sub(began).Seconds(), f.Join().Within)
			was := tc.filled
			for last := tc.now; tc.now.Sub(last) < 3*time.Second && tc.now.Sub(began) < 3*time.Minute; tc.advance(20 * time.Millisecond) {
				if tc.filled != was {
					was, last = tc.filled, tc.now
				}
			}
			wantNear(t, "seconds until all replicas are full", (tc.now.Sub(began) - 3*time.Second).Seconds(), f.Join().Whole)
		})
	}
}

// compare checks the counts against c, which assumes that gain existing nodes claim more
// partitions. With few partitions, more do.
func (tc *costCluster) compare(what string, f cost.Fleet, c cost.Change, gain float64, all int) {
	tc.t.Helper()
	others := (tc.gained - gain) * float64(all-1)
	wantNear(tc.t, what+": claims", tc.sent[Claim], c.Claims+others)
	wantNear(tc.t, what+": partitions moved", tc.moved, c.Moved)
	wantNear(tc.t, what+": replicas rebuilt", tc.filled, c.Filled)
	claims := tc.bytes[Claim] + tc.sent[Claim]*cost.WrapBytes
	wantNear(tc.t, what+": bytes of claims", claims, c.Wire+others*(cost.CoreMessageBytes+cost.EmptyResponseBytes))
	if f.Holders < 10 { // per-chunk overhead dominates in larger clusters
		bytes := tc.bytes[Handoff] + tc.bytes[Replicate]
		wantNear(tc.t, what+": bytes of buckets", bytes, c.Bytes+(c.Moved+c.Filled)*cost.ParcelBytes)
	}
}

func wantNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if err := cost.Near(what, got, want); err != nil {
		t.Error(err)
	}
}

//go:build !race

package peer

import (
	"runtime"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/cost"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Package cost's memory per stream matches the measurement.
func TestCostStreams(t *testing.T) {
	testtier.SkipUnderRace(t)
	const many = 100
	tr := mustNew(t, Config{Listen: "127.0.0.1:0"})
	addr, err := tr.Listen()
	if err != nil {
		t.Fatal(err)
	}
	go tr.Serve(t.Context(), helloOf("b"), allowAll{})
	t.Cleanup(func() { tr.Close() })
	a := mustNew(t, Config{Listen: "127.0.0.1:0"})
	if _, err := a.Listen(); err != nil {
		t.Fatal(err)
	}
	go a.Serve(t.Context(), helloOf("a"), allowAll{})
	t.Cleanup(func() { a.Close() })
	open := func(n int) {
		for range n {
			req := newRequest("k", 10*time.Second)
			a.Peer("b", addr).Send(req)
			<-req.Finished()
			if req.Err != nil {
				t.Fatal(req.Err)
			}
		}
	}
	open(10) // allocates everything that exists only once
	before := liveBytes()
	open(many)
	got := float64(liveBytes()-before) / many
	// Each holder adds cost.StreamsPerLink stream ends to a gateway. Resident memory is twice the live memory,
	// so that of one end equals the live memory of both.
	want := (cost.Fleet{Holders: 2}.GatewayMemory() - cost.Fleet{Holders: 1}.GatewayMemory()) / cost.StreamsPerLink
	t.Logf("a stream takes %.0f bytes at both ends, the model says %.0f", got, want)
	if err := cost.Near("memory of a stream", got, want); err != nil {
		t.Error(err)
	}
}

func liveBytes() uint64 {
	var m runtime.MemStats
	for range 3 {
		runtime.GC()
	}
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}

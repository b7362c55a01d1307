package evacuation

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A recordingPeer accepts all messages.
type recordingPeer struct {
	protocol.Peer
	bodies [][]byte
}

func (p *recordingPeer) Send(req *protocol.Request) {
	p.bodies = append(p.bodies, req.Body)
	req.Response.Body = (&core.Reply{Known: true}).Append(nil)
	req.Done(nil)
}

func TestResignationFollowsWatermarksOfAllPartitions(t *testing.T) {
	const partitions, large = 16384, 1 << 46
	newStore := func() *store.Store {
		s, err := store.New(store.Config{Partitions: partitions})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	log := slog.New(slog.DiscardHandler)
	d, err := driver.New(driver.Config{
		Core:  core.Config{Self: "a", Boot: 1, Partitions: partitions, Store: newStore(), Replicas: newStore(), Saved: newStore()},
		Guard: crash.NewGuard(log, func() { t.Error("the core panicked") }), Clock: clock.New(time.Now()), Log: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	known := &core.Message{Kind: core.Release}
	for p := range ring.Partition(partitions) {
		known.Parts = append(known.Parts, core.Parcel{Partition: p, Term: large, Round: large, Watermark: true})
	}
	if err := driver.Read(d, func(c *core.Core) error { return c.Load(0, 0, known) }); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var peer recordingPeer
	e := New(Config{Driver: d})
	for _, own := range []*core.Message{nil, {Kind: core.Merge}} { // a node may resign after an evacuation without one
		if err := e.resignTo(ctx, receiver{conn: &peer}, own); err != nil || e.hasResigned.Load() != (own != nil) {
			t.Fatalf("after sending %v: resigned %t, error %v", own, e.hasResigned.Load(), err)
		}
	}
	watermarks := 0
	for i, body := range peer.bodies {
		msg, err := new(core.Decoder).ReadMessage(body)
		if err != nil || len(body) > protocol.MaxBody {
			t.Fatalf("message %d has %d bytes, error %v", i, len(body), err)
		}
		if isLast := i == len(peer.bodies)-1; isLast != (len(msg.Parts) == 0) {
			t.Errorf("message %d of %d has %d watermarks, want none only in the resignation", i, len(peer.bodies), len(msg.Parts))
		}
		watermarks += len(msg.Parts)
	}
	if watermarks != partitions {
		t.Errorf("%d watermarks were sent, want %d", watermarks, partitions)
	}
}

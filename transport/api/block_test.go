package api

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/noriahq/noria/transport/noriapb"
)

func TestHTTPBans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const login = `{"key":"k","limit":"sliding 2 per 1m ban 1h",`
		h := NewHTTP(newFake(t), Config{})
		var b strings.Builder
		for _, call := range [][2]string{
			{PathCheck, login + `"cost":1}`},
			{PathReserve, login + `"id":"a"}`},
			{PathReserve, login + `"id":"b"}`},
			{PathSettle, `{"key":"k","id":"a","cost":0,"outcome":"cleared"}`},
			{PathReserve, login + `"id":"c","cost":2}`},
			{PathSettle, `{"key":"k","id":"c","cost":2,"outcome":"counted"}`},
			{PathCheck, login + `"cost":0}`},
			{PathReset, `{"key":"k"}`},
			{PathBlock, login + `"duration_ms":5000,"durability":"sync"}`},
			{PathCheck, login + `"cost":1}`},
			{PathSettle, `{"key":"k","id":"c","cost":0,"outcome":"clear"}`},
			{PathSettle, `{"key":"k","id":"c","ttl_ms":1,"outcome":"counted"}`},
			{PathCancel, `{"key":"k","id":"c","outcome":"cleared"}`},
			{PathBlock, `{"key":"k","limit":"1/s"}`},
			{PathBlock, `{"key":"k","duration_ms":1}`},
			{PathBlock, `{"key":"k","limit":"concurrency 1","duration_ms":1}`},
			{PathBlock, login + `"duration_ms":0}`},
			{PathBlock, login + `"duration_ms":18446744073710}`},
			{PathBlock, login + `"cost":1}`},
		} {
			w := post(h, call[0], call[1])
			fmt.Fprintf(&b, "> POST %s %s\n%d %s", call[0], call[1], w.Code, w.Body)
		}
		golden(t, "http/bans", b.String())
	})
}

// A sliding window is the same limit as numbers and as text, and Peek shows its block.
func TestGRPCBans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, _ := serve(t, newFake(t), Config{})
		ctx, bans, checks := t.Context(), pb.NewBansClient(conn), pb.NewNoriaClient(conn)
		spec := &pb.LimitSpec{Window: pb.Window_WINDOW_SLIDING, Burst: 3, PerNs: 60e9}
		if _, err := bans.Block(ctx, &pb.BlockRequest{Key: "k", LimitSpec: spec, DurationNs: 5e9}); err != nil {
			t.Fatal(err)
		}
		if m, err := checks.Peek(ctx, &pb.PeekRequest{Key: "k", Limit: "sliding 3 per 1m"}); !m.GetBanned() || m.GetRetryAfterNs() != 5e9 {
			t.Errorf("Peek = %v, %v", m, err)
		}
		_, noDuration := bans.Block(ctx, &pb.BlockRequest{Key: "k", LimitSpec: spec})
		_, badOutcome := checks.Settle(ctx, &pb.SettleRequest{Settlements: []*pb.Settlement{{Key: "k", Id: "a", Outcome: 257}}})
		if status.Code(noDuration) != codes.InvalidArgument || status.Code(badOutcome) != codes.InvalidArgument {
			t.Errorf("bad input: %v; %v", noDuration, badOutcome)
		}
	})
}

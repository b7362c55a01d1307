package members

import (
	"context"
	"log/slog"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A fakeGossip finds only itself. A restarted b responds to handshakes.
type fakeGossip struct{ meetings atomic.Int64 }

func (*fakeGossip) Find(context.Context) ([]string, error)      { return []string{"a"}, nil }
func (*fakeGossip) Join(context.Context, []string) (int, error) { return 0, nil }
func (*fakeGossip) Members() []gossip.Member                    { return []gossip.Member{{ID: "a"}} }

func (*fakeGossip) Handshake(context.Context, string) (protocol.Hello, error) {
	return protocol.Hello{ID: "b", Boot: 2}, nil
}

func (*fakeGossip) Identify(context.Context, string, func()) (ring.Member, uint64, error) {
	return "", 0, syscall.ECONNREFUSED
}

func (n *fakeGossip) Meet(context.Context, string) error {
	n.meetings.Add(1)
	return nil
}

func TestFirstNodeWaitsForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, began := NewJoiner(JoinerConfig{Self: "a", CanFind: true, Log: slog.New(slog.DiscardHandler)}), time.Now()
		go j.Join(t.Context(), new(fakeGossip))
		<-j.Joined()
		if time.Since(began) < bootstrapAfter || time.Since(began) > bootstrapAfter+time.Second {
			t.Errorf("the node started a cluster after %v, expected about %v", time.Since(began), bootstrapAfter)
		}
	})
}

// A slowMember is b, whose gossip port accepts connections, and which takes 4 s to respond.
type slowMember struct{ fakeGossip }

func (*slowMember) respond(ctx context.Context) error {
	clock.Pause(ctx, 4*time.Second)
	return ctx.Err()
}

func (b *slowMember) Handshake(ctx context.Context, _ string) (protocol.Hello, error) {
	return protocol.Hello{ID: "b", Boot: 1}, b.respond(ctx)
}

func (b *slowMember) Identify(ctx context.Context, _ string, onAccept func()) (ring.Member, uint64, error) {
	onAccept()
	return "b", 1, b.respond(ctx)
}

func (b *slowMember) Meet(ctx context.Context, addr string) error {
	if err := b.respond(ctx); err != nil {
		return err
	}
	return b.fakeGossip.Meet(ctx, addr)
}

func TestSlowMemberIsRejoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b slowMember
		j := NewJoiner(JoinerConfig{
			Self: "a", Transport: &b, Log: slog.New(slog.DiscardHandler), MayRejoin: func(ring.Member) bool { return true },
			SetLive: func([]gossip.Member) {},
		})
		go j.Rejoin(t.Context(), &b)
		both := []gossip.Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
		j.OnView(nil, both)
		j.OnView(both, both[:1])
		time.Sleep(10 * time.Second)
		if b.meetings.Load() == 0 {
			t.Error("the node has not joined b within 10 s")
		}
	})
}

// A node looks for a gone member only while it may, and until that member is forgotten.
func TestRejoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n fakeGossip
		var may atomic.Bool
		j := NewJoiner(JoinerConfig{
			Self: "a", Transport: &n, Log: slog.New(slog.DiscardHandler), MayRejoin: func(ring.Member) bool { return may.Load() },
			SetLive: func([]gossip.Member) {},
		})
		go j.Rejoin(t.Context(), &n)
		both := []gossip.Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
		j.OnView(nil, both)
		j.OnView(both, both[:1])
		meets := func() bool {
			time.Sleep(time.Second)
			synctest.Wait()
			return n.meetings.Swap(0) > 0
		}
		if meets() {
			t.Error("the node joins b although it may not")
		}
		may.Store(true)
		if !meets() {
			t.Error("the node does not join the restarted b")
		}
		j.Forget("b")
		if meets() {
			t.Error("the node joins the forgotten b")
		}
	})
}

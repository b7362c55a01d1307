package noria_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

// withStoppedNode runs test with one of three instances, whose node has stopped in the given way.
func withStoppedNode(t *testing.T, way string, test func(p *pods, f *noria.Fleet)) {
	t.Helper()
	withPods(t, func(p *pods) {
		peers := p.startAll(p.add(2), 0)
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		var panics atomic.Bool
		f, err := p.try(ctx, p.add(1)[0], func(c *noria.Config) {
			c.Node.Trace = func(context.Context, cluster.Hop) func(protocol.ResponseStatus, error) {
				if panics.Load() {
					panic("planted")
				}
				return nil
			}
		})
		p.check(err)
		p.awaitHealthy(append(peers, f)...)
		switch way {
		case "closed":
			p.check(f.Close())
		case "panicked":
			panics.Store(true)
			for i := range 20 {
				noria.Unnamed(f, "1/s").Allow(ctx, fmt.Sprint("trigger", i))
			}
		case "canceled":
			cancel()
			<-f.Done()
		case "canceled and outlived its peers":
			cancel()
			time.Sleep(5 * time.Second)
			for _, peer := range peers {
				p.start(p.add(1)[0])
				p.check(peer.Close())
			}
			time.Sleep(10 * time.Second)
		}
		test(p, f)
	})
}

func TestStoppedNodeKeepsShareOfRate(t *testing.T) {
	testtier.Slow(t)
	for _, way := range []string{"closed", "panicked", "canceled", "canceled and outlived its peers"} {
		withStoppedNode(t, way, func(p *pods, f *noria.Fleet) {
			const limit = "10/s burst 1"
			limiter, scheduler := f.NamedLimiter("limiter", limit), f.NamedScheduler("scheduler", limit)
			for name, call := range map[string]func(context.Context) error{
				"limiter":   func(ctx context.Context) error { return limiter.Wait(ctx, "key") },
				"scheduler": func(ctx context.Context) error { return scheduler.Run(ctx, noria.Call{}, noWork) },
			} {
				p.check(call(p.Context()))
				calls := 0
				for began := time.Now(); time.Since(began) < 6*time.Second; calls++ {
					p.check(call(p.Context()))
				}
				if calls < 18 || calls > 21 {
					p.Errorf("%s: the %s admits %d calls in 6s, want a third of %s", way, name, calls, limit)
				}
			}
		})
	}
}

func TestStoppedNodeKeepsShareOfEachKind(t *testing.T) {
	withStoppedNode(t, "closed", func(p *pods, f *noria.Fleet) {
		time.Sleep(10 * time.Second)
		for i, c := range []struct {
			limit string
			rule  bucket.OnLost
			cost  int64
			want  int
		}{
			{"30/s", noria.Share, 1, 10},
			{"30/s", noria.Share, 25, 1}, // it has saved up for one large request
			{"30/s", noria.PerProcess, 1, 30},
			{"window 30 per 1s", noria.Share, 1, 10},
			{"window 30 per 1s", noria.Share, 11, 0},
			{"sliding 30 per 1s ban 1h", noria.Share, 1, 10},
			{"sliding 2 per 1s", noria.Share, 1, 0},
			{"concurrency 30", noria.Share, 1, 10},
		} {
			admitted := 0
			for k := range 40 {
				r := bucket.Request{Key: fmt.Sprint(i), Limit: bucket.MustParseLimit(c.limit), Cost: c.cost, OnLost: c.rule}
				if r.Limit.Window == bucket.Concurrency {
					r.ID, r.Reserve = fmt.Sprint(k), time.Minute
				}
				d, err := f.Check(p.Context(), r)
				if err != nil || d.Banned || !d.Degraded {
					p.Fatalf("%+v: %+v, %v", c, d, err)
				}
				if d.Allowed {
					admitted++
				}
			}
			if admitted != c.want {
				p.Errorf("%+v: %d admitted", c, admitted)
			}
		}
	})
}

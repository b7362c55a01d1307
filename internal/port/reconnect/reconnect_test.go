package reconnect

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestChangeExpiresOlderConnectionsGradually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(0)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- a.Run(ctx) }()
		time.Sleep(time.Second)
		old := make([]connLife, 1000)
		for i := range old {
			old[i] = a.newLife()
		}
		stale := func() (n int) {
			for i := range old {
				if a.isStale(&old[i]) {
					n++
				}
			}
			return n
		}
		time.Sleep(time.Hour)
		if n := stale(); n != 0 {
			t.Errorf("%d connections are stale although no member has come", n)
		}
		a.Changed()
		time.Sleep(settleTime - time.Second)
		a.Changed() // it is part of the same rollout
		time.Sleep(settleTime - time.Millisecond)
		if n := stale(); n != 0 {
			t.Errorf("%d connections are stale before load balancers know the new member", n)
		}
		time.Sleep(time.Millisecond + spread/2)
		young := a.newLife()
		if n := stale(); n < 350 || n > 650 {
			t.Errorf("%d of 1000 connections are stale in half of the time, want about 500", n)
		}
		time.Sleep(spread / 2)
		if n := stale(); n != len(old) || a.isStale(&young) {
			t.Errorf("%d of 1000 old connections are stale, and the new one: %v; want all and not that", n, a.isStale(&young))
		}
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestLongRolloutDoesNotStarveReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(0)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() { _ = a.Run(ctx) }()
		time.Sleep(time.Second)
		old := a.newLife()
		for range 20 {
			a.Changed()
			time.Sleep(settleTime - time.Second)
		}
		if !a.isStale(&old) {
			t.Error("a connection is not stale after 80s in which members came")
		}
	})
}

func TestMaxAgeIsJittered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(time.Minute)
		least, most := time.Hour, time.Duration(0)
		for range 1000 {
			s := a.newLife()
			least, most = min(least, s.ends), max(most, s.ends)
		}
		if least < 54*time.Second || least > 55*time.Second || most < 65*time.Second || most > 66*time.Second {
			t.Errorf("ages are %v to %v, want 54s to 66s", least, most)
		}
	})
}

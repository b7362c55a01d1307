package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/ring"
)

// A check, alone or with others, waits PeerWait for a silent holder and half a second for a slow one, but leaves time to answer
// before its deadline.
func TestSearchTimes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const wait = 50 * time.Millisecond
		for _, tt := range []struct{ deadline, wait, most time.Duration }{
			{time.Minute, wait, moveWait},
			{400 * time.Millisecond, wait, 350 * time.Millisecond},
			{40 * time.Millisecond, 35 * time.Millisecond, 35 * time.Millisecond},
		} {
			n, s, r := scriptedNode(t, func(to ring.Member, a *Ask) error {
				if a.Wait != tt.wait || a.Most != tt.most {
					t.Errorf("with %v left the peer was given Wait %v and Most %v, want %v and %v", tt.deadline, a.Wait, a.Most, tt.wait, tt.most)
				}
				return decided(a, to)
			})
			ctx, cancel := context.WithTimeout(context.Background(), tt.deadline)
			if _, err := n.Check(ctx, r); err != nil {
				t.Errorf("Check: %v", err)
			}
			if _, err := n.CheckAll(ctx, []bucket.Request{r}); err != nil {
				t.Errorf("CheckAll: %v", err)
			}
			cancel()
			if len(s.asked) != 2 {
				t.Errorf("%d asks, want 2", len(s.asked))
			}
		}
	})
}

// A member may be slow to answer that it is not the holder any more. The next member still has PeerWait to answer, but the whole
// search takes at most half a second.
func TestSlowRedirect(t *testing.T) {
	for _, tt := range []struct {
		takes    time.Duration
		asked    int
		wait     time.Duration // the Wait of the ask to the next member
		degraded bool
	}{
		{200 * time.Millisecond, 2, 50 * time.Millisecond, false},
		{480 * time.Millisecond, 2, 20 * time.Millisecond, false},
		{moveWait, 1, 0, true},
	} {
		bubble.Test(t, func(t *testing.T) {
			n, s, r := scriptedNode(t, func(to ring.Member, a *Ask) error {
				if to == "c" {
					if a.Wait != tt.wait || a.Most != moveWait-tt.takes {
						t.Errorf("after %v the next one was given Wait %v and Most %v, want %v and %v", tt.takes, a.Wait, a.Most, tt.wait, moveWait-tt.takes)
					}
					return decided(a, to)
				}
				time.Sleep(tt.takes)
				a.Answer = Answer{Status: NotHolder, Holder: "c", Term: 9}
				return nil
			})
			d, err := n.Check(context.Background(), r)
			if err != nil || d.Degraded != tt.degraded || len(s.asked) != tt.asked {
				t.Errorf("first answer after %v: Check = %+v, %v after asking %v, want degraded %v after %d asks", tt.takes, d, err, s.asked, tt.degraded, tt.asked)
			}
		})
	}
}

// All attempts at an all-or-nothing check together take at most half a second.
func TestSlowAttempts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, func(ring.Member, *Ask) error { return nil })
		script := n.config.Transport.(*scripted)
		script.answer = func(to ring.Member, a *Ask) error {
			if most := max(a.Wait, a.Most); most < 200*time.Millisecond {
				time.Sleep(most)
				return ErrPeerSilent
			}
			time.Sleep(200 * time.Millisecond)
			a.Answer = Answer{Status: NotHolder, Holder: to, Term: 9}
			return nil
		}
		began := time.Now()
		ds, err := n.CheckAll(context.Background(), []bucket.Request{r})
		if took := time.Since(began); err != nil && !errors.Is(err, context.DeadlineExceeded) || ds.Allowed() || took > moveWait+n.config.PeerWait {
			t.Errorf("CheckAll = %+v, %v after %v, want it denied by on_lost within %v", ds, err, took, moveWait+n.config.PeerWait)
		}
	})
}

// A check waits up to half a second for a partition that moves, even if it asks the next holder first.
func TestMovingPartition(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		began := time.Now()
		n, _, r := scriptedNode(t, func(to ring.Member, a *Ask) error {
			switch {
			case to == "b":
				a.Answer = Answer{Status: NotHolder, Holder: "c", Term: 9}
			case time.Since(began) < 800*time.Millisecond:
				a.Answer = Answer{Status: NotHolder, Term: 8}
			default:
				return decided(a, to)
			}
			return nil
		})
		for _, want := range []struct {
			took     time.Duration
			degraded bool
		}{{moveWait, true}, {300 * time.Millisecond, false}} {
			asked := time.Now()
			d, err := n.Check(context.Background(), r)
			if took := time.Since(asked); err != nil || d.Degraded != want.degraded || took < want.took-2*time.Millisecond || took > want.took+2*time.Millisecond {
				t.Errorf("%+v, %v after %v, want it after %v, degraded %v", d, err, took, want.took, want.degraded)
			}
		}
	})
}

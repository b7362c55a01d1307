package cluster_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
)

func TestUnreplicatedSlotIsFreed(t *testing.T) {
	for _, at := range []string{"a", "b"} {
		t.Run("at "+at, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b")
				key, l := c.KeyAt("a", "slots"), limit(t, "concurrency 1")
				r := bucket.Request{
					Key: key, Limit: l, Cost: 1, ID: "1", Reserve: time.Minute, OnLost: bucket.Deny, Durability: bucket.Sync,
				}
				time.Sleep(time.Second) // until the heir has all replicas
				c.Net.SetLatency(400 * time.Millisecond)
				if d, err := c.Node(at).Check(shortDeadline(t), r); err != nil || d.Allowed {
					t.Fatalf("%+v, %v; want it rejected", d, err)
				}
				c.Net.SetLatency(time.Millisecond)
				time.Sleep(5 * time.Second)
				r.ID = "2"
				if d, err := c.Node(at).Check(t.Context(), r); err != nil || !d.Allowed {
					t.Errorf("%+v, %v; want the slot, which nobody has", d, err)
				}
			})
		})
	}
}

func reserveSlot(t *testing.T, key, id string) bucket.Request {
	t.Helper()
	return bucket.Request{
		Key: key, Limit: limit(t, "concurrency 1"), Cost: 1, ID: id, Reserve: time.Minute, OnLost: bucket.Deny, Durability: bucket.Sync,
	}
}

// A renewal may be rejected while the heir is late, but the caller keeps its slot.
func TestSlotSurvivesLateRenewal(t *testing.T) {
	for _, at := range []string{"a", "b", "g"} {
		t.Run("at "+at, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, roles(), "a", "b", "g")
				key := c.KeyAt("a", "slots")
				check := func(id string, want bool) {
					t.Helper()
					if d, err := c.Node(at).Check(shortDeadline(t), reserveSlot(t, key, id)); err != nil || d.Allowed != want {
						t.Errorf("request %s: %+v, %v; want it allowed: %t", id, d, err, want)
					}
				}
				settlement := bucket.Settlement{Key: key, ID: "1"}
				time.Sleep(time.Second) // until the heir has all replicas
				check("1", true)
				c.Net.SetLatency(400 * time.Millisecond)
				check("1", false)
				if s, err := c.Node(at).Settle(shortDeadline(t),
					bucket.Settlement{Key: key, ID: "1", Renew: time.Minute}); !errors.Is(err, protocol.ErrPeerLost) {
					t.Errorf("renewed by Settle: %+v, %v; want an error, because the next holder would not know of it", s, err)
				}
				c.Net.SetLatency(time.Millisecond)
				time.Sleep(5 * time.Second)
				check("2", false)
				if s, err := c.Node(at).Settle(t.Context(), settlement); err != nil || !s[0].Known {
					t.Errorf("Settle: %+v, %v; want the slot known", s, err)
				}
				check("2", true)
			})
		})
	}
}

func TestLateHeirRollsBackAllLimits(t *testing.T) {
	for _, at := range []string{"a", "b", "g"} {
		t.Run("at "+at, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, roles(), "a", "b", "g")
				slots, quota := c.KeyAt("a", "slots"), limit(t, "quota 5")
				others := []string{c.KeyAt("a", "here"), c.KeyAt("b", "there")}
				reqs := []bucket.Request{reserveSlot(t, slots, "1")}
				for _, key := range others {
					reqs = append(reqs, bucket.Request{Key: key, Limit: quota, Cost: 2})
				}
				time.Sleep(time.Second) // as above
				c.Net.SetLatency(400 * time.Millisecond)
				if ds, err := c.Node(at).CheckAll(shortDeadline(t), reqs); err != nil || ds.Allowed() {
					t.Fatalf("%+v, %v; want it rejected", ds, err)
				}
				c.Net.SetLatency(time.Millisecond)
				time.Sleep(5 * time.Second)
				for _, key := range others {
					if d, err := c.Node(at).Peek(t.Context(), key, quota); err != nil || d.Remaining != 5 {
						t.Errorf("%s: %+v, %v; want all 5 tokens back", key, d, err)
					}
				}
				if d, err := c.Node(at).Check(t.Context(), reserveSlot(t, slots, "2")); err != nil || !d.Allowed {
					t.Errorf("%+v, %v; want the slot, which nobody has", d, err)
				}
			})
		})
	}
}

func TestSettleAgainAfterLateHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		var all []bucket.Settlement
		for _, key := range []string{c.KeyAt("a", "1"), c.KeyAt("b", "2"), c.KeyAt("a", "3")} {
			if d, err := c.Node("b").Check(t.Context(), reserveSlot(t, key, "1")); err != nil || !d.Allowed {
				t.Fatalf("%+v, %v", d, err)
			}
			all = append(all, bucket.Settlement{Key: key, ID: "1"})
		}
		c.Net.SetLatency(400 * time.Millisecond)
		if s, err := c.Node("b").Settle(shortDeadline(t), all...); !errors.Is(err, protocol.ErrPeerLost) ||
			s[0].Known || s[1].Known || s[2].Known {
			t.Errorf("Settle while a, the holder or heir of each, is late: %+v, %v; want no responses", s, err)
		}
		c.Net.SetLatency(time.Millisecond)
		time.Sleep(5 * time.Second)
		if s, err := c.Node("b").Settle(t.Context(), all...); err != nil || !s[0].Known || !s[1].Known || !s[2].Known {
			t.Errorf("Settle again: %+v, %v; want all known", s, err)
		}
		for _, s := range all {
			if d, err := c.Node("a").Check(t.Context(), reserveSlot(t, s.Key, "2")); err != nil || !d.Allowed {
				t.Errorf("%s: %+v, %v; want the free slot", s.Key, d, err)
			}
		}
	})
}

func TestRenewalWaitsForHeir(t *testing.T) {
	for _, at := range []string{"a", "g"} {
		for _, renew := range []time.Duration{time.Minute, 0} {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, roles(), "a", "b", "g")
				key := c.KeyAt("a", "slots")
				time.Sleep(time.Second) // until the heir has all replicas
				if d, err := c.Node(at).Check(t.Context(), reserveSlot(t, key, "1")); err != nil || !d.Allowed {
					t.Fatalf("%+v, %v", d, err)
				}
				c.Freeze("b")
				time.AfterFunc(600*time.Millisecond, func() { c.Thaw("b") })
				began := time.Now()
				s, err := c.Node(at).Settle(t.Context(), bucket.Settlement{Key: key, ID: "1", Renew: renew})
				if took := time.Since(began); err != nil || !s[0].Known || took < 600*time.Millisecond {
					t.Errorf("at %s, for %v: %+v, %v after %v; want it known once the heir is back", at, renew, s, err, took)
				}
			})
		}
	}
}

func TestCancelDuringReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		r := bucket.Request{Key: c.KeyAt("a", "key"), Limit: limit(t, "quota 5"), Cost: 1, Durability: bucket.Sync}
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for range 20 {
			if d, err := c.Node("a").Check(gone, r); !errors.Is(err, context.Canceled) && !d.Allowed {
				t.Fatalf("%+v, %v", d, err)
			} else if d.Allowed {
				_, _ = c.Node("a").GiveBack(t.Context(), r) // the replica was faster; an error shows below
			}
		}
		time.Sleep(time.Second)
		if d, err := c.Node("a").Peek(t.Context(), r.Key, r.Limit); err != nil || d.Remaining != 5 {
			t.Errorf("%+v, %v; want all 5 tokens left", d, err)
		}
	})
}

package e2e

import (
	"context"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

// A quota with durability sync stays spent if a node dies while another one leaves, whichever nodes have the bucket and
// its replica.
func TestCrashDuringLeave(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	fleet := harness.Start(t, 3, harness.Options{})
	for i, wait := range []time.Duration{20 * time.Millisecond, 120 * time.Millisecond} {
		s := spend(t, fleet, 300, harness.Check{Limit: "quota 3", Durability: "sync", OnLost: "deny"})
		alive := fleet.Alive()
		stays, dies, leaves := alive[0], alive[1], alive[2]
		leaves.Signal(syscall.SIGTERM)
		time.Sleep(wait)
		dies.Kill()
		if status := leaves.Wait(); status != 0 {
			t.Errorf("%s ends with status %d, want 0", leaves.Name, status)
		}
		fleet.WaitAgreed()
		if again := s.admitted(t, stays); again > 0 {
			t.Errorf("%d of %d spent quotas admit again: %s was killed %v after %s had begun to leave", again, len(s.keys), dies.Name, wait, leaves.Name)
		}
		if i == 0 {
			fleet.Join("d")
			fleet.Join("e")
		}
	}
}

// If the holder of a spent quota and its heir die together, the quota is lost. With cold_start empty it admits nothing
// again, and its partition is counted as lost.
func TestHolderAndHeirDie(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 5, harness.Options{})
	waitReplicas(t, fleet)
	s := spend(t, fleet, 300, harness.Check{Limit: "quota 3", Durability: "sync", OnLost: "deny", ColdStart: "empty"})
	alive := fleet.Alive()
	for _, n := range alive[:2] {
		n.Kill()
	}
	fleet.WaitAgreed()
	if again := s.admitted(t, alive[4]); again > 0 {
		t.Errorf("%d of %d spent quotas admit again", again, len(s.keys))
	}
	lost := 0.0
	for _, n := range alive[2:] {
		lost += metric(t, n, `noria_promotions_total{from="nothing"}`)
	}
	if lost == 0 {
		t.Error("no partition counts as lost")
	}
}

// waitReplicas waits until each partition of fleet has a complete replica.
func waitReplicas(t *testing.T, fleet *harness.Fleet) {
	t.Helper()
	for end := time.Now().Add(harness.Hang); ; time.Sleep(50 * time.Millisecond) {
		without := 0.0
		for _, n := range fleet.Alive() {
			without += metric(t, n, "noria_partitions_without_replica")
		}
		if without == 0 {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%v partitions have no whole replica after %v", without, harness.Hang)
		}
	}
}

// spent is a set of keys whose tokens were all taken.
type spent struct {
	like harness.Check
	keys []string
}

// turns is a counter that gives each request and each group of keys a number of its own.
var turns atomic.Int64

// spend takes all 3 tokens of n keys. The given check supplies the limit and its options.
func spend(t *testing.T, fleet *harness.Fleet, n int, like harness.Check) *spent {
	t.Helper()
	s, all, turn := &spent{like: like}, int64(3), turns.Add(1)
	s.like.Cost = &all
	for i := range n {
		s.keys = append(s.keys, fmt.Sprintf("spent/%d/%d", turn, i))
	}
	client := fleet.Alive()[0].GRPC()
	for _, key := range s.keys {
		if a := s.ask(t, client, key); !a.Allowed {
			t.Fatalf("the first check of %s = %+v, want allowed", key, a)
		}
	}
	return s
}

// admitted requests one token of each key from n, and returns the number of admitted requests.
func (s *spent) admitted(t *testing.T, n *harness.Node) (count int) {
	t.Helper()
	one := int64(1)
	s.like.Cost = &one
	for _, key := range s.keys {
		if s.ask(t, n.GRPC(), key).Allowed {
			count++
		}
	}
	return count
}

func (s *spent) ask(t *testing.T, c harness.Client, key string) harness.Answer {
	t.Helper()
	check := s.like
	check.Key = key
	return askHolder(t, c, check)
}

// askHolder sends a check and returns the answer of the key's holder. On a slow machine the holder or its heir may be late.
// Then askHolder repeats the request with the same ID, so that it is charged once.
func askHolder(t *testing.T, c harness.Client, check harness.Check) harness.Answer {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Hang)
	defer cancel()
	check.ID = fmt.Sprint("asked/", turns.Add(1))
	for {
		a, err := c.Check(ctx, check)
		if err != nil {
			t.Errorf("check of %s: %v", check.Key, err)
			return a
		}
		if a.Source != "degraded" {
			return a
		}
	}
}

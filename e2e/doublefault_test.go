package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A sync quota stays spent if one node crashes while another leaves.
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
			t.Errorf("%d of %d spent quotas admit again: %s was killed %v after %s had begun to leave",
				again, len(s.keys), dies.Name, wait, leaves.Name)
		}
		if i == 0 {
			fleet.Join("d")
			fleet.Join("e")
		}
	}
}

// The partition counts as lost, but with cold_start empty, its quotas admit nothing more.
func TestHolderAndHeirDie(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fleet := harness.Start(t, 5, harness.Options{})
	waitReplicas(t, fleet)
	s := spend(t, fleet, 300, harness.Check{Limit: "quota 3", Durability: "sync", OnLost: "deny", ColdStart: "empty"})
	holder := fleet.Holder(s.keys[0], s.template.Limit)
	heir := fleet.Node(heirOf(t, holder, s.keys[0]))
	holder.Kill()
	heir.Kill()
	fleet.WaitAgreed()
	alive := fleet.Alive()
	if again := s.admitted(t, alive[0]); again > 0 {
		t.Errorf("%d of %d spent quotas admit again", again, len(s.keys))
	}
	lost := 0.0
	for _, n := range alive {
		lost += metric(t, n, `noria_promotions_total{from="nothing"}`)
	}
	if lost == 0 {
		t.Error("no partition counts as lost")
	}
}

func heirOf(t *testing.T, holder *harness.Node, key string) string {
	t.Helper()
	_, body, err := harness.Get(t.Context(), holder.Addr.Admin, "/ring?key="+url.QueryEscape(key))
	var response clusteradmin.RingAnswer
	if err != nil || json.Unmarshal([]byte(body), &response) != nil || len(response.Keys) != 1 {
		t.Fatalf("look up the heir of %s: %s, %v", key, body, err)
	}
	return string(response.Keys[0].Heir)
}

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

type spentKeys struct {
	template harness.Check
	keys     []string
}

var nextID atomic.Int64

// spend takes all 3 tokens of n keys, using like as a template.
func spend(t *testing.T, fleet *harness.Fleet, n int, like harness.Check) *spentKeys {
	t.Helper()
	s, all, turn := &spentKeys{template: like}, int64(3), nextID.Add(1)
	s.template.Cost = &all
	for i := range n {
		s.keys = append(s.keys, fmt.Sprintf("spent/%d/%d", turn, i))
	}
	client := fleet.Alive()[0].GRPC()
	for _, key := range s.keys {
		if a := s.check(t, client, key); !a.Allowed {
			t.Fatalf("the first check of %s = %+v, want allowed", key, a)
		}
	}
	return s
}

// admitted counts the keys that still admit a token at n.
func (s *spentKeys) admitted(t *testing.T, n *harness.Node) (count int) {
	t.Helper()
	one := int64(1)
	s.template.Cost = &one
	for _, key := range s.keys {
		if s.check(t, n.GRPC(), key).Allowed {
			count++
		}
	}
	return count
}

func (s *spentKeys) check(t *testing.T, c harness.Client, key string) harness.Answer {
	t.Helper()
	check := s.template
	check.Key = key
	return checkAtHolder(t, c, check)
}

// checkAtHolder retries with the same ID until the response is not degraded, as it may be on a slow machine.
func checkAtHolder(t *testing.T, c harness.Client, check harness.Check) harness.Answer {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Hang)
	defer cancel()
	check.ID = fmt.Sprint("asked/", nextID.Add(1))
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

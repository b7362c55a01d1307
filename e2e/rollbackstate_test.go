package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noriapb"
)

// The last release opens this build's state after a full stop or crash, and finds all spend,
// reservations, blocks, API keys and overrides. A rolling rollback does not show that, because a
// node that reads nothing from its files recovers from its peers.
func TestLastReleaseOpensState(t *testing.T) {
	testtier.Long(t)
	old := binaryOf(t, lastRelease)
	for name, restart := range map[string]func(*harness.Fleet){
		"stopped": (*harness.Fleet).RestartAll,
		"killed":  func(f *harness.Fleet) { f.KillAll(); f.StartTogether("a", "b", "c") },
	} {
		t.Run(name, func(t *testing.T) {
			harness.AvoidMidnight()
			options := raceOptions()
			options.State = t.TempDir()
			options.Args = append(options.Args, "--state-every", "1h")
			options.Args = append(options.Args, withPolicy(t, `
identities: {keys: {}, anonymous: deny}
limits: {budget: {key: identity.id, limit: quota 3}}`, "budget")...)
			f := &persistentCluster{Fleet: harness.Start(t, 3, options), t: t}

			inSnapshot := writeSavedState(t, f, "snapshot")
			f.RestartAll()
			inJournal := writeSavedState(t, f, "journal") // a crash leaves this out of the snapshot
			for _, n := range f.nodes() {
				f.Use(n.Name, old)
			}
			restart(f.Fleet)
			f.awaitLoaded()

			inSnapshot.verify(t, f.Node("b"))
			inJournal.verify(t, f.Node("b"))
			for _, n := range f.nodes() {
				s, err := n.Status(testContext(t))
				if err != nil || s.UnknownPartitions > 0 || s.State.Skipped > 0 {
					t.Errorf("%s reports %d unknown partitions and %+v (%v), want all state loaded",
						n.Name, s.UnknownPartitions, s.State, err)
				}
			}
		})
	}
}

// A savedState has one item of each kind that nodes persist.
type savedState struct {
	name   string // the caller's ID, and the prefix of all keys
	apiKey string
}

// spending returns checks that spend 40 of 100 tokens, with enough keys to reach every node.
func (s savedState) spending() (checks []harness.Check) {
	for _, limit := range []string{"quota 100", "quota 100 per month", "1/h burst 100", "sliding 100 per 1h"} {
		for i := range 10 {
			checks = append(checks, s.check(fmt.Sprint(limit, "/", i), limit, 40))
		}
	}
	return checks
}

func (s savedState) check(key, limit string, tokens int64) harness.Check {
	return harness.Check{Key: s.name + "/" + key, Limit: limit, Cost: new(tokens), Durability: "sync"}
}

func writeSavedState(t *testing.T, f *persistentCluster, name string) savedState {
	t.Helper()
	f.awaitLoaded()
	waitReplicas(t, f.Fleet)
	s, n := savedState{name: name}, f.Node("a")
	reservation := s.check("reserved", "quota 100", 40)
	reservation.ID, reservation.TTLMS = "call", (10 * time.Minute).Milliseconds()
	for _, check := range append(s.spending(), reservation) {
		if a := mustCheck(t, n.HTTP(), check); !a.Allowed || a.Source == "degraded" {
			t.Fatalf("check of %s = %+v, want allowed by its holder", check.Key, a)
		}
	}
	block := fmt.Sprintf(`{"key":"%s/blocked","limit":"quota 100","durability":"sync","duration_ms":3600000}`, name)
	if got := postWithToken(t, n.Addr.API+"/v1/block", "", block); !strings.Contains(got, `"blocked":true`) {
		t.Fatalf("block %s: %s", block, got)
	}
	var key callers.NewKey
	if err := json.Unmarshal([]byte(runAt(t, n, "api-keys", "create", "--id", name, "--output", "json").Stdout), &key); err != nil {
		t.Fatal(err)
	}
	s.apiKey = key.Secret
	runAt(t, n, "limits", "set", "budget", "--for", "identity.id="+name, "quota 100")
	harness.AwaitLedger(t, f.Alive()...)
	return s
}

func (s savedState) verify(t *testing.T, n *harness.Node) {
	t.Helper()
	for _, check := range s.spending() {
		check.Cost = new(int64(1))
		if a := checkAtHolder(t, n.HTTP(), check); !a.Allowed || a.Remaining != 59 {
			t.Errorf("check of %s leaves %d tokens (allowed: %t), want 59", check.Key, a.Remaining, a.Allowed)
		}
	}
	r, err := n.Stub().Settle(testContext(t), &noriapb.SettleRequest{
		Settlements: []*noriapb.Settlement{{Key: s.name + "/reserved", Id: "call", Cost: 15}},
	})
	if got := r.GetSettled(); err != nil || len(got) != 1 || got[0].GetReserved() != 40 || got[0].GetCharged() != 15 {
		t.Errorf("settlement of %s/reserved = %v, %v; want 15 of 40 tokens charged", s.name, got, err)
	}
	if a := checkAtHolder(t, n.HTTP(), s.check("blocked", "quota 100", 1)); a.Allowed || a.RetryAfterMS == 0 {
		t.Errorf("check of %s/blocked = %+v, want it denied until the block ends", s.name, a)
	}
	status, h, err := newWebClient(t).get(t.Context(), authURL(n), s.apiKey)
	if limit := h.Get("X-RateLimit-Limit"); err != nil || status != http.StatusOK || limit != "100" {
		t.Errorf("the API key of %s gets status %d and the limit %q (%v), want 200 and the override 100", s.name, status, limit, err)
	}
}

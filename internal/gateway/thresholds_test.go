package gateway_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admin/console"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A threshold sends a webhook when spend reaches a percentage of a budget. A gateway first claims
// it under a cluster-wide key, so that it fires once. A grant is an admin's addition to a quota.

const webhookSecret = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz"

// A thresholdFixture runs the policy in thresholds.md and receives its webhooks. An output token
// costs 50 cents.
type thresholdFixture struct {
	t       *testing.T
	page    string
	policy  *policy.Policy
	service *callers.Service

	mu     sync.Mutex
	bodies []string              // guarded by mu
	got    []telemetry.Threshold // since the last call of want; guarded by mu
}

// newThresholdFixture applies edits, pairs of old and new text, to the policy.
func newThresholdFixture(t *testing.T, edits ...string) *thresholdFixture {
	t.Helper()
	page, err := os.ReadFile("../../docs/reference/thresholds.md")
	if err != nil {
		t.Fatal(err)
	}
	b := &thresholdFixture{t: t, page: string(page)}
	edits = append(edits, "prices: {file: prices.yaml}", pricesSection(t, "m: {input: 0, output: 500000}"))
	text := strings.NewReplacer(edits...).Replace(b.example("yaml"))
	if b.policy, err = policy.Parse("noria.yaml", []byte(text), map[string]string{"WEBHOOK_SECRET": webhookSecret}); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *thresholdFixture) example(language string) string {
	return regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(b.page)[1]
}

// gatewayAt starts a gateway at n. X-Takes sets its upstream's latency, and X-Uses the usage.
func (b *thresholdFixture) gatewayAt(n *cluster.Node) *fixture {
	model := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		takes, _ := time.ParseDuration(r.Header.Get("X-Takes"))
		time.Sleep(takes)
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"usage":{"prompt_tokens":0,"completion_tokens":%s}}`, r.Header.Get("X-Uses"))
	}
	return newFixtureAt(b.t, n, "{}", hosts{"models.internal": http.HandlerFunc(model), "billing.internal": b}, func(c *gateway.Config) {
		c.Policy = b.policy
		b.service = addCallerService(b.t, c)
	})
}

// ServeHTTP verifies a webhook with the reference library.
func (b *thresholdFixture) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	verifier, err := standardwebhooks.NewWebhook(webhookSecret)
	if err == nil {
		err = verifier.Verify(body, r.Header)
	}
	var m struct{ Data telemetry.Threshold }
	if err != nil || json.Unmarshal(body, &m) != nil || m.Data.ID != r.Header.Get("Webhook-Id") {
		b.t.Errorf("the webhook %s with the header %v: %v", body, r.Header, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bodies, b.got = append(b.bodies, string(body)), append(b.got, m.Data)
}

// call reserves and spends the given dollars as team acme, and checks the status.
func (b *thresholdFixture) call(r *fixture, reserves, uses float64, status int, headers ...string) {
	b.t.Helper()
	headers = append(headers, "X-User", "ann", "X-Org", "acme", "X-Uses", fmt.Sprint(int(2*uses)))
	if res, body := r.do("POST", "/v1/chat/completions",
		chatWith("m", fmt.Sprintf(`,"max_tokens":%d`, int(2*reserves))), headers...); res.StatusCode != status {
		b.t.Errorf("a call for %v dollars: status %d, want %d: %s", reserves, res.StatusCode, status, body)
	}
}

// wantWebhooks waits, then checks the webhooks received since its last call.
func (b *thresholdFixture) wantWebhooks(after string, want ...string) {
	b.t.Helper()
	time.Sleep(10 * time.Second)
	b.wantWebhooksNow(after, want...)
}

func (b *thresholdFixture) wantWebhooksNow(after string, want ...string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	var got []string
	for _, t := range b.got {
		got = append(got, fmt.Sprintf("%d%%: %s of %s%s", t.Percent, t.Spent, t.Budget, map[bool]string{true: ", rejected"}[t.Refused]))
	}
	b.got = nil
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		b.t.Errorf("after %s the webhooks are %q, want %q", after, got, want)
	}
}

func TestThresholdsPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newThresholdFixture(t)
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		b.call(r, 4000, 3999.5, 200)
		b.wantWebhooks("less than 80 %")
		b.call(r, 1, 1, 200)
		b.wantWebhooks("more", "80%: 4000.50 of 5000.00")
		var got, want map[string]any
		if json.Unmarshal([]byte(b.bodies[0]), &got) != nil || json.Unmarshal([]byte(b.example("json")), &want) != nil {
			t.Fatalf("%s or the page's example is no JSON", b.bodies[0])
		}
		want["timestamp"] = got["timestamp"]
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("the webhook differs from the page's, whose ID must stay the same in all releases (-want +got):\n%s", diff)
		}
		events := r.node.Events()
		if text := console.Sentence(events[len(events)-1]); !strings.Contains(b.page, "`"+text+"`") {
			t.Errorf("the page does not have the last event: %s", text)
		}
		if log := r.log.String(); strings.Count(log, `msg="threshold reached"`) != 1 || !strings.Contains(log, "spent=4000.50") {
			t.Errorf("the log does not have the threshold once:\n%s", log)
		}
		if s := r.gateway.Thresholds(); len(s.Fired) != 2 || s.Fired[0].Count+s.Fired[1].Count != 1 || s.Webhook.Delivered != 1 {
			t.Errorf("the counts are %+v, want one report of two thresholds, and its delivery", s)
		}
	})
}

// A team's threshold names a caller without a team by its ID.
func TestThresholdNamesCallerWithoutTeam(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newThresholdFixture(t)
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		r.do("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":8000`), "X-User", "kim", "X-Uses", "8000")
		b.wantWebhooks("a call without a team", "80%: 4000.00 of 5000.00")
		if want := `"key":[{"name":"identity.id","value":"kim"}]`; !strings.Contains(strings.Join(b.bodies, ""), want) {
			t.Errorf("the webhooks are %s, want one with %s", b.bodies, want)
		}
	})
}

func TestThresholdsIgnoreReservations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newThresholdFixture(t)
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		b.call(r, 3000, 3000, 200)
		var long sync.WaitGroup
		long.Go(func() { b.call(r, 2000, 1, 200, "X-Takes", "30s") })
		time.Sleep(time.Second)
		b.call(r, 500, 1, 429)
		b.wantWebhooks("a rejection because of a reservation")
		long.Wait()
		b.wantWebhooks("its settlement")
	})
}

func TestRejectionFires100Percent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newThresholdFixture(t)
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		b.call(r, 1000, 1000, 200)
		b.call(r, 4500, 1, 429)
		b.wantWebhooks("a call that needs most of the budget")
		b.call(r, 3990, 3990, 200)
		b.call(r, 6000, 1, 429)
		b.wantWebhooks("a call that needs more than the budget", "80%: 4990.00 of 5000.00")
		b.call(r, 11, 1, 429)
		b.wantWebhooks("a call that needs more than the rest", "100%: 4990.00 of 5000.00, rejected")
		b.call(r, 10, 10, 200)
		b.call(r, 1, 1, 429)
		b.wantWebhooks("the rest")
	})
}

// This holds even if other calls keep triggering checks of the key.
func TestOldRejectionFiresNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newThresholdFixture(t)
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		var long sync.WaitGroup
		defer long.Wait()
		long.Go(func() { b.call(r, 1, 1, 200, "X-Takes", "40s") })
		b.call(r, 2000, 2000, 200)
		b.call(r, 4000, 1, 429)
		b.wantWebhooks("a call that needs most of the budget")
		b.call(r, 500, 500, 200)
		b.wantWebhooks("half of the budget")
	})
}

func TestAbortedStreamFires100Percent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, "quota 0.010005 per day, thresholds: [100%]", plentyTokens)
		f.wantOutcome("a", streamSpec{Tokens: 5000}, outcomeAborted)
		time.Sleep(3 * time.Second)
		events := f.gateways["a"].node.Events()
		if got := events[len(events)-1].Threshold; got == nil || got.Percent != 100 {
			t.Errorf("the last event has %+v, want 100 %%", got)
		}
	})
}

func TestThresholdsFollowGrantsAndPeriods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newThresholdFixture(t, "quota 5000 per month", "window 5000 per 2m", "unit: usd", "unit: llm_tokens")
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		b.call(r, 2000, 2000, 200) // 4,000 tokens, and 5 for the prompt
		b.wantWebhooks("the first call", "80%: 4005 of 5000")
		var long sync.WaitGroup
		long.Go(func() { b.call(r, 400, 500, 200, "X-Takes", "5s") })
		time.Sleep(time.Second)
		grant := callers.Change{
			Action: callers.Grant, Limit: "team", For: map[string]string{"identity.org": "acme"}, Amount: "5000", ID: "1",
		}
		if _, err := b.service.Change(t.Context(), "root", grant); err != nil {
			t.Fatal(err)
		}
		long.Wait()
		b.wantWebhooks("a call that began before a grant, and used up the former amount")
		b.call(r, 2000, 2500, 200)
		b.wantWebhooks("the grant is spent", "80%: 10015 of 10000", "100%: 10015 of 10000")
		time.Sleep(2 * time.Minute)
		b.call(r, 1, 2000, 200) // the holder learns the cost only after the response
		b.wantWebhooks("a call in the next period, in which the grant has ended", "80%: 4005 of 5000")
	})
}

// Ten gateways see the same level. The threshold fires once, also after its holder is killed, and
// after all nodes have restarted.
func TestThresholdFiresOncePerCluster(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		b, dir := newThresholdFixture(t), t.TempDir()
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			if c.Name == "g" {
				c.Role = cluster.RoleGateway
				return
			}
			c.StateDir = filepath.Join(dir, c.Name)
		}}, "a", "b", "c", "g")
		var calls sync.WaitGroup
		for i := range 10 {
			r := b.gatewayAt(c.Node(c.Names()[i%4]))
			calls.Go(func() { b.call(r, 400, 400, 200) })
		}
		calls.Wait()
		b.wantWebhooks("ten calls", "80%: 4000.00 of 5000.00")

		holder := c.Holder("noria/threshold/" + regexp.MustCompile(`thr_\w+`).FindString(b.bodies[0]))
		c.Kill(holder)
		c.Settle()
		b.call(b.gatewayAt(c.Node("g")), 1, 1, 200)
		b.wantWebhooks("the loss of the claim's holder")
		c.Add(holder)

		time.Sleep(15 * time.Second) // wait for a snapshot
		for _, name := range c.Names() {
			c.Kill(name)
		}
		c.Add("a", "b", "c", "g")
		b.call(b.gatewayAt(c.Node("g")), 999, 999, 200)
		b.wantWebhooks("a restart of all nodes", "100%: 5000.00 of 5000.00")
	})
}

// A partitioned gateway reports the threshold after healing, without another request.
func TestThresholdWaitsForTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, c := newThresholdFixture(t, "unit: usd", "unit: llm_tokens"), startCluster(t, "a", "b", "c")
		name := c.Names()[slices.IndexFunc(c.Names(), func(n string) bool { return n != c.Holder("4:team4:acme") })]
		b.call(b.gatewayAt(c.Node(name)), 2200, 2100, 200)
		c.Cut(name)
		b.wantWebhooks("the network partition")
		c.Heal()
		c.Settle()
		b.wantWebhooks("its end", "80%: 4205 of 5000")
	})
}

func TestDrainReportsThresholds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newThresholdFixture(t, "quota 5000 per month", "quota 1", "unit: usd, ", "")
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		b.call(r, 1, 1, 200)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		r.gateway.Drain(ctx)
		b.wantWebhooksNow("the only request of a quota", "80%: 1 of 1", "100%: 1 of 1")
	})
}

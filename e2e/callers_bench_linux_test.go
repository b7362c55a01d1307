package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/loadgen"
)

const ordinaryLimits = `
limits:
  rate: {key: identity.id, limit: 100/m}
  daily: {key: identity.id, limit: quota 10000 per day}`

// ordinaryPolicy returns the flags for a gateway with ordinaryLimits.
func ordinaryPolicy(b *testing.B, identities string) []string {
	b.Helper()
	return withPolicy(b, "trusted_proxies: [127.0.0.1]\nidentities: {anonymous: deny, "+identities+"}"+ordinaryLimits, "rate, daily")
}

func userID(i int) string { return fmt.Sprintf("user-%06d", i) }

// post sends q to n's admin port and decodes the response.
func (v webClient) post(n *harness.Node, path string, q, to any) error {
	body, err := json.Marshal(q)
	if err != nil {
		return err
	}
	resp, err := v.client.Post("http://"+n.Addr.Admin+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil || resp.StatusCode >= http.StatusMultipleChoices {
		return cmp.Or(err, fmt.Errorf("POST %s at %s: status %d, %s", path, n.Name, resp.StatusCode, body))
	}
	return json.Unmarshal(body, to)
}

func (v webClient) change(n *harness.Node, changes ...callers.Change) error {
	return v.post(n, "/limits/changes", map[string]any{"changes": changes}, new(callers.ChangeResult))
}

func overrideFor(i int, limit, amount string) callers.Change {
	return callers.Change{
		Action: callers.Set, Limit: limit, For: map[string]string{"identity.id": userID(i)}, Amount: amount, Why: "agreed in ticket 12345",
	}
}

func createKeys(b *testing.B, v webClient, n *harness.Node, users int) []string {
	b.Helper()
	keys := make([]string, users)
	forEach(b, users, func(i int) error {
		var made callers.NewKey
		err := v.post(n, "/api-keys", callers.KeyRequest{ID: userID(i), Expires: "90d"}, &made)
		keys[i] = made.Secret
		return err
	})
	return keys
}

// forEach runs do for 0 to n-1, eight at a time.
func forEach(b *testing.B, n int, do func(i int) error) {
	b.Helper()
	var next atomic.Int64
	errs := make([]error, 8)
	loadgen.Workers(len(errs), func(w int) {
		for i := int(next.Add(1)) - 1; i < n && errs[w] == nil; i = int(next.Add(1)) - 1 {
			errs[w] = do(i)
		}
	})
	if err := cmp.Or(errs...); err != nil {
		b.Fatal(err)
	}
}

// percentile returns the p-th percentile in ms.
func percentile(all []time.Duration, p int) float64 {
	slices.Sort(all)
	return all[(len(all)*p+99)/100-1].Seconds() * 1000
}

// BenchmarkChangeSpreads measures how long an override or revocation takes to reach ten gateways
// with --state, under 1,000 requests per second. Polling adds up to 5 ms.
//
//	go test ./e2e -run '^$' -bench ChangeSpreads -benchtime 1x
func BenchmarkChangeSpreads(b *testing.B) {
	const others, changes, rate = 1000, 200, 1000
	nodes := harness.Start(b, 10, harness.Options{Args: ordinaryPolicy(b, "keys: {}"), State: b.TempDir()}).Alive()
	v := newWebClient(b)
	keys := createKeys(b, v, nodes[0], others+changes)

	var (
		load           sync.WaitGroup
		served, failed atomic.Int64
		took           []time.Duration
	)
	ctx, stop := context.WithCancel(b.Context())
	defer load.Wait()
	defer stop()
	began, next := time.Now(), new(atomic.Int64)
	for range 32 {
		load.Go(func() {
			for p := (loadgen.Pacer{Began: began, For: time.Hour, Schedule: loadgen.Even(rate), Shared: next}); p.Next(ctx); {
				i := int(p.Number)
				if status, _, _ := v.get(b.Context(), gatewayURL(nodes[(i+i/others)%len(nodes)]), keys[i%others]); status == http.StatusOK {
					served.Add(1)
				} else {
					failed.Add(1)
				}
			}
		})
	}
	if b.N > 1 {
		b.Fatal("a key can be revoked only once, want -benchtime 1x")
	}
	for i := others; i < len(keys); i++ {
		time.Sleep(100 * time.Millisecond)
		took = append(took, timePropagation(b, v, nodes, i, keys[i]))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(percentile(took, 50), "p50-ms")
	b.ReportMetric(percentile(took, 99), "p99-ms")
	b.ReportMetric(percentile(took, 100), "max-ms")
	b.ReportMetric(float64(served.Load())/time.Since(began).Seconds(), "served/s")
	b.ReportMetric(float64(failed.Load()), "not-served")
}

// timePropagation overrides user i's limit or revokes key, and waits until all nodes apply that.
func timePropagation(b *testing.B, v webClient, nodes []*harness.Node, i int, key string) time.Duration {
	b.Helper()
	at, isRevocation := nodes[i/2%len(nodes)], i%2 == 1
	ctx, cancel := context.WithTimeout(b.Context(), harness.Hang)
	defer cancel()
	errs, shown, began := make([]error, len(nodes)+1), make([]time.Duration, len(nodes)), time.Now()
	concurrently(len(errs), func(n int) {
		switch {
		case n < len(nodes):
			errs[n] = launch.Poll(ctx, 5*time.Millisecond, func() error {
				status, h, err := v.get(ctx, gatewayURL(nodes[n]), key)
				if isRevocation && status == http.StatusUnauthorized || strings.Contains(h.Get("RateLimit-Policy"), `"rate";q=5000;`) {
					return nil
				}
				return cmp.Or(err, fmt.Errorf("%s serves %s with %d, %v", nodes[n].Name, userID(i), status, h))
			})
			shown[n] = time.Since(began)
		case isRevocation:
			errs[n] = v.post(at, "/api-keys/revoke", callers.Revocation{ID: userID(i)}, new(callers.RevokedKeys))
		default:
			errs[n] = v.change(at, overrideFor(i, "rate", "5000/m"))
		}
	})
	if err := cmp.Or(errs[len(nodes)], cmp.Or(errs...)); err != nil {
		b.Fatal(err)
	}
	return slices.Max(shown)
}

// BenchmarkFullLedger measures the cost of 100,000 overrides and 100,000 API keys in the ledger
// (the replicated settings). Three gateways serve the same callers:
//
//   - full has both in its ledger.
//   - file has only a key file. It is the CPU baseline.
//   - bare identifies callers by header. It is the peak RSS baseline.
//
// Each iteration sends one request per caller and gateway.
//
//	go test ./e2e -run '^$' -bench FullLedger -benchtime 3x
func BenchmarkFullLedger(b *testing.B) {
	const users, turn = 100_000, 5000
	serve := func(name, identities string) *harness.Node {
		n := harness.Serve(b, name, nil, nil, ordinaryPolicy(b, identities)...)
		n.WaitReady()
		return n
	}
	v, full := newWebClient(b), serve("full", "keys: {}")
	keys := createKeys(b, v, full, users)
	forEach(b, users/callers.MaxChanges, func(batch int) error {
		var changes []callers.Change
		for i := batch * callers.MaxChanges; len(changes) < callers.MaxChanges; i++ {
			changes = append(changes, overrideFor(i, "daily", fmt.Sprintf("quota %d per day", 20_000+i)))
		}
		return v.change(full, changes...)
	})
	var list strings.Builder
	for i, key := range keys {
		fmt.Fprintf(&list, "- sha256: %s\n  id: %s\n", identity.HashKey(key), userID(i))
	}
	path := filepath.Join(b.TempDir(), "keys.yaml")
	writeFile(b, path, list.String())
	file, bare := serve("file", fmt.Sprintf("keys: {file: %q}", path)), serve("bare", "header: {id: X-Api-Key}")

	resident := map[*harness.Node]int{}
	pass := func() {
		for first := 0; first < users; first += turn {
			for _, n := range []*harness.Node{full, file, bare} {
				forEach(b, turn, func(k int) error {
					i := (first + k) * 7919 % users // avoids sequential access
					key, quota := keys[i], 10_000
					switch n {
					case full:
						quota = 20_000 + i
					case bare:
						key = userID(i)
					}
					status, h, err := v.get(b.Context(), gatewayURL(n), key)
					if status != http.StatusOK || !strings.Contains(h.Get("RateLimit-Policy"), fmt.Sprintf(`"daily";q=%d;`, quota)) {
						return cmp.Or(err, fmt.Errorf("%s serves %s with %d, %v; want 200 and a quota of %d",
							n.Name, userID(i), status, h, quota))
					}
					return err
				})
				resident[n] = max(resident[n], procField(b, fmt.Sprint("/proc/", n.Pid()), "status", "VmRSS")<<10)
			}
		}
	}
	pass() // makes the buckets
	clear(resident)
	withLedger, withFile, requests := -cpuTime(b, full.Pid()), -cpuTime(b, file.Pid()), 0.0
	for b.Loop() {
		pass()
		requests += users
	}
	withLedger, withFile = withLedger+cpuTime(b, full.Pid()), withFile+cpuTime(b, file.Pid())
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(withLedger.Microseconds())/requests, "cpu-µs/request-full")
	b.ReportMetric(float64(withFile.Microseconds())/requests, "cpu-µs/request-file")
	b.ReportMetric(float64(withLedger)/float64(withFile), "cpu-ratio")
	b.ReportMetric(float64(resident[bare])/1e6, "resident-MB-bare")
	b.ReportMetric(float64(resident[full]-resident[bare])/1e6, "more-resident-MB")
	b.ReportMetric((liveHeap(b, full)-liveHeap(b, bare))/1e6, "more-live-MB")
}

func cpuTime(tb testing.TB, pid int) (all time.Duration) {
	tb.Helper()
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err != nil || len(threads) == 0 {
		tb.Fatalf("process %d has no threads: %v", pid, err)
	}
	for _, path := range threads {
		text, err := os.ReadFile(path)
		if err != nil {
			tb.Fatal(err)
		}
		var running time.Duration
		if _, err := fmt.Sscan(string(text), &running); err != nil {
			tb.Fatalf("%s: %v", path, err)
		}
		all += running
	}
	return all
}

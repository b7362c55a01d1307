package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/chaos/loadgen"
)

// BenchmarkUsageAmongMillion measures noria usage on three nodes with a million keys, and its
// effect on check latency. The keys have two parts, so holders must scan for them.
//
//	go test ./e2e -run '^$' -bench UsageAmongMillion -benchtime 5x
func BenchmarkUsageAmongMillion(b *testing.B) {
	const users, paths, batch, limit = 250_000, 4, 500, "quota 10000 per month"
	var o harness.Options
	o.Args = append(o.Args,
		withPolicy(b, "identities: {keys: {}}\nlimits: {calls: {key: [identity.id, path], limit: "+limit+"}}", "calls")...)
	fleet := harness.Start(b, 3, o)
	nodes, clients := fleet.Alive(), fleet.Clients()
	check := func(i int) harness.Check {
		return harness.Check{Key: fmt.Sprintf("5:calls11:%s2:/%d", userID(i/paths), i%paths), Limit: limit}
	}
	forEach(b, users*paths/batch, func(n int) error {
		checks := make([]harness.Check, batch)
		for i := range checks {
			checks[i] = check(n*batch + i)
		}
		a, err := clients[n%len(clients)].CheckAll(b.Context(), checks...)
		if !a.Allowed {
			return cmp.Or(err, fmt.Errorf("checks are denied by %s", a.DeniedBy))
		}
		return err
	})

	var without, during, commands []time.Duration
	sendChecks := func(to *[]time.Duration) {
		for p := (loadgen.Pacer{Began: time.Now(), For: 2 * time.Second, Schedule: loadgen.Even(500)}); p.Next(b.Context()); {
			began := time.Now()
			if _, err := clients[int(p.Number)%len(clients)].Check(b.Context(), check(len(*to)*7919%(users*paths))); err != nil {
				b.Error(err)
			}
			*to = append(*to, time.Since(began))
		}
	}
	for b.Loop() {
		sendChecks(&without)
		var checking sync.WaitGroup
		checking.Go(func() { sendChecks(&during) })
		for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
			began, i := time.Now(), len(commands)
			out := runAt(b, nodes[i%len(nodes)], "usage", userID(i*7919%users), "--output", "json").Stdout
			commands = append(commands, time.Since(began))
			var u callers.Usage
			if err := json.Unmarshal([]byte(out), &u); err != nil || len(u.Limits) != paths || u.Limits[0].Spent == 0 {
				b.Errorf("noria usage prints %s, %v; want %d buckets that have been used", out, err, paths)
			}
		}
		checking.Wait()
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(percentile(commands, 50), "usage-p50-ms")
	b.ReportMetric(percentile(commands, 100), "usage-max-ms")
	b.ReportMetric(percentile(without, 99), "check-p99-ms-without")
	b.ReportMetric(percentile(during, 99), "check-p99-ms-beside")
}

package main

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/client"
)

var (
	journalFor  = flag.Duration("journal-for", 30*time.Second, "duration of each load of BenchmarkJournal; the default includes a snapshot of each node")
	journalKeys = flag.Int("journal-keys", userCount, "number of budgets in BenchmarkJournal")
)

// monthlyAmount is the size of each budget. No load uses it up.
const monthlyAmount = 1_000_000

// journalWarmUp is how long a load runs before it is measured. By then the nodes have dropped the holds of the checks that
// created the budgets, and have saved these.
const journalWarmUp = bucket.HoldFor + 2*time.Second

// monthlyScript is a monthly quota as it is usually written for Redis: the caller puts the month into the key.
const monthlyScript = `
local most, cost = tonumber(ARGV[1]), tonumber(ARGV[2])
local spent = redis.call('INCRBY', KEYS[1], cost)
if spent == cost then redis.call('EXPIRE', KEYS[1], 32 * 86400) end
if spent <= most then return {1, most - spent} end
return {0, most - redis.call('DECRBY', KEYS[1], cost)}`

// A journalled service writes each charge to the disks of two processes, and flushes them once a second. Its function start
// returns the IDs of its processes, which end with b.
type journalled struct {
	name  string
	start func(b *testing.B) (asker, []int)
}

// BenchmarkJournal measures the processor time of all server processes for a check of a monthly quota that is journalled twice.
// Noria answers when its heir has the charge. Redis answers at once, or after WAIT 1. All services get the same load: one check
// for each request, of a random one of 100,000 users. The callers' own time does not count. The last two services show the
// price of each promise: one has no journal, and the other does not wait for its heir either.
//
//	cd e2e/compare && go test -run '^$' -bench Journal/ordinary -benchtime 1x -v
func BenchmarkJournal(b *testing.B) {
	path, err := exec.LookPath("redis-server")
	if err != nil {
		b.Skip("there is no redis-server")
	}
	binary, err := buildNoria(b.Context(), b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	services := []journalled{journalledRedis(path, false), journalledRedis(path, true)}
	for _, nodes := range []int{2, 3} {
		services = append(services,
			journalledNoria(binary, nodes, "go-client", true, goClientAsker),
			journalledNoria(binary, nodes, "go-redis", true, goRedisAsker("sync")))
	}
	services = append(services,
		journalledNoria(binary, 2, "go-redis-no-state", false, goRedisAsker("sync")),
		journalledNoria(binary, 2, "go-redis-no-state-async", false, goRedisAsker("async")))
	for _, load := range []struct {
		name string
		rate float64
	}{{"ordinary", userRate}, {"highest", 0}} {
		b.Run(load.name, func(b *testing.B) {
			j := job{Load: spread, Callers: manyCallers, Of: manyCallers, Keys: *journalKeys, For: *journalFor, Rate: load.rate}
			costs := map[string]float64{}
			for _, s := range services {
				b.Run(s.name, func(b *testing.B) {
					costs[s.name] = measureJournalled(b, s, j)
					for _, other := range []string{"redis", "redis-wait"} {
						if costs[other] > 0 {
							b.ReportMetric(costs[s.name]/costs[other], "x-"+other)
						}
					}
				})
			}
		})
	}
}

// measureJournalled starts s, runs j once, and returns the servers' processor time for a check in microseconds.
func measureJournalled(b *testing.B, s journalled, j job) float64 {
	b.Helper()
	if b.N > 1 {
		b.Fatal("want -benchtime 1x; -journal-for sets the duration")
	}
	a, pids := s.start(b)
	keys := j.keys()
	must(b, primeKeys(b.Context(), a, j.limit(), keys))
	cs := newCallers(j, a, keys)
	run := func(d time.Duration) (used time.Duration) {
		cs.forget()
		used -= serverTime(b, pids)
		if j.Rate > 0 {
			must(b, cs.arrive(b.Context(), j, d))
		} else {
			cs.ask(b.Context(), d, endless)
		}
		return used + serverTime(b, pids)
	}
	run(min(j.For, journalWarmUp))
	used, sum := run(j.For), cs.sum()
	good := sum.Asked - sum.Failed
	if good == 0 || sum.Failed > sum.Asked/100 {
		b.Fatalf("%d of %d checks failed: %v", sum.Failed, sum.Asked, sum.Errors)
	}
	cost := float64(used.Microseconds()) / float64(good)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(cost, "server-us/check")
	b.ReportMetric(float64(good)/j.For.Seconds(), "checks/s")
	return cost
}

// serverTime returns the processor time that the processes have used.
func serverTime(b *testing.B, pids []int) (sum time.Duration) {
	b.Helper()
	for _, pid := range pids {
		t, err := processorTimeOf(pid)
		must(b, err)
		sum += t
	}
	return sum
}

func must(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// journalledRedis is a Redis and its replica, both with appendonly. If waits is true, a WAIT follows each script in one pipeline.
func journalledRedis(path string, waits bool) journalled {
	return journalled{map[bool]string{false: "redis", true: "redis-wait"}[waits], func(b *testing.B) (asker, []int) {
		saving := func() []string {
			return []string{"--appendonly", "yes", "--appendfsync", "everysec", "--dir", b.TempDir()}
		}
		primary, servers, err := startRedisPair(b.Context(), path, saving(), saving())
		b.Cleanup(func() { endAll(servers) })
		must(b, err)
		b.Cleanup(func() { _ = primary.client.Close() }) // no requests are in flight
		hash, err := primary.client.ScriptLoad(b.Context(), monthlyScript).Result()
		must(b, err)
		month := time.Now().Format("2006-01:")
		check := func(ctx context.Context, key string) (bool, error) {
			pipe := primary.client.Pipeline()
			script := pipe.EvalSha(ctx, hash, []string{month + key}, monthlyAmount, 1)
			if waits {
				pipe.Do(ctx, "WAIT", 1, 0)
			}
			if _, err := pipe.Exec(ctx); err != nil {
				return false, err
			}
			answer, err := script.Int64Slice()
			return err == nil && answer[0] == 1, err
		}
		return func(int, limit) ask { return check }, pidsOf(servers)
	}}
}

// A nodeAsker returns the ask function of a node.
type nodeAsker func(b *testing.B, s *served, node int) ask

// journalledNoria is a fleet, with --state if hasState is true. Its callers are spread over the nodes.
func journalledNoria(binary string, nodes int, way string, hasState bool, connect nodeAsker) journalled {
	return journalled{fmt.Sprintf("noria-%d-nodes-%s", nodes, way), func(b *testing.B) (asker, []int) {
		flags := make([][]string, nodes)
		for i := range flags {
			if hasState {
				flags[i] = []string{"--state", b.TempDir()}
			}
		}
		s, err := startServedEach(b.Context(), binary, nodes, func(i int) []string { return flags[i] })
		must(b, err)
		b.Cleanup(s.end)
		var asks []ask
		for i := range nodes {
			asks = append(asks, connect(b, s, i))
		}
		return func(caller int, _ limit) ask { return asks[caller%nodes] }, s.pids()
	}}
}

// goClientAsker asks a node with package transport/client.
func goClientAsker(b *testing.B, s *served, node int) ask {
	b.Helper()
	c, err := client.New(client.Config{Targets: []string{s.addrs[node].GRPC}})
	must(b, err)
	b.Cleanup(func() { _ = c.Close() }) // no requests are in flight
	monthly := bucket.Limit{Burst: monthlyAmount, Window: bucket.Month}
	return func(ctx context.Context, key string) (bool, error) {
		d, err := c.Check(ctx, bucket.Request{Key: key, Limit: monthly, Cost: 1, Durability: bucket.Sync})
		if err == nil && d.Degraded {
			err = errDegraded
		}
		return d.Allowed, err
	}
}

// goRedisAsker asks a node with the same client library as Redis.
func goRedisAsker(durability string) nodeAsker {
	return func(b *testing.B, s *served, node int) ask {
		b.Helper()
		c := redisClient(s.addrs[node].Redis)
		b.Cleanup(func() { _ = c.Close() }) // no requests are in flight
		monthly := fmt.Sprintf("quota %d per month", monthlyAmount)
		return func(ctx context.Context, key string) (bool, error) {
			answer, err := c.Do(ctx, "NORIA.CHECK", key, monthly, "DURABILITY", durability).Result()
			fields, _ := answer.(map[any]any)
			if fields["source"] == "degraded" {
				err = errDegraded
			}
			return fields["allowed"] == true, err
		}
	}
}

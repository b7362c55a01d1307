package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/flood"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An overloaded node sheds checks but not settlements or health checks, bounds its memory, and recovers.
func TestOverload(t *testing.T) {
	testtier.Long(t)
	node := harness.Serve(t, "a", nil, []string{"GOMAXPROCS=1"}, "--shed-after", "5ms")
	node.WaitReady()
	for name, send := range map[string]func(ctx context.Context, items int) flood.Tally{
		"http": func(ctx context.Context, items int) flood.Tally {
			return flood.HTTP(ctx, flood.Load{Addr: node.Addr.API, Conns: 200, For: 2 * time.Second, Wait: 20 * time.Second, Items: items})
		},
		"grpc": func(ctx context.Context, items int) flood.Tally {
			return flood.GRPC(ctx,
				flood.Load{Addr: node.Addr.GRPC, Conns: 4, Each: 250, For: 2 * time.Second, Wait: 20 * time.Second, Items: items})
		},
	} {
		meanwhile := make(chan error, 1)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { meanwhile <- probeCritical(ctx, node) }()
		got := overload(t, send)
		cancel()
		if err := <-meanwhile; err != nil {
			t.Errorf("%s: meanwhile %v", name, err)
		}
		if got.Shed == 0 || got.Good == 0 || got.Late > 0 || got.Broken > 0 {
			t.Errorf("%s: %v; want some decided, some rejected, and nothing else", name, got)
		}
		t.Logf("%s: %v", name, got)
	}
	if n := metric(t, node, "noria_requests_shed_total"); n == 0 {
		t.Error("no rejection is counted, want those that were seen")
	}
	if n := metric(t, node, `noria_requests_shed_total{entry="api",priority="give"}`); n != 0 {
		t.Errorf("%v settlements rejected, want none", n)
	}
	most := 256
	if os.Getenv(harness.RaceEnv) != "" {
		most = 1024 // the race detector needs several times as much
	}
	if rss := metric(t, node, "process_resident_memory_bytes "); rss > float64(most<<20) {
		t.Errorf("%v bytes in memory, want less than %d MiB", rss, most)
	}
	waitServing(t, node)
}

// overload grows the requests until the node sheds some, since a fast machine handles the first
// load. It returns the last result.
func overload(t *testing.T, send func(ctx context.Context, items int) flood.Tally) (got flood.Tally) {
	t.Helper()
	for _, items := range []int{10, 30, 100} {
		if got = send(t.Context(), items); got.Shed > 0 || got.Late > 0 || got.Broken > 0 {
			break
		}
		t.Logf("%d checks in a request are no overload: %v", items, got)
	}
	return got
}

// probeCritical sends requests that must never be shed, until ctx ends or one fails.
func probeCritical(ctx context.Context, node *harness.Node) error {
	client := &http.Client{Timeout: 20 * time.Second}
	for requests := 0; ctx.Err() == nil || requests == 0; requests++ {
		health, err := client.Get("http://" + node.Addr.Admin + "/healthz")
		if err != nil {
			return err
		}
		_ = health.Body.Close()
		settled, err := client.Post("http://"+node.Addr.API+"/v1/settle",
			"application/json", strings.NewReader(`{"key":"k","id":"none","cost":1}`))
		if err != nil {
			return err
		}
		_ = settled.Body.Close()
		if health.StatusCode != http.StatusOK || settled.StatusCode == http.StatusServiceUnavailable {
			return fmt.Errorf("health got %s, a settlement %s", health.Status, settled.Status)
		}
	}
	return nil
}

// At three times its closed-loop peak, a node keeps nearly that goodput. Run this on an idle machine:
//
//	go test ./e2e -run TestGoodput -v -soak
//
// The loads must differ only in rate. The node has a dedicated CPU, so that clients cannot starve
// it. The loads alternate and the median counts, because a VM's speed varies by a third within
// seconds. Over HTTP they share keys and connections, so that the overload pays for no new ones.
func TestGoodput(t *testing.T) {
	if !*soak {
		t.Skip("takes minutes of all CPUs; -soak runs it")
	}
	for _, way := range []struct {
		name       string
		open       func(*testing.T, *harness.Node, flood.Load) loadFunc
		peak, over flood.Load
	}{
		{"HTTP", overHTTP, flood.Load{Conns: 32}, flood.Load{Conns: 2000}},
		{"HTTP, 100 checks each", overHTTP, flood.Load{Conns: 16}, flood.Load{Conns: 500, Items: 100}},
		{"gRPC", overGRPC, flood.Load{Conns: 4, Each: 16}, flood.Load{Conns: 32, Each: 250}},
		{"gRPC, 100 checks each", overGRPC, flood.Load{Conns: 4, Each: 4, Items: 100}, flood.Load{Conns: 8, Each: 250, Items: 100}},
	} {
		t.Run(way.name, func(t *testing.T) {
			for _, c := range []struct {
				after string
				turns int
			}{{"0", 1}, {"500ms", 5}} {
				t.Run("shed after "+c.after, func(t *testing.T) {
					var node *harness.Node
					onDedicatedCPU(t, func() { node = harness.Serve(t, "a", nil, []string{"GOMAXPROCS=1"}, "--shed-after", c.after) })
					node.WaitReady()
					peak, over := way.peak, way.over
					peak.Items, peak.For, peak.Wait, over.For, over.Wait = over.Items, time.Second, time.Second, 3*time.Second, time.Second
					part := goodput(t, node, way.open(t, node, over), peak, over, c.turns)
					rss := metric(t, node, "process_resident_memory_bytes ") / (1 << 20)
					t.Logf("%.2f of the best, and %.0f MiB of memory", part, rss)
					if isMachineBusy() {
						t.Log("not verified: others have the machine's CPUs")
					} else if c.after != "0" && part < 0.9 {
						t.Errorf("goodput is %.2f of the best, want 0.9", part)
					}
					if rss > 512 {
						t.Errorf("%.0f MiB of memory, want at most 512", rss)
					}
					node.Kill()
				})
			}
		})
	}
}

// goodput returns the ratio of overload to peak throughput, by wall clock or CPU time. The higher
// counts, because other processes may use the node's CPU.
func goodput(t *testing.T, node *harness.Node, send loadFunc, peak, over flood.Load, turns int) float64 {
	t.Helper()
	send(t.Context(), peak) // warm up
	var parts, eachs []float64
	for range turns {
		waitIdle(t, node)
		best, cost := measureLoad(t, node, send, peak)
		over.Rate = int(3 * best.Goodput())
		got, costs := measureLoad(t, node, send, over)
		part, each := got.Goodput()/best.Goodput(), cost/costs
		t.Logf("at best %v; then %v; that is %.2f of it, %.2f by the node's CPU time", best, got, part, each)
		parts, eachs = append(parts, part), append(eachs, each)
	}
	t.Logf("%.2f by the wall clock, %.2f by the node's CPU time", median(parts), median(eachs))
	return max(median(parts), median(eachs))
}

type loadFunc func(context.Context, flood.Load) flood.Tally

// overHTTP opens the connections for the largest load. Smaller loads reuse them.
func overHTTP(t *testing.T, node *harness.Node, most flood.Load) loadFunc {
	t.Helper()
	most.Addr = node.Addr.API
	c, err := flood.Open(t.Context(), most)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c.Ask
}

func overGRPC(_ *testing.T, node *harness.Node, _ flood.Load) loadFunc {
	return func(ctx context.Context, l flood.Load) flood.Tally {
		l.Addr = node.Addr.GRPC
		return flood.GRPC(ctx, l)
	}
}

// measureLoad also returns the node's CPU seconds per timely decision.
func measureLoad(t *testing.T, node *harness.Node, send loadFunc, l flood.Load) (got flood.Tally, cost float64) {
	t.Helper()
	began := cpuSeconds(t, node)
	got = send(t.Context(), l)
	return got, (cpuSeconds(t, node) - began) / float64(got.Good)
}

func waitIdle(t *testing.T, node *harness.Node) {
	t.Helper()
	for end := time.Now().Add(harness.Hang); metric(t, node, "noria_calls_under_way ") > 0 ||
		metric(t, node, "noria_overloaded ") > 0; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the node is still busy after the load ended")
		}
	}
}

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

func isMachineBusy() bool {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return false
	}
	load := 0.0
	_, err = fmt.Sscan(string(b), &load)
	return err == nil && load > float64(runtime.NumCPU())+2
}

func cpuSeconds(t *testing.T, node *harness.Node) (s float64) {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", node.Pid()))
	if err != nil {
		testtier.Missing(t, "this system does not tell how long a process ran")
	}
	in := bufio.NewReader(strings.NewReader(string(b[strings.LastIndexByte(string(b), ')')+1:])))
	var user, system float64
	for i := range 13 {
		var word string
		if _, err := fmt.Fscan(in, &word); err != nil && err != io.EOF { //nolint:errorlint // Fscan returns it unwrapped
			t.Fatal(err)
		}
		if i == 11 {
			_, _ = fmt.Sscan(word, &user)
		}
		if i == 12 {
			_, _ = fmt.Sscan(word, &system)
		}
	}
	return (user + system) / 100
}

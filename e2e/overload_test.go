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

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/flood"
	"github.com/noriahq/noria/e2e/harness"
)

// A node gets more requests than it can handle, and is set to refuse after very short waits. Every check that it refuses
// gets the status for overload. In the meantime it answers settlements and health checks, and its memory is bounded.
// Afterwards it answers all checks.
func TestOverload(t *testing.T) {
	testtier.Long(t)
	node := harness.Serve(t, "a", nil, []string{"GOMAXPROCS=1"}, "--shed-after", "5ms")
	node.WaitReady()
	for name, ask := range map[string]func(ctx context.Context, items int) flood.Tally{
		"http": func(ctx context.Context, items int) flood.Tally {
			return flood.HTTP(ctx, flood.Load{Addr: node.Addr.API, Conns: 200, For: 2 * time.Second, Wait: 20 * time.Second, Items: items})
		},
		"grpc": func(ctx context.Context, items int) flood.Tally {
			return flood.GRPC(ctx, flood.Load{Addr: node.Addr.GRPC, Conns: 4, Each: 250, For: 2 * time.Second, Wait: 20 * time.Second, Items: items})
		},
	} {
		meanwhile := make(chan error, 1)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { meanwhile <- vital(ctx, node) }()
		got := overload(t, ask)
		cancel()
		if err := <-meanwhile; err != nil {
			t.Errorf("%s: meanwhile %v", name, err)
		}
		if got.Shed == 0 || got.Good == 0 || got.Late > 0 || got.Broken > 0 {
			t.Errorf("%s: %v; want some decided, some refused, and nothing else", name, got)
		}
		t.Logf("%s: %v", name, got)
	}
	if n := metric(t, node, "noria_requests_shed_total"); n == 0 {
		t.Error("no refusal is counted, want those that were seen")
	}
	if n := metric(t, node, `noria_requests_shed_total{entry="api",priority="give"}`); n != 0 {
		t.Errorf("%v settlements refused, want none", n)
	}
	most := 256
	if os.Getenv(harness.RaceEnv) != "" {
		most = 1024 // the race detector needs several times as much
	}
	if rss := metric(t, node, "process_resident_memory_bytes "); rss > float64(most<<20) {
		t.Errorf("%v bytes in memory, want less than %d MiB", rss, most)
	}
	waitAnswer(t, node)
}

// overload sends ever larger requests until the node refuses some, and returns the result of the last load. A fast machine
// handles the first load without long waits, and is right to refuse nothing.
func overload(t *testing.T, ask func(ctx context.Context, items int) flood.Tally) (got flood.Tally) {
	t.Helper()
	for _, items := range []int{10, 30, 100} {
		if got = ask(t.Context(), items); got.Shed > 0 || got.Late > 0 || got.Broken > 0 {
			break
		}
		t.Logf("%d checks in a request are no overload: %v", items, got)
	}
	return got
}

// vital sends requests that a node must never refuse, until ctx ends. It returns an error if one is refused.
func vital(ctx context.Context, node *harness.Node) error {
	client := &http.Client{Timeout: 20 * time.Second}
	for asked := 0; ctx.Err() == nil || asked == 0; asked++ {
		health, err := client.Get("http://" + node.Addr.Admin + "/healthz")
		if err != nil {
			return err
		}
		_ = health.Body.Close()
		settled, err := client.Post("http://"+node.Addr.API+"/v1/settle", "application/json", strings.NewReader(`{"key":"k","id":"none","cost":1}`))
		if err != nil {
			return err
		}
		_ = settled.Body.Close()
		if health.StatusCode != http.StatusOK || settled.StatusCode == http.StatusServiceUnavailable {
			return fmt.Errorf("health is answered %s, a settlement %s", health.Status, settled.Status)
		}
	}
	return nil
}

// An overloaded node keeps nearly its peak throughput. The test first measures how many checks are decided if
// callers wait for each answer. Then it offers three times as many, and nearly as many as before must be decided within
// a second. For comparison it also logs the result without shedding. Run it alone on the machine:
//
//	go test ./e2e -run TestGoodput -v -soak
//
// The two loads must differ only in the number of requests. So one processor is reserved for the node, and the clients
// use the others: otherwise the scheduler would give the node less time the more requests there are. Both loads are
// measured in turns, several times on one node, and the median counts, because the speed of a virtual machine's
// processor changes by a third within seconds. Over HTTP both loads use the same keys, and their connections are open
// all the time. Otherwise the larger load would also cost the node 2,000 new connections, and 1,000 keys instead
// of 32.
func TestGoodput(t *testing.T) {
	if !*soak {
		t.Skip("takes minutes of all processors; -soak runs it")
	}
	for _, way := range []struct {
		name       string
		open       func(*testing.T, *harness.Node, flood.Load) asker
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
					onOwnProcessor(t, func() { node = harness.Serve(t, "a", nil, []string{"GOMAXPROCS=1"}, "--shed-after", c.after) })
					node.WaitReady()
					peak, over := way.peak, way.over
					peak.Items, peak.For, peak.Wait, over.For, over.Wait = over.Items, time.Second, time.Second, 3*time.Second, time.Second
					part := goodput(t, node, way.open(t, node, over), peak, over, c.turns)
					rss := metric(t, node, "process_resident_memory_bytes ") / (1 << 20)
					t.Logf("%.2f of the best, and %.0f MiB of memory", part, rss)
					if isCrowded() {
						t.Log("not judged: others have the machine's processors")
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

// goodput alternates between the peak load and an overload at three times the rate that the peak load reached. It returns
// the ratio of their throughputs, by the wall clock or by the node's processor time, whichever is higher. If another process
// uses the node's processor, that is not the node's fault.
func goodput(t *testing.T, node *harness.Node, ask asker, peak, over flood.Load, turns int) float64 {
	t.Helper()
	ask(t.Context(), peak) // warm up
	var parts, eachs []float64
	for range turns {
		waitIdle(t, node)
		best, cost := measured(t, node, ask, peak)
		over.Rate = int(3 * best.Goodput())
		got, costs := measured(t, node, ask, over)
		part, each := got.Goodput()/best.Goodput(), cost/costs
		t.Logf("at best %v; then %v; that is %.2f of it, %.2f by the node's processor time", best, got, part, each)
		parts, eachs = append(parts, part), append(eachs, each)
	}
	t.Logf("%.2f by the wall clock, %.2f by the node's processor time", median(parts), median(eachs))
	return max(median(parts), median(eachs))
}

// An asker sends a load to a node.
type asker func(context.Context, flood.Load) flood.Tally

// overHTTP returns an asker with enough HTTP connections for the given load, which must be the largest. Smaller loads use
// some of them.
func overHTTP(t *testing.T, node *harness.Node, most flood.Load) asker {
	t.Helper()
	most.Addr = node.Addr.API
	c, err := flood.Open(t.Context(), most)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c.Ask
}

// overGRPC returns an asker over gRPC.
func overGRPC(_ *testing.T, node *harness.Node, _ flood.Load) asker {
	return func(ctx context.Context, l flood.Load) flood.Tally {
		l.Addr = node.Addr.GRPC
		return flood.GRPC(ctx, l)
	}
}

// measured sends l and returns the result, and the node's processor time for each decision in time, in seconds.
func measured(t *testing.T, node *harness.Node, ask asker, l flood.Load) (got flood.Tally, cost float64) {
	t.Helper()
	began := processorSeconds(t, node)
	got = ask(t.Context(), l)
	return got, (processorSeconds(t, node) - began) / float64(got.Good)
}

// waitIdle waits until node has no more requests to handle.
func waitIdle(t *testing.T, node *harness.Node) {
	t.Helper()
	for end := time.Now().Add(harness.Hang); metric(t, node, "noria_calls_under_way ") > 0 || metric(t, node, "noria_overloaded ") > 0; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the node is still busy when nobody asks any more")
		}
	}
}

// median returns the middle element of values.
func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

// isCrowded reports whether other processes than the test and its node want to use this machine.
func isCrowded() bool {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return false
	}
	load := 0.0
	_, err = fmt.Sscan(string(b), &load)
	return err == nil && load > float64(runtime.NumCPU())+2
}

// processorSeconds returns the seconds of processor time that node has used.
func processorSeconds(t *testing.T, node *harness.Node) (s float64) {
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

package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestStopHandsOffWhileDraining(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	began, over := make(chan struct{}), make(chan struct{})
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "first ")
		_ = http.NewResponseController(w).Flush()
		close(began)
		select {
		case <-over:
			_, _ = io.WriteString(w, "last")
		case <-r.Context().Done():
		}
	}))
	defer up.Close()
	other := harness.Serve(t, "b", nil, nil)
	other.WaitReady()
	node := harness.Serve(t, "a", []string{other.Addr.Gossip}, nil, "--upstream", up.URL, "--drain-timeout", "1m")
	node.WaitReady()
	ctx := testContext(t)
	waitStatus(ctx, t, other, "both nodes hold something", func(s cluster.Status) bool {
		return len(s.Members) == 2 && s.Members[0].Partitions > 0 && s.Wanted == 0
	})

	resp := make(chan string, 1)
	go func() {
		res, err := http.Get("http://" + node.Addr.HTTP)
		if err != nil {
			resp <- err.Error()
			return
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		resp <- fmt.Sprint(string(text), err)
	}()
	<-began
	node.Signal(syscall.SIGTERM)
	waitStatus(ctx, t, other, "the other node holds everything", func(s cluster.Status) bool { return s.Partitions == totalPartitions(s) })
	close(over)
	if got, want := <-resp, "first last<nil>"; got != want {
		t.Errorf("the client got %q, want %q", got, want)
	}
	if status := node.Wait(); status != 0 {
		t.Errorf("the node ended with status %d, want 0", status)
	}
}

func totalPartitions(s cluster.Status) (all int) {
	for _, m := range s.Members {
		all += m.Partitions
	}
	return all
}

func waitStatus(ctx context.Context, t *testing.T, n *harness.Node, what string, is func(cluster.Status) bool) {
	t.Helper()
	for {
		s, err := n.Status(ctx)
		if err == nil && is(s) {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("waiting until %s: %+v, %v", what, s, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func TestExitStatusReportsLostBuckets(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	start := func(t *testing.T, o harness.Options) *harness.Fleet {
		t.Helper()
		t.Parallel()
		fleet := harness.Start(t, 2, o)
		const limit = "quota 5 per day"
		key := fleet.KeyOf(fleet.Node("a"), "k", limit)
		if _, err := fleet.Node("a").HTTP().Check(testContext(t), harness.Check{Key: key, Limit: limit}); err != nil {
			t.Fatal(err)
		}
		return fleet
	}
	stop := func(t *testing.T, want int, nodes ...*harness.Node) {
		t.Helper()
		for _, n := range nodes {
			n.Signal(syscall.SIGTERM)
		}
		for _, n := range nodes {
			if status := n.Wait(); status != want {
				t.Errorf("%s exited with status %d, want %d", n.Name, status, want)
			}
		}
	}
	short := []string{"--drain-timeout", "3s"}
	t.Run("the peer is stalled", func(t *testing.T) {
		fleet := start(t, harness.Options{Args: short, Gateways: 1})
		fleet.Node("b").Pause()
		stop(t, 0, fleet.Node("c"))
		stop(t, 1, fleet.Node("a"))
	})
	t.Run("the buckets are saved", func(t *testing.T) {
		fleet := start(t, harness.Options{Args: short, State: t.TempDir()})
		fleet.Node("b").Pause()
		stop(t, 0, fleet.Node("a"))
	})
	t.Run("all stop together", func(t *testing.T) {
		stop(t, 0, start(t, harness.Options{Gateways: 1}).Alive()...)
	})
	t.Run("all stop in turn", func(t *testing.T) {
		for _, n := range start(t, harness.Options{Gateways: 1}).Alive() {
			stop(t, 0, n)
		}
	})
	t.Run("the peer has crashed", func(t *testing.T) {
		fleet := start(t, harness.Options{})
		fleet.Node("b").Kill()
		stop(t, 0, fleet.Node("a"))
	})
}

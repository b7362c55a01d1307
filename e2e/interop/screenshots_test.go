package interop

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/gateway/demo"
)

var shots = flag.Bool("shots", false, "take the pictures of the console that the README and the manual show")

// screenshotPath returns the absolute path of a picture in the repository. It skips the test unless
// -shots is set.
func screenshotPath(t *testing.T, path string) string {
	t.Helper()
	if !*shots {
		t.Skip("set -shots to take the pictures")
	}
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(root, path)
}

// TestShot takes the screenshot of the cluster for the README: four gateways with the sample policy
// under load, one of which has just joined.
func TestShot(t *testing.T) {
	dir := screenshotPath(t, "internal/admin/console")
	upstream := httptest.NewServer(demo.New(demo.Config{}))
	t.Cleanup(upstream.Close)
	policy := filepath.Join(t.TempDir(), "noria.yaml")
	sample := strings.ReplaceAll(harness.Run(t, nil, "config", "sample").Stdout, "http://127.0.0.1:9000", upstream.URL)
	if err := os.WriteFile(policy, []byte(sample), 0o600); err != nil {
		t.Fatal(err)
	}
	var nodes []*harness.Node
	join := func(name string) {
		nodes = append(nodes, joinNamed(t, "shop", name, nodes, "--config", policy, "--http", "127.0.0.1:0"))
		callModels(t, nodes[len(nodes)-1])
	}
	b := openBrowser(t)
	for _, name := range []string{"fra-1", "fra-2", "ams-1"} {
		join(name)
	}
	b.do(map[string]any{"do": "theme", "dark": false, "moving": true}, nil)
	b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console#fleet", "width": 1280, "height": 860}, nil)
	time.Sleep(60 * time.Second) // until the chart has data
	join("ams-2")
	b.until("four members", func(s *pageState) bool { _, healthy := s.health(); return len(healthy) == 4 && len(s.Arcs) == 4 })
	time.Sleep(12 * time.Second)
	b.do(map[string]any{"do": "shoot", "path": filepath.Join(dir, "fleet.png")}, nil)
}

// TestShotOfSpend takes the screenshot of budgets for the README.
func TestShotOfSpend(t *testing.T) {
	path := screenshotPath(t, "internal/admin/console/console.png")
	b, _ := openCompany(t)
	b.do(map[string]any{"do": "theme", "dark": false}, nil)
	b.do(map[string]any{"do": "shoot", "path": path}, nil)
}

// callModels sends Zipf-distributed users' calls to n until the test ends.
func callModels(t *testing.T, n *harness.Node) {
	users := strings.Fields("search-bot ann batch-jobs kim raj mobile-app eve bob lena omar")
	ctx, stop := context.WithCancel(context.Background())
	var calls sync.WaitGroup
	t.Cleanup(func() { stop(); calls.Wait() })
	calls.Go(func() {
		zipf := rand.NewZipf(rand.New(rand.NewPCG(1, rand.Uint64())), 2.2, 1.5, uint64(len(users)-1))
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			user, body := zipf.Uint64(), strings.NewReader(`{"model":"demo","messages":[{"role":"user","content":"Hi"}]}`)
			r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+n.Addr.HTTP+"/v1/chat/completions", body) // the URL is valid
			tier := []string{"enterprise", "pro", "pro", "free"}[min(user, 3)]
			r.Header = http.Header{
				"X-User": {users[user]}, "X-Tier": {tier}, "X-Forwarded-For": {fmt.Sprint("203.0.113.", 10+user)},
				"X-Demo-Output-Tokens": {"45"},
			}
			if resp, err := http.DefaultClient.Do(r); err == nil {
				_, _ = io.Copy(io.Discard, resp.Body) // only the traffic matters
				_ = resp.Body.Close()
			}
		}
	})
}

// TestShotOfSupport takes the screenshot for docs/tasks/support.md.
func TestShotOfSupport(t *testing.T) {
	path := screenshotPath(t, "docs/tasks/support.png")
	b, nodes := openBrowser(t), startTaskGateways(t, "support.md")
	b.do(map[string]any{"do": "theme", "dark": false}, nil)
	b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console", "width": 1280}, nil)
	b.until("how to log in", func(s *pageState) bool { return s.Desk != "" })
	b.do(map[string]any{"do": "unlock", "token": adminToken}, nil)
	key := b.createKey("ann", "search")
	wantSmallCall(t, nodes, key, 950, http.StatusOK)
	wantSmallCall(t, nodes, key, 10, http.StatusTooManyRequests)
	b.find("ann")
	b.click(`[data-limit=tokens] [data-kind=grant]`)
	b.fill("amount", "5000", "id", "ticket-123", "until", "7d", "why", "launch on Friday")
	b.send("Done")
	b.closeForm()
	wantSmallCall(t, nodes, key, 10, http.StatusOK)
	time.Sleep(6 * time.Second) // until the page refreshes
	b.click("#limitshead")      // takes the focus from the button
	b.do(map[string]any{"do": "shoot", "path": path, "full": true}, nil)
}

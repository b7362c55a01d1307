package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Memory stays within the bound in tuning.md during concurrent maximum-size LLM calls. With -soak,
// 1,000 calls take minutes and 10 GiB in $TMPDIR:
//
//	TEST_TIER=all go test ./e2e -run TestLargestBodies -v -soak
func TestLargestBodies(t *testing.T) {
	testtier.Long(t)
	calls := 60
	if *soak {
		calls = 1000
	}
	const each, bodyMemory = 100 << 10, 128 << 20 // as stated in tuning.md
	// All bodies must fit at once, and the default space is only a quarter of the free disk.
	bodyFiles := strconv.FormatInt(64<<30, 10)
	for _, c := range []struct {
		name string
		size int64
		most int64
	}{
		{"small bodies", 1 << 10, int64(calls)*each + 128<<20},
		{"large bodies", 10 << 20, int64(calls)*each + 128<<20 + 2*bodyMemory},
		{"largest bodies", 32 << 20, int64(calls)*each + 128<<20 + 2*bodyMemory + 4*32<<20},
	} {
		t.Run(c.name, func(t *testing.T) {
			up := &barrierUpstream{calls: int64(calls), all: make(chan struct{})}
			server := httptest.NewServer(up)
			defer server.Close()
			node := harness.Serve(t, "a", nil, nil, "--shed-after", "0", "--max-body-files", bodyFiles, "--config", policyFile(t, fmt.Sprintf(`
identities:
  header: {id: X-User}
  anonymous: deny
trusted_proxies: [127.0.0.1/32]
limits:
  client: {key: client.ip, limit: 100000/s}
  tokens: {key: client.ip, unit: llm_tokens, limit: 1000000000/s}
routes:
  chat: {path: /v1, kind: openai, upstreams: [%q], limits: [client, tokens], timeout: 1h}
`, server.URL)))
			node.WaitReady()
			idle := peakMemory(t, node)
			began := time.Now()
			var (
				clients sync.WaitGroup
				again   atomic.Int64 // retries
			)
			for i := range calls {
				clients.Go(func() {
					err := upload(t.Context(), node, strconv.Itoa(i), c.size)
					for ; errors.Is(err, errRetryLater); err = upload(t.Context(), node, strconv.Itoa(i), c.size) {
						again.Add(1)
						time.Sleep(time.Second) // as in Retry-After
					}
					if err != nil {
						t.Error(err)
						up.release() // unblocks the other calls
					}
				})
			}
			clients.Wait()
			peak := peakMemory(t, node)
			t.Logf("%d calls in progress with %d bytes each: %d MiB at most, %d MiB before, %d KiB for each call; the bound is %d MiB; %.0f s, %d sent again",
				up.arrived.Load(), c.size, peak>>20, idle>>20, (peak-idle)>>10/int64(calls), c.most>>20,
				time.Since(began).Seconds(), again.Load())
			if peak > c.most && os.Getenv(harness.RaceEnv) == "" {
				t.Errorf("%d MiB of memory, want at most %d", peak>>20, c.most>>20)
			}
		})
	}
}

// A barrierUpstream responds only after all calls have arrived.
type barrierUpstream struct {
	calls   int64
	arrived atomic.Int64
	once    sync.Once
	all     chan struct{}
}

func (g *barrierUpstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	if g.arrived.Add(1) == g.calls {
		g.release()
	}
	select {
	case <-g.all:
	case <-r.Context().Done():
	}
	_, _ = io.WriteString(w, `{"usage":{"prompt_tokens":1,"completion_tokens":1,"total_tokens":2}}`)
}

func (g *barrierUpstream) release() { g.once.Do(func() { close(g.all) }) }

// noTimeoutClient tolerates busy machines.
var noTimeoutClient = http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

var errRetryLater = errors.New("503 with Retry-After")

func upload(ctx context.Context, node *harness.Node, user string, size int64) error {
	const begin, end = `{"model":"m","max_tokens":1,"messages":[{"role":"user","content":"`, `"}]}`
	body := io.MultiReader(strings.NewReader(begin), io.LimitReader(endlessText{}, size-int64(len(begin+end))), strings.NewReader(end))
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+node.Addr.HTTP+"/v1/chat/completions", body)
	if err != nil {
		return err
	}
	r.ContentLength = size
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("X-User", user)
	res, err := noTimeoutClient.Do(r)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode == http.StatusServiceUnavailable && res.Header.Get("Retry-After") == "1" {
		return errRetryLater
	}
	if err != nil || res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s, %w", res.Status, text, err)
	}
	return nil
}

type endlessText struct{}

func (endlessText) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = "words "[i%6]
	}
	return len(p), nil
}

// peakMemory returns node's peak RSS in bytes.
func peakMemory(t *testing.T, node *harness.Node) int64 {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", node.Pid()))
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(text)
	if found == nil {
		t.Fatalf("no VmHWM in %s", text)
	}
	kilobytes, err := strconv.ParseInt(string(found[1]), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return kilobytes << 10
}

package e2e

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// secret is the API key of the only user.
const secret = "sk-e2e-3f2a"

// chatModel streams OpenAI responses of random length, and counts the tokens sent.
type chatModel struct {
	*httptest.Server
	sent atomic.Int64
}

// newModel starts a chatModel. The prompt and each event count as one token.
func newModel(t *testing.T) *chatModel {
	m := &chatModel{}
	m.Server = httptest.NewServer(http.HandlerFunc(m.serve))
	t.Cleanup(m.Close)
	return m
}

func (m *chatModel) serve(w http.ResponseWriter, r *http.Request) {
	var call struct {
		Most int64 `json:"max_tokens"`
	}
	if err := json.NewDecoder(r.Body).Decode(&call); err != nil || call.Most < 1 {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	m.sent.Add(1)
	w.Header().Set("Content-Type", "text/event-stream")
	n := 1 + rand.Int64N(call.Most)
	const pieces = 8
	for i := range int64(pieces) {
		some := n*(i+1)/pieces - n*i/pieces
		m.sent.Add(some)
		for range some {
			// By the gateway's rule for broken streams, four bytes count as a token.
			_, _ = fmt.Fprint(w, `data: {"object":"chat.completion.chunk","choices":[{"index":0,"delta":{"content":"abcd"}}]}`+"\n\n")
		}
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		select {
		case <-time.After(time.Duration(rand.IntN(20)) * time.Millisecond):
		case <-r.Context().Done():
			return
		}
	}
	_, _ = fmt.Fprintf(w,
		`data: {"object":"chat.completion.chunk","choices":[],"usage":{"prompt_tokens":1,"completion_tokens":%d,"total_tokens":%d}}`+
			"\n\ndata: [DONE]\n\n", n, n+1)
}

// policyFile writes text to a file, replacing KEYS with a key file's path.
func policyFile(t testing.TB, text string) string {
	t.Helper()
	dir := t.TempDir()
	sum := sha256.Sum256([]byte(secret))
	keys := filepath.Join(dir, "keys.yaml")
	writeFile(t, keys, fmt.Sprintf("keys:\n  - {sha256: %s, id: ann, tier: pro}\n", hex.EncodeToString(sum[:])))
	path := filepath.Join(dir, "noria.yaml")
	writeFile(t, path, strings.ReplaceAll(text, "KEYS", keys))
	return path
}

func writeFile(t testing.TB, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// 200 concurrent streams stay within their quota and leak no reservation while one node joins and
// another is killed.
func TestTokensThroughChange(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	const quota, most = 100_000, 300
	up := newModel(t)
	o := raceOptions()
	o.Args = append(o.Args, "--config", policyFile(t, fmt.Sprintf(`
identities:
  keys: {file: KEYS}
limits:
  tokens: {key: [identity.id], unit: llm_tokens, tiers: {pro: quota %d}, durability: sync}
routes:
  chat: {path: /v1, kind: openai, upstreams: [%q], limits: [tokens]}
`, quota, up.URL)))
	fleet := harness.Start(t, 3, o)
	s := &streamClients{t: t, maxTokens: most, inFlight: map[string]int64{}}
	for _, n := range fleet.Alive() {
		s.addNode(n)
	}
	var callers sync.WaitGroup
	for range 200 {
		callers.Go(s.run)
	}
	for up.sent.Load() < quota/5 && s.firstError() == "" {
		time.Sleep(10 * time.Millisecond)
	}
	s.addNode(fleet.Join("d"))
	for up.sent.Load() < quota/2 && s.firstError() == "" {
		time.Sleep(10 * time.Millisecond)
	}
	waitReplicas(t, fleet) // a starved b may have briefly lost quorum and be rebuilding them
	b := fleet.Node("b")
	unsettled := s.removeNode(b)                                // these streams will break, or end without a settlement
	unsettled += int64(metric(t, b, "noria_gateway_unsettled")) // these have ended
	unsettled += int64(metric(t, b, "noria_gateway_given_up_total"))
	b.Kill()
	callers.Wait()
	if why := s.firstError(); why != "" {
		t.Fatal(why)
	}
	spent := up.sent.Load()
	t.Logf("%d tokens sent in %d streams, %d broken by the kill", spent, s.completed.Load(), s.broken.Load())
	if spent > quota {
		t.Errorf("%d tokens were spent of %d", spent, quota)
	}
	s.waitSettled(fleet)
	for _, n := range fleet.Alive() {
		unsettled += int64(metric(t, n, "noria_gateway_given_up_total"))
		t.Logf("%v refunds were given up", metric(t, n, "noria_refunds_given_up_total"))
	}
	// Unsettled reservations stay spent.
	left, wasted := s.remaining(fleet.Alive()[0]), unsettled*(most+10)
	if left > quota-spent || left < quota-spent-wasted {
		t.Errorf("%d tokens are left of %d after %d were spent, want at most %d fewer than the rest", left, quota, spent, wasted)
	}
}

// remaining reads the remaining tokens from the rejection of an oversized request.
func (s *streamClients) remaining(n *harness.Node) (tokens int64) {
	s.t.Helper()
	body := `{"model":"m","max_tokens":10000000,"messages":[{"role":"user","content":"hi"}]}`
	r, err := http.NewRequestWithContext(testContext(s.t), http.MethodPost,
		"http://"+n.Addr.HTTP+"/v1/chat/completions", strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+secret)
	a, err := http.DefaultClient.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer a.Body.Close()
	if _, err := fmt.Sscan(a.Header.Get("X-RateLimit-Remaining-Tokens"), &tokens); err != nil ||
		a.StatusCode != http.StatusTooManyRequests {
		s.t.Fatalf("more than there ever is: %s %v, %v", a.Status, a.Header, err)
	}
	return tokens
}

// streamClients stream responses until the quota is exhausted.
type streamClients struct {
	t                 *testing.T
	maxTokens         int
	completed, broken atomic.Int64

	mu       sync.Mutex
	urls     []string         // guarded by mu
	inFlight map[string]int64 // by URL; guarded by mu
	error    string           // guarded by mu
}

func (s *streamClients) addNode(n *harness.Node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.urls = append(s.urls, "http://"+n.Addr.HTTP)
}

// removeNode stops using n and returns its number of in-flight streams.
func (s *streamClients) removeNode(n *harness.Node) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := s.urls[:0]
	for _, u := range s.urls {
		if u != "http://"+n.Addr.HTTP {
			kept = append(kept, u)
		}
	}
	s.urls = kept
	return s.inFlight["http://"+n.Addr.HTTP]
}

// begin picks a node for a stream. Call end afterward.
func (s *streamClients) begin() (url string, end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	url = s.urls[rand.IntN(len(s.urls))]
	s.inFlight[url]++
	return url, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.inFlight[url]--
	}
}

func (s *streamClients) firstError() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.error
}

func (s *streamClients) fail(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.error == "" {
		s.error = fmt.Sprintf(format, args...)
	}
}

func (s *streamClients) run() {
	client := &http.Client{Transport: &http.Transport{IdleConnTimeout: 2 * time.Second}}
	defer client.CloseIdleConnections()
	ctx := testContext(s.t)
	for s.firstError() == "" {
		if ctx.Err() != nil {
			s.fail("the quota is not used up after %v", 2*harness.Hang)
			return
		}
		url, end := s.begin()
		over := s.stream(ctx, client, url)
		end()
		if over {
			return
		}
	}
}

// stream makes one call and reports whether the quota is exhausted.
func (s *streamClients) stream(ctx context.Context, client *http.Client, url string) (over bool) {
	body := fmt.Sprintf(`{"model":"m","stream":true,"max_tokens":%d,"messages":[{"role":"user","content":"hi"}]}`, s.maxTokens)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/v1/chat/completions", strings.NewReader(body))
	if err != nil {
		s.fail("%v", err)
		return true
	}
	r.Header.Set("Authorization", "Bearer "+secret)
	r.Header.Set("Content-Type", "application/json")
	a, err := client.Do(r)
	if err != nil {
		s.broken.Add(1) // the node was killed
		return false
	}
	defer a.Body.Close()
	switch {
	case a.StatusCode == http.StatusOK:
		s.read(a.Body)
		return false
	case a.StatusCode == http.StatusTooManyRequests && a.Header.Get("X-RateLimit-Type") == "tokens" && a.Header.Get("Retry-After") == "1":
		time.Sleep(time.Second) // others will refund unused reservations
		return false
	case a.StatusCode == http.StatusTooManyRequests && a.Header.Get("X-RateLimit-Type") == "tokens":
		if a.Header.Get("X-Should-Retry") != "false" {
			s.fail("a quota that is used up was denied without x-should-retry: false: %v", a.Header)
		}
		return true
	case strings.HasPrefix(a.Header.Get("X-RateLimit-Type"), "degraded-"):
		time.Sleep(20 * time.Millisecond) // until the lost holder is replaced
		return false
	}
	respBody, _ := io.ReadAll(a.Body)
	s.fail("%s: %s %v %s", url, a.Status, a.Header, respBody)
	return true
}

func (s *streamClients) read(body io.Reader) {
	lines := bufio.NewScanner(body)
	for lines.Scan() {
		if lines.Text() == "data: [DONE]" {
			s.completed.Add(1)
			return
		}
		if strings.Contains(lines.Text(), `"usage"`) {
			s.fail("a client that did not ask for usage got %s", lines.Text())
		}
	}
	s.broken.Add(1)
}

func (s *streamClients) waitSettled(fleet *harness.Fleet) {
	s.t.Helper()
	for end := time.Now().Add(harness.Hang); ; time.Sleep(100 * time.Millisecond) {
		left := 0
		for _, n := range fleet.Alive() {
			now, err := n.Status(s.t.Context())
			if err != nil {
				s.t.Fatal(err)
			}
			left += now.Reservations + int(metric(s.t, n, "noria_gateway_unsettled"))
		}
		if left == 0 {
			return
		}
		if time.Now().After(end) {
			s.t.Fatalf("%d reservations are outstanding %v after the last stream", left, harness.Hang)
		}
	}
}

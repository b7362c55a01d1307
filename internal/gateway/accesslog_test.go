package gateway_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/gateway"
)

func withAccessLog(w io.Writer) func(*gateway.Config) {
	return func(c *gateway.Config) { c.AccessLog = w }
}

// accessLogLines parses the log once all goroutines are idle.
func accessLogLines(t *testing.T, log *syncBuffer) []map[string]any {
	t.Helper()
	synctest.Wait()
	var all []map[string]any
	for line := range strings.Lines(log.String()) {
		var one map[string]any
		if err := json.Unmarshal([]byte(line), &one); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		all = append(all, one)
	}
	return all
}

func TestAccessLogFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &syncBuffer{}
		r := newFixture(t, tokenPolicy+"  web: {path: /web, methods: [GET], anonymous: allow, upstreams: [\"http://up\"]}\n",
			hosts{"up": delayed(usageUpstream(11, 30))}, withAccessLog(log))
		began := time.Now().UTC()
		r.do("POST", "/v1/chat/completions?key=secret", chat(500, ""), "X-User", "ann")
		r.do("POST", "/v1/chat/completions", chat(5000, ""), "X-User", "ann")
		r.do("GET", "/nowhere", "")
		r.do("POST", "/v1/chat/completions", "nonsense", "X-User", "ann")
		r.do("GET", "/web", "")
		got := accessLogLines(t, log)
		for _, line := range got {
			if id, ok := line["id"]; ok && id == "" {
				t.Errorf("an empty id in %v", line)
			}
			delete(line, "id")
			delete(line, "bytes_out")
		}
		at := func(after time.Duration) string { return began.Add(after).Format(time.RFC3339Nano) }
		tokens := map[string]any{"input": 11.0, "cached": 0.0, "output": 30.0}
		want := []map[string]any{
			{
				"time": at(0), "route": "openai", "method": "POST", "path": "/v1/chat/completions", "status": 200.0,
				"client_ip": "192.0.2.7", "identity": "ann", "upstream": "up",
				"model": "m", "tokens": tokens, "usage": map[string]any{"input": 11.0, "output": 30.0},
				"bytes_in": float64(len(chat(500, ""))), "answer_ms": 1000.0, "took_ms": 1000.0,
			},
			{
				"time": at(time.Second), "route": "openai", "method": "POST", "path": "/v1/chat/completions",
				"status": 429.0, "client_ip": "192.0.2.7", "identity": "ann",
				"model": "m", "reason": "denied", "denied_by": "tokens", "needed": 5005.0, "left": 959.0,
				"bytes_in": float64(len(chat(5000, ""))), "took_ms": 0.0,
			},
			{"time": at(time.Second), "method": "GET", "path": "/nowhere", "status": 404.0, "reason": "no-route", "took_ms": 0.0},
			{
				"time": at(time.Second), "route": "openai", "method": "POST", "path": "/v1/chat/completions",
				"status": 400.0, "reason": "bad-request", "client_ip": "192.0.2.7", "identity": "ann",
				"bytes_in": 8.0, "took_ms": 0.0,
			},
			{
				"time": at(time.Second), "route": "web", "method": "GET", "path": "/web", "status": 400.0,
				"client_ip": "192.0.2.7", "tier": "anonymous", "upstream": "up", "answer_ms": 1000.0, "took_ms": 1000.0,
			},
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("the access log (-want +got):\n%s", diff)
		}
	})
}

func TestAccessLogCountsTokensAfterDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &syncBuffer{}
		r := newFixture(t, tokenPolicy, hosts{"up": usageUpstream(11, 30)}, withAccessLog(log))
		ctx, leave := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer leave()
		res, err := r.client.Do(r.request("POST", "/v1/chat/completions", chat(500, `,"stream":true`), "X-User", "ann").WithContext(ctx))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
		time.Sleep(3 * time.Second)
		got := accessLogLines(t, log)
		if len(got) != 1 || got[0]["client_left"] != true || got[0]["took_ms"].(float64) < 1500 {
			t.Fatalf("the access log is %v", got)
		}
		if tokens, _ := got[0]["tokens"].(map[string]any); tokens["estimated"] != true ||
			tokens["output"].(float64) < 2 || tokens["output"].(float64) > 20 {
			t.Errorf("the tokens of two events are %v", tokens)
		}
	})
}

func TestAccessLogEscapesAndTruncates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &syncBuffer{}
		r := newFixture(t, tokenPolicy, hosts{"up": usageUpstream(1, 1)}, withAccessLog(log))
		evil := "m\n{\"status\":200}\x1b[2J\u009b2J\u202e\U000e0041"
		body, err := json.Marshal(map[string]any{"model": evil, "messages": []any{}})
		if err != nil {
			t.Fatal(err)
		}
		r.do("POST", "/v1/%0A%1B%5B2J/"+strings.Repeat("ü", 500)+"/chat/completions", string(body), "X-User", `"},{"`)
		got := accessLogLines(t, log)
		if len(got) != 1 || got[0]["identity"] != `"},{"` || got[0]["model"] != evil {
			t.Fatalf("%d lines: %v", len(got), got)
		}
		if path := fmt.Sprint(got[0]["path"]); !strings.HasPrefix(path, "/v1/\n\x1b[2J/üüü") || len(path) > 260 ||
			strings.Contains(path, "\ufffd") {
			t.Errorf("the path is %q, want its beginning", path)
		}
		if text := strings.TrimSuffix(log.String(), "\n"); strings.ContainsFunc(text, func(r rune) bool {
			return r < ' ' || r == '\u009b' || r == '\u202e' || r == '\U000e0041'
		}) {
			t.Errorf("the line has characters that change a terminal: %q", text)
		}
	})
}

type blockingWriter struct {
	free chan struct{}
	mu   sync.Mutex
	got  bytes.Buffer // guarded by mu
}

func (s *blockingWriter) Write(p []byte) (int, error) {
	<-s.free
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.got.Write(p)
}

func TestAccessLogDropsLinesWhenBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &blockingWriter{free: make(chan struct{})}
		r := newFixture(t, tokenPolicy, hosts{"up": usageUpstream(1, 1)}, withAccessLog(log))
		began := time.Now()
		const sent = 6000
		for range sent {
			r.gateway.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/nowhere", nil))
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("requests took %v", took)
		}
		dropped := r.gateway.Stats().Unlogged
		close(log.free)
		synctest.Wait()
		log.mu.Lock()
		defer log.mu.Unlock()
		if n := bytes.Count(log.got.Bytes(), []byte("\n")); dropped == 0 || uint64(n)+dropped != sent {
			t.Errorf("%d lines are written and %d dropped of %d", n, dropped, sent)
		}
	})
}

type failingWriter struct {
	syncBuffer
	failing atomic.Bool
}

func (f *failingWriter) Write(p []byte) (int, error) {
	if f.failing.Load() {
		return 0, errors.New("no space left on device")
	}
	return f.syncBuffer.Write(p)
}

func TestAccessLogRecoversFromFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &failingWriter{}
		r := newFixture(t, tokenPolicy, hosts{"up": usageUpstream(1, 1)}, withAccessLog(log))
		for i, is := range []bool{false, true, false} {
			log.failing.Store(is)
			r.do("GET", fmt.Sprintf("/%d", i), "")
			synctest.Wait()
		}
		if got := accessLogLines(t, &log.syncBuffer); len(got) != 2 || got[0]["path"] != "/0" ||
			got[1]["path"] != "/2" || r.gateway.Stats().Unlogged != 1 {
			t.Errorf("%d are dropped, and the log is %v", r.gateway.Stats().Unlogged, got)
		}
	})
}

// Tokens are counted by route, model and tier, with bounded cardinality.
func TestTokensByModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
identities:
  header: {id: X-User, tier: X-Tier}
  anonymous: deny
trusted_proxies: [192.0.2.0/24]
routes:
  openai: {path: /v1, kind: openai, upstreams: ["http://up"]}
`, hosts{"up": usageUpstream(11, 30)})
		send := func(model, tier string) {
			if res, body := r.do("POST", "/v1/chat/completions", strings.Replace(chat(9, ""), `"m"`, `"`+model+`"`, 1),
				"X-User", "ann", "X-Tier", tier); res.StatusCode != http.StatusOK {
				t.Fatalf("%d %s", res.StatusCode, body)
			}
		}
		send("a", "free")
		send("a", "free")
		send("a", "pro")
		want := []gateway.Tokens{
			{Route: "openai", Model: "a", Tier: "free", Calls: 2, Input: 22, Output: 60},
			{Route: "openai", Model: "a", Tier: "pro", Calls: 1, Input: 11, Output: 30},
		}
		if diff := cmp.Diff(want, r.gateway.Tokens()); diff != "" {
			t.Errorf("tokens (-want +got):\n%s", diff)
		}
		send(strings.Repeat("long", 50), "free")
		for i := range 300 {
			send(fmt.Sprint("model-", i), "free")
		}
		calls, rest := uint64(0), uint64(0)
		for _, one := range r.gateway.Tokens() {
			calls += one.Calls
			if one.Model == "other" {
				rest += one.Calls
			}
		}
		if n := len(r.gateway.Tokens()); n > 202 || calls != 304 || rest < 100 {
			t.Errorf("%d counters for %d calls, %d of them under the name other", n, calls, rest)
		}
	})
}

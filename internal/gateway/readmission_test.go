package gateway_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// queuedPolicy has one slot at the given host, which gets a header of its own.
func queuedPolicy(kind, host string) string {
	return fmt.Sprintf(`
limits:
  slots: {unit: concurrency, limit: 1}
  calls: {limit: quota 100}
  bytes: {unit: bytes, limit: quota 100000000}
schedulers: {s: {limits: [slots]}}
routes: {r: {kind: %s, scheduler: s, limits: [calls, bytes], queue: {wait: 30s}, headers: {X-For: %[2]s}, upstreams: ["http://%[2]s"]}}
`, kind, host)
}

// A recordingServer takes a second per request, and records each one's query and body.
type recordingServer struct {
	t    *testing.T
	name string

	mu              sync.Mutex
	queries, bodies []string // guarded by mu
}

func (s *recordingServer) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if got := r.Header.Get("X-For"); got != s.name {
		s.t.Errorf("%s got the header for %q", s.name, got)
	}
	s.mu.Lock()
	s.queries, s.bodies = append(s.queries, r.URL.RawQuery), append(s.bodies, string(body))
	s.mu.Unlock()
	time.Sleep(time.Second)
}

// remainingOf returns what the RateLimit header reports for a limit.
func remainingOf(res *http.Response, name string) (n int) {
	_, rest, _ := strings.Cut(res.Header.Get("Ratelimit"), `"`+name+`";r=`)
	_, _ = fmt.Sscanf(rest, "%d", &n)
	return n
}

func TestWaitingRequestsGetCurrentUpstreams(t *testing.T) {
	const call = `{"model":"m","stream":true,"messages":[]}`
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, _ = io.WriteString(z, call)
	_ = z.Close()
	for name, c := range map[string]struct{ kind, body, encoding string }{
		"no body": {"http", "", ""}, "buffered": {"http", "small", ""}, "unread": {"http", strings.Repeat("x", 1<<20+1), ""},
		"edited": {"openai", call, ""}, "compressed": {"openai", zipped.String(), "gzip"},
		"mcp": {"mcp", `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"t"}}`, ""},
	} {
		for _, situation := range []string{"busy", "gone", "gone, HTTP/2"} { // requests wait for a first turn, or for another
			t.Run(name+", "+situation, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					old, current := &recordingServer{t: t, name: "old"}, &recordingServer{t: t, name: "new"}
					servers, want := hosts{"new": current}, 5
					if situation == "busy" {
						servers["old"], want = old, 4
					}
					r := newFixture(t, queuedPolicy(c.kind, "old"), servers)
					send := func(i int) *http.Response {
						client := &fixture{t: t, client: r.client}
						if strings.HasSuffix(situation, "HTTP/2") {
							client.client = r.http2()
						}
						res, body := client.do("POST", fmt.Sprint("/v1/chat/completions?", i), c.body, "Content-Encoding", c.encoding)
						if res.StatusCode != http.StatusOK {
							t.Errorf("request %d got %d: %s", i, res.StatusCode, body)
						}
						return res
					}
					var all sync.WaitGroup
					for i := range 5 {
						all.Go(func() { send(i) })
						time.Sleep(20 * time.Millisecond)
					}
					for _, host := range []string{"old", "new", "new"} {
						if err := r.gateway.Use(parse(t, queuedPolicy(c.kind, host))); err != nil {
							t.Fatal(err)
						}
						time.Sleep(20 * time.Millisecond)
					}
					all.Wait()
					r.wantSettled()
					if got := current.queries; len(got) != want || !slices.IsSorted(got[1:]) { // the first to rejoin finds the slot free
						t.Fatalf("the new upstream got the requests %v, want %d in the order of arrival", got, want)
					}
					sixth := send(5) // has not waited
					r.wantSettled()
					seventh := send(6)
					if len(slices.Compact(current.bodies)) != 1 {
						t.Errorf("readmitted requests have other bodies than a new one: %.200q", current.bodies)
					}
					if used := 100 - remainingOf(sixth, "calls"); used != 6 {
						t.Errorf("six requests were charged %d calls", used)
					}
					each := remainingOf(sixth, "bytes") - remainingOf(seventh, "bytes")
					if used := 100000000 - remainingOf(sixth, "bytes"); c.encoding == "" && c.body != "" && used/each != 6 {
						t.Errorf("six requests of %d bytes were charged %d", each, used)
					}
				})
			})
		}
	}
}

// A readmitted request has the body edits of the current policy, and none of the previous one.
func TestWaitingRequestsGetCurrentEdits(t *testing.T) {
	const call = `{"model":"m","stream":true}`
	policyWith := func(options, host string) string {
		return fmt.Sprintf(`
limits:
  slots: {unit: concurrency, limit: 1}
  tokens: {unit: llm_tokens, limit: quota 1000000}
schedulers: {s: {limits: [slots]}}
routes: {r: {kind: openai, llm: {%s}, scheduler: s, limits: [tokens], headers: {X-For: %s}, upstreams: ["http://%[2]s"]}}
`, options, host)
	}
	bodies := map[string]string{
		"include_usage: false":                    call,
		"include_usage: true":                     `{"stream_options":{"include_usage":true},"model":"m","stream":true}`,
		"reserve: strict, default_max_tokens: 77": `{"max_tokens":77,"stream_options":{"include_usage":true},"model":"m","stream":true}`,
	}
	for before := range bodies {
		for after, want := range bodies {
			synctest.Test(t, func(t *testing.T) {
				old, current := &recordingServer{t: t, name: "old"}, &recordingServer{t: t, name: "new"}
				r := newFixture(t, policyWith(before, "old"), hosts{"old": old, "new": current})
				var all sync.WaitGroup
				for range 2 { // the second one waits
					all.Go(func() { r.do("POST", "/v1/chat/completions", call) })
					time.Sleep(20 * time.Millisecond)
				}
				if err := r.gateway.Use(parse(t, policyWith(after, "new"))); err != nil {
					t.Fatal(err)
				}
				all.Wait()
				if !slices.Equal(current.bodies, []string{want}) {
					t.Errorf("after a reload from {%s} to {%s}, the upstream got %q, want %s", before, after, current.bodies, want)
				}
			})
		}
	}
}

func TestReloadsDoNotExtendWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, queuedPolicy("http", "gone"), nil)
		var reloads sync.WaitGroup
		defer reloads.Wait()
		reloads.Go(func() {
			for range 10 {
				time.Sleep(7 * time.Second)
				_ = r.gateway.Use(parse(t, queuedPolicy("http", "gone")))
			}
		})
		began := time.Now()
		if res, _ := r.do("GET", "/", ""); res.StatusCode < 500 || time.Since(began) > 31*time.Second {
			t.Errorf("got %d after %v, want a failure within queue.wait", res.StatusCode, time.Since(began))
		}
	})
}

func TestWaitingRequestsGetCurrentAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		old, host := s.serve("pods", respondWith("old"))
		r := newFixture(t, strings.Replace(queuedPolicy("http", "pods"), "kind:", "all_addresses: true, kind:", 1), nil, s.connect)
		time.Sleep(time.Second)
		_ = old.Close()
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				if res, body := r.do("GET", "/", ""); body != "new" {
					t.Errorf("got %d: %s", res.StatusCode, body)
				}
			})
		}
		time.Sleep(10 * time.Second)
		s.serve("pods", respondWith("new"))
		s.unlist("pods", host)
		all.Wait()
	})
}

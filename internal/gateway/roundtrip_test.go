package gateway_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/noriahq/noria/internal/gateway"
)

// The timeout runs only while the upstream neither reads nor responds.
func TestTimeoutBoundsUpstreamPauses(t *testing.T) {
	app := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		pause, _ := time.ParseDuration(r.URL.RawQuery)
		for err := error(nil); err == nil && r.Context().Err() == nil; {
			time.Sleep(pause)
			_, err = io.CopyN(io.Discard, r.Body, 2<<20)
		}
	})
	for _, scheme := range []string{"http", "h2c"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, "routes: {all: {upstreams: '"+scheme+"://up', timeout: 10s, retries: 0}}", hosts{"up": app})
			for _, c := range []struct {
				upstreamPause string
				body          io.Reader
				want          string
			}{
				{"9s", strings.NewReader(strings.Repeat("x", 5<<20)), "200 after 27s"},
				{"11s", strings.NewReader(strings.Repeat("x", 5<<20)), "504 after 10s"},
				{"0s", &slowBody{piece: strings.Repeat("x", 4000), left: 3, pause: 25 * time.Second, closed: make(chan struct{})}, "200 after 1m15s"},
			} {
				q, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://gateway/?"+c.upstreamPause, c.body)
				began := time.Now()
				res, err := r.http2().Do(q)
				if err != nil {
					t.Fatal(err)
				}
				_ = res.Body.Close()
				if got := fmt.Sprint(res.StatusCode, " after ", time.Since(began).Round(time.Second)); got != c.want {
					t.Errorf("%s with pauses of %s: %s, want %s", scheme, c.upstreamPause, got, c.want)
				}
			}
			time.Sleep(time.Minute) // for the handler
		})
	}
}

// Large bodies get HTTP/2 connections of their own, which later ones reuse. Small ones share one.
func TestLargeBodiesReuseConnections(t *testing.T) {
	for _, c := range []struct {
		size      int
		isChunked bool
		want      int64
	}{{60_000, false, 1}, {200_000, false, 4}, {200_000, true, 4}} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, "routes: {all: {upstreams: 'h2c://up', upstream_idle: 1m}}", hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				time.Sleep(time.Duration(min(len(r.URL.RawQuery), 1)) * time.Second)
			})})
			for range 3 {
				r.do("GET", "/", "")
				for range 3 {
					q := r.request("POST", "/?slow", strings.Repeat("x", c.size))
					if c.isChunked {
						q.ContentLength = -1
					}
					go func() {
						if res, err := r.client.Do(q); err == nil {
							_ = res.Body.Close()
						}
					}()
					time.Sleep(time.Millisecond)
				}
				r.do("GET", "/", "")
				time.Sleep(2 * time.Second)
			}
			if got := r.dialed.Load(); got != c.want {
				t.Errorf("%+v: %d connections", c, got)
			}
		})
	}
}

// A server that refuses every stream gets a bounded number of them, and a model call or an empty request even without retries.
func TestResendsAreBounded(t *testing.T) {
	for route, want := range map[string]int64{"retries: 0": 1, "retries: 1": 22, "retries: 0, kind: openai": 11, "retries: 0, path: /": 11} {
		synctest.Test(t, func(t *testing.T) {
			content := `{"model": "m", "messages": []}`
			if strings.Contains(route, "path") {
				content = ""
			}
			var streams atomic.Int64
			r := newFixture(t, "routes: {all: {upstreams: 'h2c://up', "+route+"}}", nil, func(c *gateway.Config) {
				c.Dial = func(context.Context, string, string) (net.Conn, error) {
					client, server := net.Pipe()
					go refuseStreams(server, &streams)
					return client, nil
				}
			})
			res, _ := r.do("POST", "/v1/chat/completions", content)
			if res.StatusCode != http.StatusBadGateway || streams.Load() != want {
				t.Errorf("%s: %d after %d streams, want 502 after %d", route, res.StatusCode, streams.Load(), want)
			}
			time.Sleep(time.Minute) // until the connection is idle
		})
	}
}

func refuseStreams(c net.Conn, count *atomic.Int64) {
	frames, refused := http2.NewFramer(c, c), make(chan uint32, 100)
	defer close(refused)
	go func() { // pipes are unbuffered
		_ = frames.WriteSettings()
		for id := range refused {
			_ = frames.WriteRSTStream(id, http2.ErrCodeRefusedStream)
		}
	}()
	_, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
	for err == nil {
		var f http2.Frame
		if f, err = frames.ReadFrame(); err == nil && f.Header().Type == http2.FrameHeaders {
			count.Add(1)
			refused <- f.Header().StreamID
		}
	}
}

// Beyond the gateway's bound, an HTTP/2 upload that waits gets a prompt 503, in a queue or at an upstream.
func TestWaitingUploadsAreBounded(t *testing.T) {
	for _, path := range []string{"/queued", "/hung"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, `
limits: {pace: {limit: 1/10s burst 1 queue 10}}
routes:
  queued: {upstreams: 'http://up', limits: [pace]}
  hung: {path: /hung, upstreams: 'http://up'}`, hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/hung" {
					time.Sleep(15 * time.Second)
				}
				_, _ = io.Copy(io.Discard, r.Body)
			})}, func(c *gateway.Config) { c.BodyMemory = 1 << 20 }) // two windows per client
			r.do("GET", "/queued", "")
			client, results := r.http2(), make(chan string)
			for range 3 {
				go func() {
					began := time.Now()
					res, err := client.Do(r.request("POST", path, strings.Repeat("x", 2<<20)))
					if err != nil {
						results <- err.Error()
						return
					}
					defer res.Body.Close()
					body, _ := io.ReadAll(res.Body)
					results <- fmt.Sprint(res.StatusCode, time.Since(began) < 4*time.Second, strings.Contains(string(body), "no-room"))
				}()
				time.Sleep(time.Millisecond)
			}
			if got := <-results + ", " + <-results + ", " + <-results; got != "503 true true, 200 false false, 200 false false" {
				t.Errorf("%s: the status, and whether it was prompt and for lack of room: %s", path, got)
			}
			time.Sleep(time.Minute) // for the handlers
		})
	}
}

// A client that reads only after its upload gets every kind of rejection.
func TestRejectedUploadIsDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "routes: {all: {path: /a, upstreams: 'http://up', max_body: 1MiB}}", hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
		})})
		for request, want := range map[string]string{"/b 5000000": "404", "/a 5000000": "413", "/a -1": "413"} {
			c, err := r.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			path, length, _ := strings.Cut(request, " ")
			q, response := r.request("POST", path, strings.Repeat("x", 5_000_000)), make(chan []byte)
			_, _ = fmt.Sscan(length, &q.ContentLength)
			go func() { // pipes are unbuffered
				all, _ := io.ReadAll(c)
				response <- all
			}()
			err = q.Write(c)
			_, _ = io.WriteString(c, "GET /a HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
			if got := string(<-response); err != nil || !strings.HasPrefix(got, "HTTP/1.1 "+want) {
				t.Errorf("%s: %v, and then %.200q", request, err, got)
			}
			_ = c.Close()
		}
	})
}

// After a 503, only MCP messages that run nothing go to another server.
func TestOnlyMCPUpkeepIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int64
		app := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			runs.Add(1)
			w.WriteHeader(map[bool]int{false: http.StatusServiceUnavailable, true: http.StatusForbidden}[r.URL.RawQuery != ""])
		})
		r := newFixture(t, "routes: {all: {kind: mcp, upstreams: ['http://one', 'http://two'], headers: {Authorization: key}}}", hosts{"one": app, "two": app})
		const list, call = `{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}`, `{"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": {"name": "t"}}`
		for _, c := range []struct {
			path, body string
			want       int64
		}{{"/", list, 2}, {"/", call, 1}, {"/", "[" + list + "," + call + "]", 1}, {"/?forbidden", call, 1}} {
			runs.Store(0)
			if r.do("POST", c.path, c.body, "OpenAI-Organization", "a"); runs.Load() != c.want {
				t.Errorf("%s to %s runs %d times, want %d", c.body, c.path, runs.Load(), c.want)
			}
		}
	})
}

// A streamed body that has met a 429 is still whole when a reload interrupts its wait for another turn.
func TestRequeuedStreamSurvivesReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		current := &recordingServer{t: t, name: "new"}
		withKey := strings.NewReplacer("headers: {", "headers: {Authorization: key, ")
		r := newFixture(t, withKey.Replace(queuedPolicy("http", "old")), hosts{"new": current, "old": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.Header().Set("Retry-After", "10")
			w.WriteHeader(http.StatusTooManyRequests)
		})})
		time.AfterFunc(time.Second, func() { _ = r.gateway.Use(parse(t, queuedPolicy("http", "new"))) })
		q := r.request("POST", "/", "an order")
		q.ContentLength = -1
		res, err := r.client.Do(q)
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
		if res.StatusCode != http.StatusOK || fmt.Sprint(current.bodies) != "[an order]" {
			t.Errorf("got %d, and the upstream %q", res.StatusCode, current.bodies)
		}
	})
}

// An https proxy is offered neither the upstream's name nor HTTP/2.
func TestEgressProxyHasItsOwnTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hellos := make(chan string, 1)
		r := newFixture(t, "routes: {all: {upstreams: 'https://up', upstream_tls: {name: internal}, retries: 0}}", nil, func(c *gateway.Config) {
			c.Proxy = http.ProxyURL(&url.URL{Scheme: "https", Host: "proxy"})
			c.Dial = func(ctx context.Context, _, to string) (net.Conn, error) {
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					_ = tls.Server(server, &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
						hellos <- fmt.Sprint(to, " ", h.ServerName, " ", h.SupportedProtos)
						return nil, io.EOF
					}}).HandshakeContext(ctx)
				}()
				return client, nil
			}
		})
		if res, _ := r.do("GET", "/", ""); res.StatusCode != http.StatusBadGateway || len(hellos) == 0 || <-hellos != "proxy:443 proxy []" {
			t.Errorf("got %d; the log:\n%s", res.StatusCode, r.log)
		}
	})
}

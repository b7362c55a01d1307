package gateway_test

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const largeBodyPolicy = `
identities:
  header: {id: X-User}
  anonymous: allow
trusted_proxies: [192.0.2.0/24]
limits:
  user: {key: [identity.id], limit: 1/h}
  model: {key: [identity.id, model], limit: 1/h}
  slots: {key: [identity.id], unit: concurrency, limit: 1}
  quota: {key: [identity.id], unit: llm_tokens, limit: quota 100 per day}
  rate: {key: [identity.id], unit: llm_tokens, limit: 100/h}
  much: {key: [identity.id], unit: llm_tokens, limit: 1000000/s}
routes:
  user: {path: /user, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up"], limits: [user]}
  model: {path: /model, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up"], limits: [model]}
  slots: {path: /slots, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up"], limits: [slots]}
  quota: {path: /quota, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up"], limits: [quota]}
  rate: {path: /rate, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up"], limits: [rate]}
  both: {path: /both, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up"], limits: [user, model]}
  much: {path: /much, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up"], limits: [much]}
  free: {path: /free, upstream_path: /, kind: openai, max_body: 1MiB, upstreams: ["http://up", "http://up"]}
  plain: {path: /plain, max_body: 1MiB, upstreams: ["http://up", "http://up"]}
  tools: {path: /tools, kind: mcp, max_body: 1MiB, upstreams: ["http://up"]}
`

// bodyOf returns a call of size bytes with nonrepeating text.
func bodyOf(size int, more string) string {
	var b strings.Builder
	fmt.Fprintf(&b, `{"model":"m","max_tokens":1%s,"messages":[{"role":"user","content":"`, more)
	const end = `"}]}`
	for i := 0; b.Len() < size-len(end); i++ {
		fmt.Fprintf(&b, "%d ", i)
	}
	return b.String()[:size-len(end)] + end
}

func (r *fixture) bufferedBytes() (memory, files int64) {
	s := r.gateway.Stats()
	return s.BodyMemory, s.BodyFiles
}

func echoBody(w http.ResponseWriter, r *http.Request) {
	b, err := io.ReadAll(r.Body)
	if err != nil || r.ContentLength >= 0 && int64(len(b)) != r.ContentLength {
		w.WriteHeader(http.StatusTeapot)
		return
	}
	_, _ = w.Write(b)
}

func TestBufferedBodiesArriveUnchanged(t *testing.T) {
	testtier.Slow(t)
	for _, where := range []struct {
		name          string
		memory, files int64
	}{{"memory", 64 << 20, -1}, {"files", 1, 64 << 20}} {
		t.Run(where.name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(echoBody)}, func(c *gateway.Config) {
					c.BodyMemory, c.BodyFiles, c.BodyDir = where.memory, where.files, dir
				})
				for _, size := range []int{100, 16<<10 - 1, 16 << 10, 16<<10 + 1, 128 << 10, 128<<10 + 1, 500_000, 1<<20 - 1, 1 << 20} {
					sent := bodyOf(size, "")
					for _, version := range []int{1, 2} {
						for _, announced := range []bool{true, false} {
							client := r.client
							if version == 2 {
								client = r.http2()
							}
							req := r.request("POST", "/free/v1/chat/completions", sent)
							if !announced {
								req.ContentLength = -1
							}
							res, err := client.Do(req)
							if err != nil {
								t.Fatal(err)
							}
							got, err := io.ReadAll(res.Body)
							_ = res.Body.Close()
							if err != nil || res.StatusCode != http.StatusOK || string(got) != sent {
								t.Errorf("%d bytes by HTTP/%d, announced %v: status %d, %d bytes back, %v",
									size, version, announced, res.StatusCode, len(got), err)
							}
						}
					}
				}
				if res, got := r.do("POST", "/tools", largeToolCall(500_000)); res.StatusCode != http.StatusOK ||
					got != largeToolCall(500_000) {
					t.Errorf("an MCP call: %d, %d bytes back", res.StatusCode, len(got))
				}
				if res, _ := r.do("POST", "/free/v1/chat/completions",
					bodyOf(1<<20+1, "")); res.StatusCode != http.StatusRequestEntityTooLarge {
					t.Errorf("one byte more than max_body: %d, want 413", res.StatusCode)
				}
				if m, f := r.bufferedBytes(); m != 0 || f != 0 {
					t.Errorf("%d bytes of memory and %d of files are held after the last call", m, f)
				}
			})
			if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
				t.Errorf("files left: %v, %v", left, err)
			}
		})
	}
}

func largeToolCall(size int) string {
	return `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"t","arguments":{"a":"` + strings.Repeat("a", size) + `"}}}`
}

// Adding or removing stream_options preserves the rest of the body. Compressed bodies arrive decompressed.
func TestLargeBodiesAreEdited(t *testing.T) {
	testtier.Slow(t)
	dir := t.TempDir()
	for _, memory := range []int64{64 << 20, 1} {
		synctest.Test(t, func(t *testing.T) {
			var seen []string
			r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				b, _ := io.ReadAll(r.Body)
				seen = append(seen, string(b))
				if strings.Contains(string(b), "stream_options") && r.Header.Get("X-Strict") != "" {
					w.WriteHeader(http.StatusBadRequest)
				}
			})}, func(c *gateway.Config) { c.BodyMemory, c.BodyDir = memory, dir })
			plain := bodyOf(500_000, `,"stream":true`)
			withUsage := `{"stream_options":{"include_usage":true},` + plain[1:]
			r.do("POST", "/much/v1/chat/completions", plain, "X-User", "a")
			r.do("POST", "/much/v1/chat/completions", plain, "X-User", "b", "X-Strict", "yes")
			var compressed bytes.Buffer
			z := gzip.NewWriter(&compressed)
			_, _ = io.WriteString(z, bodyOf(900_000, ""))
			_ = z.Close()
			r.do("POST", "/free/v1/chat/completions", compressed.String(), "Content-Encoding", "gzip")
			want := []string{withUsage, withUsage, plain, bodyOf(900_000, "")}
			if len(seen) != len(want) {
				t.Fatalf("with %d bytes of memory the upstream got %d requests, want %d", memory, len(seen), len(want))
			}
			for i := range want {
				if seen[i] != want[i] {
					t.Errorf("with %d bytes of memory request %d has %d bytes that begin %.60q, want %d and %.60q",
						memory, i, len(seen[i]), seen[i], len(want[i]), want[i])
				}
			}
			if m, f := r.bufferedBytes(); m != 0 || f != 0 {
				t.Errorf("%d bytes of memory and %d of files are held after the last call", m, f)
			}
		})
	}
}

func TestLargeBodiesAreRetried(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if calls.Add(1) == 1 {
				_, _ = io.CopyN(io.Discard, r.Body, 1000)
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			echoBody(w, r)
		})}, func(c *gateway.Config) { c.BodyMemory, c.BodyDir = 1, dir })
		sent := bodyOf(900_000, "")
		if res, got := r.do("POST", "/free/v1/chat/completions", sent); res.StatusCode != http.StatusOK ||
			got != sent || calls.Load() != 2 {
			t.Errorf("%d with %d bytes after %d tries, want 200 with all after 2", res.StatusCode, len(got), calls.Load())
		}
	})
}

// An exhausted caller is rejected before a large body or 100 Continue, unless the limit depends on the body.
func TestRejectedBeforeBody(t *testing.T) {
	testtier.Slow(t)
	const size = 400_000
	for _, c := range []struct {
		route string
		early bool
	}{{"user", true}, {"both", true}, {"slots", true}, {"quota", true}, {"model", false}, {"rate", false}} {
		for _, version := range []int{1, 2} {
			for _, way := range []string{"announced", "chunked", "expect"} {
				t.Run(fmt.Sprintf("%s/%d/%s", c.route, version, way), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						end, log := make(chan struct{}), &syncBuffer{}
						r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
							if c.route == "slots" {
								<-end
							}
							_, _ = io.WriteString(w, `{"usage":{"prompt_tokens":50,"completion_tokens":50,"total_tokens":100}}`)
						})}, func(c *gateway.Config) { c.AccessLog = log })
						path := "/" + c.route + "/v1/chat/completions"
						var first sync.WaitGroup
						first.Go(func() { r.do("POST", path, bodyOf(100, ""), "X-User", "ann") })
						if c.route != "slots" {
							first.Wait()
						}
						synctest.Wait()
						time.Sleep(time.Second) // wait for settlement

						sent := &countingReader{Reader: strings.NewReader(bodyOf(size, ""))}
						req := r.request("POST", path, "", "X-User", "ann")
						req.Body, req.ContentLength = sent, size
						switch way {
						case "chunked":
							req.ContentLength = -1
						case "expect":
							req.Header.Set("Expect", "100-continue")
						}
						client := r.client
						if version == 2 {
							client = r.http2()
						}
						client.Transport.(*http.Transport).ExpectContinueTimeout = time.Minute
						res, err := client.Do(req)
						if err != nil {
							t.Fatal(err)
						}
						text, _ := io.ReadAll(res.Body)
						_ = res.Body.Close()
						if res.StatusCode != http.StatusTooManyRequests || res.Header.Get("Retry-After") == "" {
							t.Errorf("%d %s with Retry-After %q, want 429 with one", res.StatusCode, text, res.Header.Get("Retry-After"))
						}
						if c.early && way == "expect" && sent.read.Load() > 0 {
							t.Errorf("%d bytes were sent though the client waited for a 100", sent.read.Load())
						}
						time.Sleep(time.Second)
						if read := bytesIn(t, log, http.StatusTooManyRequests); c.early == (read == size) || c.early && read > 140_000 {
							t.Errorf("rejected after %d bytes were read", read)
						}
						close(end)
						first.Wait()
						r.wantSettled()
					})
				})
			}
		}
	}
}

// A client that reads only after uploading still gets the rejection, and can reuse the connection.
func TestEarlyRejectionArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(hello)})
		r.do("POST", "/user/v1/chat/completions", bodyOf(100, ""), "X-User", "ann")
		conn, err := r.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		from := bufio.NewReader(conn)
		for i := range 2 {
			response := make(chan struct{})
			var text []byte
			go func() { // pipes are unbuffered
				defer close(response)
				if res, err := http.ReadResponse(from, nil); err == nil && res.StatusCode == http.StatusTooManyRequests {
					text, _ = io.ReadAll(res.Body)
				}
			}()
			const size = 900_000
			_, err := fmt.Fprintf(conn,
				"POST /user/v1/chat/completions HTTP/1.1\r\nHost: gateway\r\nX-User: ann\r\nContent-Length: %d\r\n\r\n%s",
				size, bodyOf(size, ""))
			<-response
			if err != nil || !strings.Contains(string(text), `limit \"user\"`) {
				t.Fatalf("request %d: %v, response %q, want all sent and a 429", i, err, text)
			}
		}
	})
}

// bytesIn returns bytes_in of the log line with the given status.
func bytesIn(t *testing.T, log *syncBuffer, status int) int64 {
	t.Helper()
	for line := range strings.Lines(log.String()) {
		var entry struct {
			Status int   `json:"status"`
			In     int64 `json:"bytes_in"`
		}
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatal(err)
		}
		if entry.Status == status {
			return entry.In
		}
	}
	t.Fatalf("no request has the status %d: %s", status, log)
	return 0
}

type countingReader struct {
	io.Reader
	read atomic.Int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.read.Add(int64(n))
	return n, err
}

func (*countingReader) Close() error { return nil }

func TestLargeCallIsChargedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, strings.ReplaceAll(largeBodyPolicy, "user: {key: [identity.id], limit: 1/h}",
			"user: {key: [identity.id], limit: 3/h}"), hosts{"up": http.HandlerFunc(hello)})
		for i, want := range []int{200, 429, 429} { // the per-model limit needs the body
			res, body := r.do("POST", "/both/v1/chat/completions", bodyOf(500_000, ""), "X-User", "ann")
			if res.StatusCode != want || want == 429 && !strings.Contains(body, `limit \"model\"`) {
				t.Errorf("call %d: %d %s, want %d", i, res.StatusCode, body, want)
			}
		}
		for i, want := range []int{200, 200, 429} {
			if res, body := r.do("POST", "/user/v1/chat/completions", bodyOf(500_000, ""), "X-User", "ann"); res.StatusCode != want {
				t.Errorf("call %d of the remaining ones: %d %s, want %d", i, res.StatusCode, body, want)
			}
		}
	})
}

type countingLimiter struct {
	*cluster.Node
	checks atomic.Int64
}

func (a *countingLimiter) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	a.checks.Add(1)
	return a.Node.Check(ctx, r)
}

func TestSmallBodiesAreCheckedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l countingLimiter
		r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(hello)}, func(c *gateway.Config) {
			l.Node = c.Limiter.(*cluster.Node)
			c.Limiter = &l
		})
		for i, c := range []struct {
			size      int
			announced bool
			want      int64
		}{{100, true, 1}, {100, false, 1}, {128 << 10, true, 1}, {128 << 10, false, 1}, {128<<10 + 1, true, 2}, {128<<10 + 1, false, 2}} {
			req := r.request("POST", "/user/v1/chat/completions", bodyOf(c.size, ""), "X-User", strconv.Itoa(i))
			if !c.announced {
				req.ContentLength = -1
			}
			l.checks.Store(0)
			res, err := r.client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			_ = res.Body.Close()
			if got := l.checks.Load(); res.StatusCode != http.StatusOK || got != c.want {
				t.Errorf("a body of %d bytes, announced %v: status %d after %d checks, want 200 after %d",
					c.size, c.announced, res.StatusCode, got, c.want)
			}
		}
	})
}

// An emptyPeekLimiter reports no remaining tokens at cost 0, like a node that has leased them all.
type emptyPeekLimiter struct{ *cluster.Node }

func (m emptyPeekLimiter) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	d, err := m.Node.Check(ctx, r)
	if r.Cost == 0 {
		d.Remaining = 0
	}
	return d, err
}

func (m emptyPeekLimiter) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	ds, err := m.Node.CheckAll(ctx, rs)
	for i := range ds {
		if rs[i].Cost == 0 {
			ds[i].Remaining = 0
		}
	}
	return ds, err
}

func TestFalseEmptyPeekChargesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits:
  client: {key: client.ip, limit: 3/h}
  slots: {key: client.ip, unit: concurrency, limit: 2}
  tokens: {key: client.ip, unit: llm_tokens, limit: quota 1000000 per day}
routes:
  one: {path: /one, upstream_path: /, kind: openai, upstreams: ["http://up"], limits: [client]}
  all: {path: /all, upstream_path: /, kind: openai, upstreams: ["http://up"], limits: [client, slots, tokens]}
`, hosts{"up": http.HandlerFunc(hello)}, func(c *gateway.Config) { c.Limiter = emptyPeekLimiter{c.Limiter.(*cluster.Node)} })
		for i, path := range []string{"/one", "/all", "/all", "/one", "/all"} {
			want := http.StatusOK
			if i > 2 {
				want = http.StatusTooManyRequests
			}
			if res, text := r.do("POST", path+"/v1/chat/completions", bodyOf(500_000, "")); res.StatusCode != want {
				t.Errorf("call %d: %d %s, want %d", i, res.StatusCode, text, want)
			}
		}
		r.wantSettled()
	})
}

// A full store rejects large bodies with Retry-After, accepts small ones, and frees space on disconnect.
func TestBodyStoreFull(t *testing.T) {
	testtier.Slow(t)
	dir := t.TempDir()
	const size, clients, memory = 600_000, 10, 4 << 20 // half of the memory holds two bodies; the other half is for processing
	for _, c := range []struct {
		files int64
		fit   int
	}{{-1, 2}, {1_230_000, 3}} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(hello)}, func(g *gateway.Config) {
				g.BodyMemory, g.BodyFiles, g.BodyDir = memory, c.files, dir
			})
			var halves []*io.PipeWriter
			rejected := make(chan *http.Response, clients)
			for i := range clients {
				in, out := io.Pipe()
				halves = append(halves, out)
				req := r.request("POST", "/free/v1/chat/completions", "", "X-User", strconv.Itoa(i))
				req.Body, req.ContentLength = in, size
				go func() {
					if res, err := r.client.Do(req); err == nil {
						rejected <- res
					}
				}()
				go func() { _, _ = io.WriteString(out, bodyOf(size, "")[:size-10_000]) }()
				synctest.Wait()
			}
			if m, f := r.bufferedBytes(); m > memory/2 || m < size || f > max(c.files, 0) || f < c.files/3 {
				t.Errorf("unfinished bodies hold %d bytes of memory and %d of files", m, f)
			}
			if got := clients - len(rejected); got != c.fit {
				t.Errorf("%d of %d bodies have room, want %d", got, clients, c.fit)
			}
			for range len(rejected) {
				res := <-rejected
				if text, _ := io.ReadAll(res.Body); res.StatusCode != http.StatusServiceUnavailable ||
					res.Header.Get("Retry-After") != "1" || !strings.Contains(string(text), "--max-body-memory and --max-body-files") {
					t.Errorf("%d %s, want 503", res.StatusCode, text)
				}
				_ = res.Body.Close()
			}
			if res, text := r.do("POST", "/free/v1/chat/completions", bodyOf(10_000, "")); res.StatusCode != http.StatusOK {
				t.Errorf("a small call meanwhile: %d %s", res.StatusCode, text)
			}
			for _, out := range halves {
				_ = out.CloseWithError(io.ErrUnexpectedEOF) // the client disconnects
			}
			synctest.Wait()
			if m, f := r.bufferedBytes(); m != 0 || f != 0 {
				t.Errorf("%d bytes of memory and %d of files are held after all clients have disconnected", m, f)
			}
			if res, text := r.do("POST", "/free/v1/chat/completions", bodyOf(size, "")); res.StatusCode != http.StatusOK {
				t.Errorf("a large call afterwards: %d %s", res.StatusCode, text)
			}
		})
	}
}

func TestPlainBodiesStreamWhenStoreIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(echoBody)}, func(c *gateway.Config) {
			c.BodyMemory, c.BodyFiles = 1, -1
		})
		for _, size := range []int{10_000, 60_000, 900_000} {
			if res, got := r.do("POST", "/plain", bodyOf(size, "")); res.StatusCode != http.StatusOK || got != bodyOf(size, "") {
				t.Errorf("a body of %d bytes: %d with %d bytes back", size, res.StatusCode, len(got))
			}
		}
	})
}

func TestOneCallerCannotFillBodyStore(t *testing.T) {
	testtier.Slow(t)
	dir := t.TempDir()
	for _, most := range []struct{ memory, files int64 }{{6 << 20, -1}, {1, 3 << 20}} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(hello)}, func(c *gateway.Config) {
				c.BodyMemory, c.BodyFiles, c.BodyDir = most.memory, most.files, dir
			})
			const size = 600_000
			for range 10 {
				in, out := io.Pipe()
				defer out.Close()
				req := r.request("POST", "/free/v1/chat/completions", "", "X-User", "ann")
				req.Body, req.ContentLength = in, size
				go func() {
					if res, err := r.client.Do(req); err == nil {
						_ = res.Body.Close()
					}
				}()
				go func() { _, _ = io.WriteString(out, bodyOf(size, "")[:size-10_000]) }()
				synctest.Wait()
			}
			if res, text := r.do("POST", "/free/v1/chat/completions", bodyOf(size, ""), "X-User", "bob"); res.StatusCode != http.StatusOK {
				t.Errorf("bob's call with bounds %v: %d %s", most, res.StatusCode, text)
			}
		})
	}
}

func TestMissingBodyDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "gone")
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(hello)}, func(c *gateway.Config) {
			c.BodyMemory, c.BodyDir = 1<<20, dir
		})
		res, text := r.do("POST", "/free/v1/chat/completions", bodyOf(900_000, ""))
		if res.StatusCode != http.StatusServiceUnavailable || res.Header.Get("Retry-After") != "1" || strings.Contains(text, dir) {
			t.Errorf("%d %s, want 503 without the name of the directory", res.StatusCode, text)
		}
		for _, want := range []string{dir, "TMPDIR"} {
			if !strings.Contains(r.log.String(), want) {
				t.Errorf("the log does not name %s: %s", want, r.log)
			}
		}
		if res, text := r.do("POST", "/free/v1/chat/completions", bodyOf(200_000, "")); res.StatusCode != http.StatusOK {
			t.Errorf("a body that fits into memory: %d %s", res.StatusCode, text)
		}
	})
}

func TestStaleBodyFilesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"noria-body-123", "noria-state", "other"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("text"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(hello)}, func(c *gateway.Config) { c.BodyDir = dir })
		synctest.Wait()
	})
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 2 || left[0].Name() != "noria-state" || left[1].Name() != "other" {
		t.Errorf("%v are left, %v; want noria-state and other", left, err)
	}
}

func TestBodyIsFreedWhileResponseStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, largeBodyPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			_ = http.NewResponseController(w).Flush()
			time.Sleep(time.Minute)
		})})
		res, err := r.client.Do(r.request("POST", "/free/v1/chat/completions", bodyOf(900_000, "")))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		synctest.Wait()
		if m, f := r.bufferedBytes(); m != 0 || f != 0 {
			t.Errorf("%d bytes of memory and %d of files are held while the response streams", m, f)
		}
	})
}

// The default body memory suffices for the default max_body, even without a disk to spill to.
func TestLLMRoutesAccept32MiB(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	const most = 32 << 20
	synctest.Test(t, func(t *testing.T) {
		discard := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
		r := newFixture(t, `routes: {ai: {kind: anthropic, upstreams: ["http://up"]}}`, hosts{"up": discard},
			func(c *gateway.Config) { c.BodyFiles = -1 })
		const begin, end = `{"model":"m","messages":[{"role":"user","content":"`, `"}]}`
		for size, want := range map[int]int{most: http.StatusOK, most + 1: http.StatusRequestEntityTooLarge} {
			text := begin + strings.Repeat("a", size-len(begin)-len(end)) + end
			for _, length := range []int64{int64(size), -1} {
				req := r.request("POST", "/v1/messages", text)
				req.ContentLength = length
				res, err := r.client.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				_ = res.Body.Close()
				if res.StatusCode != want {
					t.Errorf("%d bytes, announced as %d: status %d, want %d", size, length, res.StatusCode, want)
				}
			}
		}
	})
}

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// 1,000 concurrent LLM streams complete, half of them to slow readers, while the API keeps serving.
func TestThousandStreams(t *testing.T) {
	testtier.Long(t)
	llm := &mockLLM{events: 10, every: time.Second}
	node := serveMockLLM(t, llm, time.Minute)
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	var clients, checks sync.WaitGroup
	for i := range 1000 {
		clients.Go(func() {
			if err := llm.stream(ctx, node.Addr.HTTP, i%2 == 0); err != nil {
				t.Errorf("client %d: %v", i, err)
			}
		})
	}
	served := 0
	checks.Go(func() {
		for client := node.HTTP(); ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
			a, err := client.Check(ctx, harness.Check{Key: "ann", Limit: "1000000/s"})
			if ctx.Err() != nil {
				return
			}
			if err != nil || !a.Allowed {
				t.Errorf("check %d beside the streams: %+v, %v", served, a, err)
				return
			}
			served++
		}
	})
	clients.Wait()
	cancel()
	checks.Wait()
	t.Logf("%d checks were served", served)
	if served < 10 {
		t.Errorf("%d checks were served beside the streams, want hundreds", served)
	}
}

// Stalled readers exhaust --max-calls until the gateway disconnects them.
func TestStoppedReaders(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const most = 4
	llm := &mockLLM{events: 1000, every: 100 * time.Millisecond}
	node := serveMockLLM(t, llm, time.Second, "--max-calls", fmt.Sprint(most))
	ctx := testContext(t)
	for range most {
		conn, _, err := llm.open(ctx, node.Addr.HTTP, true)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	var full *harness.Problem
	client := node.HTTP()
	if _, err := client.Check(ctx, harness.Check{Key: "ann", Limit: "5/s"}); !errors.As(err, &full) ||
		full.Status != http.StatusServiceUnavailable || !strings.Contains(full.Body, "--max-calls") {
		t.Errorf("a check beside as many calls as there may be: %v, want 503 and why", err)
	}
	for err := error(full); err != nil; time.Sleep(100 * time.Millisecond) {
		_, err = client.Check(ctx, harness.Check{Key: "ann", Limit: "5/s"})
		if ctx.Err() != nil {
			t.Fatalf("the API still rejects: %v", err)
		}
	}
	conn, _, err := llm.open(ctx, node.Addr.HTTP, false)
	if err != nil {
		t.Fatalf("the gateway still rejects: %v", err)
	}
	_ = conn.Close()
}

// A stream survives a gateway freeze that outlasts the upstream and client idle timeouts.
func TestFrozenGateway(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	llm := &mockLLM{events: 30, every: 100 * time.Millisecond}
	node := serveMockLLM(t, llm, time.Second)
	conn, resp, err := llm.open(testContext(t), node.Addr.HTTP, false)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	defer resp.Body.Close()
	node.Pause()
	time.Sleep(2 * time.Second)
	node.Resume()
	if text, err := io.ReadAll(resp.Body); err != nil || !strings.HasSuffix(string(text), streamEnd) {
		t.Errorf("read %d bytes: %v", len(text), err)
	}
}

type mockLLM struct {
	events int // per response
	every  time.Duration
	addr   string
}

const (
	// largeEventSize overflows the buffers between the gateway and a slow reader.
	largeEventSize = 96 << 10

	streamEnd = "data: [DONE]\n\n"
)

// serveMockLLM starts t and a gateway in front of it.
func serveMockLLM(tb testing.TB, t *mockLLM, idle time.Duration, args ...string) *harness.Node {
	tb.Helper()
	up := httptest.NewServer(t)
	tb.Cleanup(up.Close)
	t.addr = up.Listener.Addr().String()
	return serveModel(tb, t.addr, idle, args...)
}

// serveModel starts a gateway in front of addr.
func serveModel(tb testing.TB, addr string, idle time.Duration, args ...string) *harness.Node {
	tb.Helper()
	config := fmt.Sprintf(`{"limits": {"tokens": {"key": "client.ip", "unit": "llm_tokens", "limit": "1000000000/s"}},
		"routes": {"chat": {"path": "/v1", "kind": "openai", "upstreams": ["http://%s"], "limits": ["tokens"], "idle_timeout": "%v"}}}`,
		addr, idle)
	path := tb.TempDir() + "/noria.yaml"
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		tb.Fatal(err)
	}
	node := harness.Serve(tb, "a", nil, nil, append(args, "--shed-after", "0", "--config", path)...) // even on a slow machine
	node.WaitReady()
	return node
}

func (t *mockLLM) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call struct {
		Model string `json:"model"`
	}
	if err := json.NewDecoder(r.Body).Decode(&call); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	_ = clock.Sleep(r.Context(), rand.N(t.every)) // desynchronizes the streams
	w.Header().Set("Content-Type", "text/event-stream")
	for i := range t.events {
		size := 40
		if i == 0 && call.Model == "many-words" {
			size = largeEventSize
		}
		_, err := fmt.Fprintf(w,
			`data: {"object":"chat.completion.chunk","choices":[{"index":0,"delta":{"content":"%s"}}]}`+"\n\n",
			strings.Repeat("word", size/4))
		if err != nil || http.NewResponseController(w).Flush() != nil || clock.Sleep(r.Context(), t.every) != nil {
			return
		}
	}
	_, _ = io.WriteString(w, streamEnd)
}

// open starts a call and reads only the header. A slow client gets a large first event and a small
// receive buffer.
func (t *mockLLM) open(ctx context.Context, addr string, slow bool) (net.Conn, *http.Response, error) {
	var dialer net.Dialer
	model := "few-words"
	if slow {
		model = "many-words"
		dialer.Control = func(_, _ string, c syscall.RawConn) (err error) {
			_ = c.Control(func(fd uintptr) {
				// With loopback's segment size, the gateway's send buffer would hold megabytes.
				if err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1400); err == nil {
					err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 8<<10)
				}
			})
			return err
		}
	}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	body := fmt.Sprintf(`{"model":%q,"stream":true,"max_tokens":100000,"messages":[{"role":"user","content":"hello"}]}`, model)
	_, err = fmt.Fprintf(conn,
		"POST /v1/chat/completions HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	if err != nil {
		return conn, nil, err
	}
	resp, err := http.ReadResponse(bufio.NewReaderSize(conn, 1<<10), nil)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %s", resp.Status)
	}
	return conn, resp, err
}

// stream reads a whole response. A slow client reads 2 KB/s until the model has finished.
func (t *mockLLM) stream(ctx context.Context, addr string, slow bool) error {
	conn, resp, err := t.open(ctx, addr, slow)
	if conn != nil {
		defer conn.Close()
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var text strings.Builder
	for began := time.Now(); slow && time.Since(began) < time.Duration(t.events)*t.every; {
		if err := clock.Sleep(ctx, time.Second); err != nil {
			return err
		}
		if _, err := io.CopyN(&text, resp.Body, 2<<10); err != nil {
			return fmt.Errorf("after %d bytes and %v: %w", text.Len(), time.Since(began), err)
		}
	}
	if _, err := io.Copy(&text, resp.Body); err != nil {
		return fmt.Errorf("after %d bytes: %w", text.Len(), err)
	}
	if !strings.HasSuffix(text.String(), streamEnd) {
		return fmt.Errorf("%d bytes have no end", text.Len())
	}
	return nil
}

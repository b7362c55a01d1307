package gateway_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/cputime"
	"github.com/noriahq/noria/transport/peer"
)

// BenchmarkProxy compares the CPU time of a gateway with three limits and a plain ReverseProxy,
// subtracting the client and upstream from both.
func BenchmarkProxy(b *testing.B) {
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		_, _ = io.WriteString(w, "hello")
	}))
	defer up.Close()
	to, err := url.Parse(up.URL)
	if err != nil {
		b.Fatal(err)
	}
	text := strings.NewReplacer("http://up/base", up.URL,
		"192.0.2.0/24", "127.0.0.0/8", "100/h", "1000000/s", "50/h", "1000000/s", "60/h", "1000000/s").Replace(threeLimitPolicy)
	g, err := gateway.New(gateway.Config{Policy: parse(b, text), Limiter: standaloneNode(b)})
	if err != nil {
		b.Fatal(err)
	}
	limited := httptest.NewServer(g)
	defer limited.Close()
	plain := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to); r.SetXForwarded() },
		Transport: &http.Transport{
			ForceAttemptHTTP2: true, MaxIdleConns: 1024, MaxIdleConnsPerHost: 512, DisableCompression: true,
			ResponseHeaderTimeout: time.Minute,
		},
		FlushInterval: -1,
		BufferPool:    &plainBufferPool{},
	})
	defer plain.Close()

	const batch = 256
	var spent [3]time.Duration
	targets := [3][]*rawClient{dial(b, up.URL, 8), dial(b, plain.URL, 8), dial(b, limited.URL, 8)}
	for _, t := range targets {
		sendRequests(b, t, batch) // opens the connections and obtains leases
	}
	b.ResetTimer()
	for b.Loop() {
		for i, t := range targets {
			before := cputime.Used()
			sendRequests(b, t, batch)
			spent[i] += cputime.Used() - before
		}
	}
	n := float64(b.N * batch)
	b.ReportMetric(float64(spent[1]-spent[0])/n, "cpu-ns/plain")
	b.ReportMetric(float64(spent[2]-spent[0])/n, "cpu-ns/limited")
	b.ReportMetric(float64(spent[2]-spent[0])/float64(spent[1]-spent[0]), "limited/plain")
}

type plainBufferPool struct{ pool sync.Pool }

func (m *plainBufferPool) Get() []byte {
	if p, ok := m.pool.Get().(*[32 << 10]byte); ok {
		return p[:]
	}
	return make([]byte, 32<<10)
}

func (m *plainBufferPool) Put(p []byte) { m.pool.Put((*[32 << 10]byte)(p)) }

// A rawClient avoids http.Client, whose header parsing would be attributed to the proxy.
type rawClient struct {
	conn net.Conn
	in   *bufio.Reader
}

func dial(b *testing.B, url string, n int) []*rawClient {
	b.Helper()
	all := make([]*rawClient, n)
	for i := range all {
		c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = c.Close() })
		all[i] = &rawClient{c, bufio.NewReader(c)}
	}
	return all
}

func (c *rawClient) roundTrip() error {
	if _, err := io.WriteString(c.conn, "GET /path HTTP/1.1\r\nHost: gateway\r\nX-User: ann\r\nX-Tier: pro\r\n\r\n"); err != nil {
		return err
	}
	size, first := 0, true
	for {
		line, err := c.in.ReadSlice('\n')
		switch {
		case err != nil:
			return err
		case first && !bytes.HasPrefix(line, []byte("HTTP/1.1 200 ")):
			return fmt.Errorf("response is %q", line)
		case len(line) == 2:
			_, err := c.in.Discard(size)
			return err
		}
		first = false
		if n, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			if size, err = strconv.Atoi(string(bytes.TrimSpace(n))); err != nil {
				return err
			}
		}
	}
}

// sendRequests sends n requests in total, concurrently.
func sendRequests(b *testing.B, callers []*rawClient, n int) {
	b.Helper()
	ended := make(chan error, len(callers))
	for _, c := range callers {
		go func() {
			for range n / len(callers) {
				if err := c.roundTrip(); err != nil {
					ended <- err
					return
				}
			}
			ended <- nil
		}()
	}
	for range callers {
		if err := <-ended; err != nil {
			b.Fatal(err)
		}
	}
}

func standaloneNode(b testing.TB) *cluster.Node {
	b.Helper()
	tr, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
	if err != nil {
		b.Fatal(err)
	}
	n, err := cluster.New(cluster.Config{Name: "a", Transport: tr, Gossip: "127.0.0.1:0"})
	if err != nil {
		b.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	b.Cleanup(func() { stop(); <-ended })
	<-n.Ready()
	return n
}

// Rejections must be cheap during a flood.
func BenchmarkDenied(b *testing.B) {
	n := standaloneNode(b)
	text := strings.Replace(threeLimitPolicy, "192.0.2.0/24", "127.0.0.0/8", 1)
	g, err := gateway.New(gateway.Config{Policy: parse(b, text), Limiter: n, Node: n})
	if err != nil {
		b.Fatal(err)
	}
	r := httptest.NewRequestWithContext(context.Background(), http.MethodGet, "/", nil)
	r.RemoteAddr = "127.0.0.1:4711"
	r.Header.Set("X-User", "ann")
	r.Header.Set("X-Tier", "free")
	if _, err := n.Check(context.Background(), bucket.Request{Key: "warm", Limit: bucket.Limit{Burst: 1}, Cost: 1}); err != nil {
		b.Fatal(err)
	}
	w := discardWriter{http.Header{}}
	for range 3 {
		g.ServeHTTP(w, r) // uses up the limit; nobody listens upstream
	}
	b.ReportAllocs()
	for b.Loop() {
		clear(w.h)
		g.ServeHTTP(w, r)
	}
}

type discardWriter struct{ h http.Header }

func (d discardWriter) Header() http.Header { return d.h }

func (d discardWriter) Write(p []byte) (int, error) { return len(p), nil }

func (d discardWriter) WriteHeader(int) {}

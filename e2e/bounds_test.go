package e2e

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	ggzip "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noriapb"
)

func startGateway(t *testing.T, args ...string) *harness.Node {
	t.Helper()
	node := harness.Serve(t, "a", nil, nil, append([]string{"--upstream", "http://127.0.0.1:9"}, args...)...)
	node.WaitReady()
	return node
}

func waitServing(t *testing.T, node *harness.Node) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		err := sendCheck(t.Context(), node)
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

func sendCheck(ctx context.Context, node *harness.Node) error {
	body := strings.NewReader(`{"key":"k","limit":"1000000/s"}`)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+node.Addr.API+"/v1/check", body)
	if err != nil {
		return err
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", resp.Status)
	}
	return nil
}

// metric sums node's metrics that have the prefix name.
func metric(t *testing.T, node *harness.Node, name string) (sum float64) {
	t.Helper()
	resp, err := http.Get("http://" + node.Addr.Admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if rest, is := strings.CutPrefix(lines.Text(), name); is {
			n, err := strconv.ParseFloat(rest[strings.LastIndexByte(rest, ' ')+1:], 64)
			if err != nil {
				t.Fatal(err)
			}
			sum += n
		}
	}
	return sum
}

// waitGoroutines waits until node is back to about its earlier number of goroutines.
func waitGoroutines(t *testing.T, node *harness.Node, before float64) {
	t.Helper()
	now := 0.0
	for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if now = metric(t, node, "go_goroutines "); now <= before+25 {
			return
		}
	}
	t.Errorf("%v goroutines, %v before: want as many again", now, before)
}

func mustDial(t *testing.T, addr string) net.Conn {
	t.Helper()
	c, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestEveryPortClosesSlowClients(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	node := startGateway(t)
	before := metric(t, node, "go_goroutines ")
	ports := map[string]string{
		"api": node.Addr.API, "grpc": node.Addr.GRPC, "admin": node.Addr.Admin, "http": node.Addr.HTTP,
		"peer": node.Addr.Peer, "gossip": node.Addr.Gossip,
	}
	begins := []string{"P", "POST /v1/check HTTP/1.1\r\nHost: a\r\nX-", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00"}
	var all sync.WaitGroup
	for name, addr := range ports {
		for _, begin := range begins {
			c := mustDial(t, addr)
			all.Go(func() {
				_, _ = io.WriteString(c, begin) // the connection may be closed already
				_ = c.SetReadDeadline(time.Now().Add(40 * time.Second))
				began := time.Now()
				if _, err := io.Copy(io.Discard, c); isTimeout(err) {
					t.Errorf("%s: a client that sends %q is still waited for after %v", name, begin, time.Since(began))
				}
			})
		}
	}
	all.Wait()
	waitServing(t, node)
	waitGoroutines(t, node, before)
}

func isTimeout(err error) bool {
	n, is := err.(net.Error) //nolint:errorlint // io.Copy returns it unwrapped
	return is && n.Timeout()
}

func TestConnectionLimits(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, flag := range []string{"--max-conns", "--max-conns-per-client"} {
		t.Run(flag, func(t *testing.T) {
			node := startGateway(t, flag, "20")
			for name, addr := range map[string]string{"api": node.Addr.API, "grpc": node.Addr.GRPC, "http": node.Addr.HTTP} {
				first := mustDial(t, addr)
				var open, closed []net.Conn
				for range 100 {
					open = append(open, mustDial(t, addr))
				}
				for _, c := range open {
					_ = c.SetReadDeadline(time.Now().Add(2 * time.Second / 100))
					if _, err := io.ReadFull(c, make([]byte, 1)); err != nil && !isTimeout(err) {
						closed = append(closed, c)
					}
				}
				if rejected := metric(t, node, `noria_connections_refused_total{port="`+name+`"`); len(closed) < 75 || rejected != 81 {
					t.Errorf("%s: %d of 100 connections closed immediately, %v counted; want 81, where 20 may be open",
						name, len(closed), rejected)
				}
				if name == "api" {
					_, _ = io.WriteString(first, "GET /v1/status HTTP/1.1\r\nHost: a\r\n\r\n")
					_ = first.SetReadDeadline(time.Now().Add(10 * time.Second))
					if line, err := bufio.NewReader(first).ReadString('\n'); err != nil || !strings.HasPrefix(line, "HTTP/1.1 200") {
						t.Errorf("an accepted connection got %q, %v; want 200", line, err)
					}
				}
				for _, c := range append(open, first) {
					_ = c.Close()
				}
			}
			waitServing(t, node)
		})
	}
}

// An HTTP/2 rapid reset leaks nothing, whether or not the node closes the connection.
func TestRapidReset(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	node := startGateway(t)
	before := metric(t, node, "go_goroutines ")
	for _, addr := range []string{node.Addr.GRPC, node.Addr.HTTP} {
		c := mustDial(t, addr)
		_ = c.SetDeadline(time.Now().Add(30 * time.Second))
		go func() { _, _ = io.Copy(io.Discard, c) }()
		out := bufio.NewWriterSize(c, 64<<10)
		framer := http2.NewFramer(out, nil)
		_, _ = out.WriteString(http2.ClientPreface)
		_ = framer.WriteSettings()
		var block bytes.Buffer
		e := hpack.NewEncoder(&block)
		for _, f := range [][2]string{
			{":method", "POST"},
			{":scheme", "http"},
			{":path", noriapb.Noria_Check_FullMethodName},
			{":authority", "a"},
			{"content-type", "application/grpc"},
			{"te", "trailers"},
		} {
			_ = e.WriteField(hpack.HeaderField{Name: f[0], Value: f[1], Sensitive: true})
		}
		var err error
		for id := uint32(1); id < 40_000 && err == nil; id += 2 {
			_ = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block.Bytes(), EndHeaders: true})
			err = framer.WriteRSTStream(id, http2.ErrCodeCancel)
		}
		if isTimeout(err) {
			t.Errorf("%s: 20,000 streams opened and reset: the node takes no more, and does not say so", addr)
		}
		_ = c.Close()
	}
	waitServing(t, node)
	waitGoroutines(t, node, before)
}

func TestOversizedInputIsRejected(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	node := startGateway(t)
	huge := strings.Repeat("x", 1<<20)
	for name, addr := range map[string]string{"api": node.Addr.API, "admin": node.Addr.Admin, "http": node.Addr.HTTP} {
		c := mustDial(t, addr)
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		go func() { _, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\nX-Huge: "+huge+"\r\n\r\n") }()
		if line, err := bufio.NewReader(c).ReadString('\n'); err != nil || !strings.HasPrefix(line, "HTTP/1.1 431") {
			t.Errorf("%s: a header of a megabyte got %q, %v; want 431", name, line, err)
		}
	}
	var bomb bytes.Buffer
	z := gzip.NewWriter(&bomb)
	_, _ = io.Copy(z, io.LimitReader(zeros{}, 100<<20))
	_ = z.Close()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+node.Addr.API+"/v1/check", &bomb)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Encoding", "gzip")
	resp, err := http.DefaultClient.Do(r)
	if err != nil || resp.StatusCode != http.StatusUnsupportedMediaType {
		t.Errorf("a compressed body: %v, %v; want 415", resp, err)
	} else {
		_ = resp.Body.Close()
	}
	conn, err := grpc.NewClient("passthrough:///"+node.Addr.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(ggzip.Name)}} {
		_, err := noriapb.NewNoriaClient(conn).Check(t.Context(),
			&noriapb.CheckRequest{Key: strings.Repeat("k", 64<<20), Limit: "1/s"}, options...)
		if code := status.Code(err); code != codes.ResourceExhausted && code != codes.Unimplemented {
			t.Errorf("a call of 64 MiB, compressed: %v: %v; want RESOURCE_EXHAUSTED", len(options) > 0, err)
		}
	}
	if rss := metric(t, node, "process_resident_memory_bytes "); rss > 256<<20 {
		t.Errorf("%v bytes in memory after messages that are too large, want less than 256 MiB", rss)
	}
	waitServing(t, node)
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

package gateway_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/port/socket"
	"github.com/noriahq/noria/internal/testkit/cputime"
)

// BenchmarkStreamedEvent measures the CPU time and allocations that the gateway adds per LLM event,
// with 1,000 open streams. Events are sent one at a time, so the process idles in between, as in
// production.
//
//	go test ./internal/gateway -run '^$' -bench StreamedEvent -benchtime 100x
func BenchmarkStreamedEvent(b *testing.B) {
	const streams = 1000
	event := []byte(`data: {"id":"chatcmpl-BqT3Zk8","object":"chat.completion.chunk","created":1760000000,"model":"gpt-4o-2024-08-06","service_tier":"default",` +
		`"system_fingerprint":"fp_a288987b44","choices":[{"index":0,"delta":{"content":" word"},"logprobs":null,"finish_reason":null}],"usage":null}` + "\n\n")
	chunk := fmt.Appendf(nil, "%x\r\n%s\r\n", len(event), event)

	up, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = up.Close() })
	policy := strings.NewReplacer("http://up", "http://"+up.Addr().String(),
		"1000/h", "1000000000/s", "192.0.2.0/24", "127.0.0.0/8").Replace(tokenPolicy)
	g, err := gateway.New(gateway.Config{Policy: parse(b, policy), Limiter: standaloneNode(b)})
	if err != nil {
		b.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); _ = g.Run(ctx) }()
	b.Cleanup(func() { stop(); <-ended })
	front, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	server := gateway.NewServer(g, nil)
	go func() { _ = server.Serve(socket.Listener(front)) }() // it ends with the benchmark
	b.Cleanup(func() { _ = server.Close() })

	arrived := make(chan error, 1)
	open := func(addr string) []net.Conn {
		models := make([]net.Conn, streams)
		for i := range models {
			models[i] = openStream(b, up, addr, len(event), arrived)
		}
		return models
	}
	send := func(models []net.Conn) {
		for _, m := range models {
			if _, err := m.Write(chunk); err != nil {
				b.Fatal(err)
			}
			if err := <-arrived; err != nil {
				b.Fatal(err)
			}
		}
	}
	ways := [2][]net.Conn{open(up.Addr().String()), open(front.Addr().String())}
	var (
		spent  [2]time.Duration
		allocs [2]uint64
		before runtime.MemStats
		after  runtime.MemStats
	)
	for _, models := range ways {
		send(models)
	}
	for b.Loop() {
		for i, models := range ways {
			runtime.ReadMemStats(&before)
			began := cputime.Used()
			send(models)
			spent[i] += cputime.Used() - began
			runtime.ReadMemStats(&after)
			allocs[i] += after.Mallocs - before.Mallocs
		}
	}
	n := float64(b.N * streams)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(spent[0])/n, "cpu-ns/past")
	b.ReportMetric(float64(spent[1]-spent[0])/n, "cpu-ns/event")
	b.ReportMetric(float64(spent[1]-spent[0])/float64(spent[0]), "event/past")
	b.ReportMetric((float64(allocs[1])-float64(allocs[0]))/n, "allocs/event")
}

// openStream opens a stream through addr and returns its upstream end, accepted from up. The client
// signals each event on arrived.
func openStream(b *testing.B, up net.Listener, addr string, size int, arrived chan<- error) net.Conn {
	b.Helper()
	client, err := net.Dial("tcp", addr)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = client.Close() })
	body := chat(1000, `,"stream":true`)
	if _, err := fmt.Fprintf(client,
		"POST /v1/chat/completions HTTP/1.1\r\nHost: gateway\r\nX-User: ann\r\nContent-Length: %d\r\n\r\n%s", len(body), body); err != nil {
		b.Fatal(err)
	}
	model, err := up.Accept()
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = model.Close() })
	request, err := http.ReadRequest(bufio.NewReader(model))
	if err == nil {
		_, err = io.Copy(io.Discard, request.Body)
	}
	if err == nil {
		_, err = io.WriteString(model, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
	}
	if err != nil {
		b.Fatal(err)
	}
	in := bufio.NewReaderSize(client, 1<<10)
	for line := []byte(nil); !bytes.Equal(line, []byte("\r\n")); {
		if line, err = in.ReadSlice('\n'); err != nil {
			b.Fatal(err)
		}
	}
	go func() {
		for err := error(nil); err == nil; {
			if _, err = in.ReadSlice('\n'); err == nil { // the length of the chunk
				_, err = in.Discard(size + len("\r\n"))
			}
			arrived <- err // the buffer has room until the benchmark ends
		}
	}()
	return model
}

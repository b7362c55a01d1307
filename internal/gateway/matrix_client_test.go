package gateway_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing/iotest"
)

// A matrixRequest is a request of the matrix in flight.
type matrixRequest struct {
	*http.Request
	checksum string // of what the upstream must read
	size     int
	sent     atomic.Int64 // bytes of the body
	endBody  func()       // ends a gRPC stream
	leave    context.CancelFunc

	done   chan struct{} // closed once the following fields are set
	status int           // 0 without a response
	err    error         // why the response is not that of a served request
}

// newRequest returns a request of the given kind to a route.
func (r *matrixRun) newRequest(name, kind, route string) *matrixRequest {
	ctx, leave := context.WithCancel(r.t.Context())
	q := &matrixRequest{leave: leave, endBody: func() {}, done: make(chan struct{})}
	path := map[string]string{httpRoute: "/orders", llmRoute: "/v1/chat/completions", mcpRoute: "/mcp"}[r.combination[2]]
	method, content := http.MethodPost, r.content(name, kind)
	if content == nil && kind != emptyPost {
		method, path = http.MethodGet, strings.Replace(path, "chat/completions", "files", 1)
	}
	q.Request, _ = http.NewRequestWithContext(ctx, method, "http://"+r.front+path, nil)
	q.Host, q.size, q.checksum = route, len(content), fmt.Sprint(crc32.ChecksumIEEE(content))
	q.Header = http.Header{"X-Request": {name}, "Content-Type": {"application/json"}, "User-Agent": {""}}
	var body io.Reader = bytes.NewReader(content)
	switch q.ContentLength = int64(len(content)); kind {
	case keyedPost:
		q.Header.Set("Idempotency-Key", "1")
	case postRequest, emptyPost:
		if r.variant%2 == 0 || r.has(reset) {
			q.Header.Set("Idempotency-Key", "")
		}
	case chunkedPost:
		q.ContentLength = -1
	case largeUpload:
		if r.variant%3 == 0 {
			q.ContentLength = -1
		}
	case upgradeRequest:
		q.Header.Set("Connection", "Upgrade")
		q.Header.Set("Upgrade", []string{"websocket", "other"}[r.variant%2])
	case grpcCall:
		q.Header.Set("Content-Type", "application/grpc")
		q.ContentLength, q.checksum = -1, fmt.Sprint(crc32.ChecksumIEEE(grpcMessage(5)))
		if !r.has(hangsAfterReading) { // a quiet stream has no timeout
			quiet, end := io.Pipe()
			body, q.endBody = io.MultiReader(body, quiet), func() { _ = end.Close() }
		}
	case malformed:
		switch q.ContentLength = -1; r.variant % 3 {
		case 0:
			q.Header["trailer"] = []string{"X-Sum X-Size"} // net/http would drop the canonical name
		case 1:
			q.Header.Set("Cookie", strings.Repeat("c", 20<<10)) // too large for the upstream
		default:
			body = io.MultiReader(io.LimitReader(body, 10), iotest.ErrReader(errors.New("the client's disk has failed")))
		}
	}
	if content != nil {
		q.Body = &countedBody{body, q}
	}
	return q
}

// content returns a body that is valid on every kind of route, or nil.
func (r *matrixRun) content(name, kind string) []byte {
	size := []int{10, 3000, 60 << 10}[r.variant%3]
	switch {
	case kind == getRequest, kind == upgradeRequest, kind == emptyPost:
		return nil
	case kind == grpcCall && r.has(hangsUnread):
		return append(grpcMessage(5), bytes.Repeat(grpcMessage(32<<10), 150)...)
	case kind == grpcCall:
		return grpcMessage(5)
	case kind == largeUpload && r.has(hangsUnread, limited): // more than the sockets and windows hold
		size = 6 << 20
	case kind == largeUpload:
		size = 300 << 10
	}
	return fmt.Appendf(nil, `{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": %q}, "model": "m", "max_tokens": 1, `+
		`"messages": [{"role": "user", "content": "%s"}]}`, name, strings.Repeat("x", size))
}

type countedBody struct {
	io.Reader
	request *matrixRequest
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.request.sent.Add(int64(n))
	return n, err
}

func (b *countedBody) Close() error {
	b.request.endBody()
	return nil
}

// send begins q.
func (r *matrixRun) send(q *matrixRequest) *matrixRequest {
	go func() {
		defer close(q.done)
		defer q.leave()
		roundTrip := r.http2.RoundTrip
		if r.has(http1Client) {
			roundTrip = r.roundTripHTTP1
		}
		defer context.AfterFunc(q.Context(), q.endBody)()
		res, err := roundTrip(q.Request)
		if q.err = err; err == nil {
			defer res.Body.Close()
			q.status, q.err = res.StatusCode, q.verify(res)
		}
	}()
	return q
}

// roundTripHTTP1 reads the response only after it has sent the whole request, as Python's urllib does.
// If that fails, it still reads the response, except that of a limit.
func (r *matrixRun) roundTripHTTP1(q *http.Request) (*http.Response, error) {
	c, err := new(net.Dialer).DialContext(q.Context(), "tcp", r.front)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(q.Context(), func() { _ = c.Close() })
	_ = c.(*net.TCPConn).SetWriteBuffer(256 << 10)
	if err := q.Write(c); err != nil {
		if r.has(limited) {
			return nil, err
		}
		_ = c.(*net.TCPConn).CloseWrite()
	}
	buffered := bufio.NewReader(c)
	res, err := http.ReadResponse(buffered, q)
	if err == nil && res.StatusCode == http.StatusSwitchingProtocols {
		_, _ = io.WriteString(c, "ping")
		res.Body = io.NopCloser(io.LimitReader(buffered, int64(len("ping"))))
	}
	return res, err
}

// verify reads res, and returns an error unless the upstream has served q intact.
func (q *matrixRequest) verify(res *http.Response) error {
	q.endBody()
	content, err := io.ReadAll(res.Body)
	switch isUpgrade := q.Header.Get("Upgrade") != ""; {
	case err != nil:
		return err
	case res.Header.Get("X-Checksum") != q.checksum, isUpgrade && string(content) != "ping", !isUpgrade && res.StatusCode != http.StatusOK,
		q.Header.Get("Content-Type") == "application/grpc" && res.Trailer.Get("Grpc-Status") != "0":
		if res.Header.Get("Grpc-Status") != "" {
			return fmt.Errorf("gRPC status %s: %s", res.Header.Get("Grpc-Status"), res.Header.Get("Grpc-Message"))
		}
		return fmt.Errorf("status %d, checksum %q: %.300s", res.StatusCode, res.Header.Get("X-Checksum"), content)
	}
	return nil
}

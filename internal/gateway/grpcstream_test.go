package gateway_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func (r *fixture) grpc() *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///gateway", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return r.dial(ctx, "", "") }))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// serveGRPC starts an upstream named rpc. Its method Chat responds to each message, Upload only at the
// end, and Watch never.
func (s *site) serveGRPC() {
	s.net.SetLatency(0) // HTTP/2 holds a mutex while a write is blocked, which stops a bubble's time
	server := grpc.NewServer(grpc.MaxRecvMsgSize(64<<20), grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(call)
		for call.RecvMsg(new(wrapperspb.BytesValue)) == nil {
			if method == "/s/Chat" {
				_ = call.SendMsg(new(wrapperspb.BytesValue))
			}
		}
		if method == "/s/Watch" {
			<-call.Context().Done()
		}
		return nil
	}))
	l, _ := s.listen("rpc")
	go server.Serve(l)
	s.t.Cleanup(server.Stop)
}

func TestBoundsOfGRPCStreams(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		route, method string
		sizes         []int
		pause         time.Duration
		code          codes.Code
		text          string
	}{
		"long":              {"", "Chat", []int{4 * mib, 4 * mib, 4 * mib}, 0, codes.OK, ""},
		"slow":              {"", "Upload", []int{1, 1, 1}, 3 * time.Minute, codes.OK, ""},
		"large first":       {"", "Upload", []int{11 * mib}, 0, codes.ResourceExhausted, "max_body"},
		"large later":       {"", "Chat", []int{1, 11 * mib}, time.Second, codes.ResourceExhausted, "max_body"},
		"explicit max_body": {"max_body: 1KiB", "Chat", []int{600, 600}, time.Second, codes.ResourceExhausted, "1024"},
		"quiet upstream":    {"idle_timeout: 1m", "Chat", []int{1, 1}, 2 * time.Minute, codes.DeadlineExceeded, "idle_timeout"},
		"silent upstream":   {"", "Watch", []int{1}, 0, codes.DeadlineExceeded, "route's timeout (1m0s)"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t)
				s.serveGRPC()
				r := newFixture(t, "routes: {rpc: {upstreams: h2c://rpc, "+c.route+"}}", nil, s.connect)
				call, err := r.grpc().NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/s/"+c.method)
				if err != nil {
					t.Fatal(err)
				}
				for _, size := range c.sizes {
					_ = call.SendMsg(wrapperspb.Bytes(make([]byte, size))) // RecvMsg has the error
					time.Sleep(c.pause)
				}
				for _ = call.CloseSend(); err == nil; {
					err = call.RecvMsg(new(wrapperspb.BytesValue))
				}
				if got := status.Convert(err); (err != io.EOF || c.code != codes.OK) && (got.Code() != c.code || !strings.Contains(got.Message(), c.text)) { //nolint:errorlint // never wrapped
					t.Errorf("the call ends with %v, want %v and %q", err, c.code, c.text)
				}
			})
		})
	}
}

// A gRPC Content-Type alone lifts no bound.
func TestOtherBodiesKeepTheirBounds(t *testing.T) {
	for name, c := range map[string]struct {
		upstream, contentType string
		fill                  byte // zeros are empty messages
		want                  string
	}{
		"gRPC":            {"h2c", "application/grpc", 0, ""},
		"invalid frames":  {"h2c", "application/grpc", 'x', "8"},
		"HTTP/1 upstream": {"http", "application/grpc", 0, "8"},
		"gRPC-Web":        {"h2c", "application/grpc-web", 0, "8"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, "routes: {rpc: {upstreams: "+c.upstream+"://up}}",
				hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })})
			req := r.request("POST", "/s/Upload", "", "Content-Type", c.contentType)
			req.Body = io.NopCloser(bytes.NewReader(bytes.Repeat([]byte{c.fill}, 11<<20)))
			res, err := r.http2().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			if res.Body.Close(); res.Header.Get("Grpc-Status") != c.want {
				t.Errorf("%s: got %v, want status %q", name, res.Header, c.want)
			}
		})
	}
}

// Only a POST is a gRPC call, so max_body bounds any other body as a whole.
func TestGRPCContentTypeLiftsNoBoundOfOtherMethods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "routes: {rpc: {upstreams: h2c://up}}",
			hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })})
		req := r.request("PUT", "/file", "", "Content-Type", "application/grpc")
		req.Body = io.NopCloser(bytes.NewReader(make([]byte, 11<<20))) // empty messages
		res, err := r.http2().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); res.StatusCode != http.StatusRequestEntityTooLarge {
			t.Errorf("got %d, want 413", res.StatusCode)
		}
	})
}

// A cache would store a truncated page that ends cleanly, with a status in its trailers.
func TestStalledGETWithGRPCContentTypeIsAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.net.SetLatency(0) // as in serveGRPC
		server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, "half a page")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		})}
		server.Protocols.SetUnencryptedHTTP2(true)
		l, _ := s.listen("up")
		go server.Serve(l)
		defer server.Close()
		r := newFixture(t, "routes: {site: {upstreams: h2c://up}}", nil, s.connect)
		res, err := r.client.Do(r.request("GET", "/", "", "Content-Type", "application/grpc"))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		if page, err := io.ReadAll(res.Body); err == nil {
			t.Errorf("%q arrives as a complete response, with trailers %v", page, res.Trailer)
		}
	})
}

func TestStalledGRPCMessageTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.serveGRPC()
		r := newFixture(t, "routes: {rpc: {upstreams: h2c://rpc}}", nil, s.connect)
		body, send := io.Pipe()
		defer send.Close()
		go send.Write([]byte{0, 0, 0, 0, 9, 1})
		req := r.request("POST", "/s/Upload", "", "Content-Type", "application/grpc")
		req.Body = body
		res, err := r.http2().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); !strings.Contains(res.Header.Get("Grpc-Message"), "read_timeout") {
			t.Errorf("got %v, want a message that names read_timeout", res.Header)
		}
	})
}

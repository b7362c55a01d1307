package gateway_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
)

// A faultyUpstream is the servers of one combination, with their name server. Its fault affects only
// the first run of each request whose X-Request header begins with "subject".
type faultyUpstream struct {
	combination
	status    int           // for the faults 5xx and 503
	variant   int           // selects among the forms of a fault
	addresses []string      // of the servers, which have the same port
	reached   chan struct{} // gets an element when the fault begins
	recovered chan struct{} // closing it ends a hang, except that of "subject-again"
	ended     <-chan struct{}

	rejectedConns atomic.Int64 // how many more HTTP/2 connections reject their first stream
	conns         atomic.Int64
	lookups       atomic.Int64
	lookupErr     atomic.Pointer[net.DNSError]

	mu   sync.Mutex
	runs map[string]int // guarded by mu; by X-Request
}

func (u *faultyUpstream) runsOf(request string) int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.runs[request]
}

func (u *faultyUpstream) run(request string) (isFirst bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.runs[request]++
	return u.runs[request] == 1
}

func (u *faultyUpstream) signal() {
	select {
	case u.reached <- struct{}{}:
	default:
	}
}

// resolve knows first.test and second.test, and both.test for both.
func (u *faultyUpstream) resolve(_ context.Context, host string) (found []netip.Addr, err error) {
	defer u.lookups.Add(1)
	if err := u.lookupErr.Load(); err != nil {
		return nil, err
	}
	for i, address := range u.addresses {
		if host == "both.test" || host == []string{"first.test", "second.test"}[i] {
			found = append(found, netip.MustParseAddrPort(address).Addr())
		}
	}
	return found, nil
}

// start listens on loopback addresses that no other combination uses, so that a closed port stays closed.
func (u *faultyUpstream) start(t *testing.T, number int, certificate *tls.Config) {
	t.Helper()
	port, servers := "0", 1
	if u.has(secondServer) {
		servers = 2
	}
	for i := range servers {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", fmt.Sprintf("127.%d.%d.%d:%s", 1+number/250, number%250, i+1, port))
		if err != nil {
			t.Fatal(err)
		}
		_, port, _ = net.SplitHostPort(l.Addr().String())
		u.addresses = append(u.addresses, l.Addr().String())
		if i == 0 && u.has(refusal) {
			_ = l.Close()
			continue
		}
		protocols := plainProtocols()
		protocols.SetHTTP2(true)
		s := &http.Server{Handler: u, Protocols: protocols, MaxHeaderBytes: 8 << 10, ErrorLog: log.New(io.Discard, "", 0)}
		go func() { _ = s.Serve(faultyListener{l, u, certificate}) }()
		t.Cleanup(func() { _ = s.Close() })
	}
}

type faultyListener struct {
	net.Listener
	upstream    *faultyUpstream
	certificate *tls.Config
}

func (l faultyListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		_ = c.(*net.TCPConn).SetReadBuffer(256 << 10) // so that an unread upload blocks
		l.upstream.conns.Add(1)
		if l.upstream.has(h2TLS) {
			c = tls.Server(c, l.certificate)
		}
		if l.upstream.rejectedConns.Add(-1) < 0 {
			return c, nil
		}
		go l.upstream.rejectStreams(c)
	}
}

// rejectStreams speaks enough HTTP/2 to do what net/http's server cannot. Under the fault goaway, it
// leaves each stream unprocessed, once its first data has arrived. Otherwise it runs and resets it.
func (u *faultyUpstream) rejectStreams(c net.Conn) {
	defer c.Close()
	frames := http2.NewFramer(c, c)
	if _, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface))); err != nil || frames.WriteSettings() != nil {
		return
	}
	for last := uint32(0); ; {
		f, err := frames.ReadFrame()
		if err != nil {
			return
		}
		h := f.Header()
		if h.StreamID <= last || h.Type != http2.FrameData && (h.Type != http2.FrameHeaders || !h.Flags.Has(http2.FlagHeadersEndStream)) {
			continue
		}
		last = h.StreamID
		switch {
		case u.has(protocolError):
			u.run("subject")
			_ = frames.WriteGoAway(last, http2.ErrCodeNo, nil) // so that other requests reach the real server
			_ = frames.WriteRSTStream(last, http2.ErrCodeProtocol)
		case u.variant%2 == 0:
			_ = frames.WriteGoAway(0, http2.ErrCodeNo, nil)
		default:
			_ = frames.WriteGoAway(last, http2.ErrCodeNo, nil)
			_ = frames.WriteRSTStream(last, http2.ErrCodeRefusedStream)
		}
		u.signal()
	}
}

// ServeHTTP reports the checksum of the body, or of a gRPC call's first message.
func (u *faultyUpstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := r.Header.Get("X-Request")
	isFaulty := u.run(name) && strings.HasPrefix(name, "subject")
	hang := func(fault string) {
		if !isFaulty || !u.has(fault) {
			return
		}
		u.signal()
		recovered := u.recovered
		if name == "subject-again" {
			recovered = nil
		}
		select {
		case <-recovered:
		case <-r.Context().Done():
		case <-u.ended:
		}
	}
	hang(hangsUnread)
	var content io.Reader = r.Body
	isGRPC := r.Header.Get("Content-Type") == "application/grpc"
	if isGRPC {
		content = io.LimitReader(r.Body, int64(len(grpcMessage(5))))
	}
	sum := crc32.NewIEEE()
	if _, err := io.Copy(sum, content); err != nil {
		panic(http.ErrAbortHandler)
	}
	hang(hangsAfterReading)
	hang(reload)
	if isFaulty {
		u.signal()
	}
	w.Header().Set("X-Checksum", fmt.Sprint(sum.Sum32()))
	switch {
	case isFaulty && u.has(reset):
		panic(http.ErrAbortHandler)
	case isFaulty && u.has(throttles):
		w.WriteHeader(http.StatusTooManyRequests)
	case isFaulty && u.has(fails, overloaded):
		w.WriteHeader(u.status)
	case r.Header.Get("Upgrade") != "":
		switchAndEcho(w, r)
	case isGRPC:
		w.Header().Set("Content-Type", "application/grpc")
		_, _ = w.Write(grpcMessage(5))
		_ = http.NewResponseController(w).Flush()
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	default:
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"jsonrpc": "2.0", "id": 1, "result": {}, "usage": {"prompt_tokens": 1, "completion_tokens": 1}}`)
	}
}

func switchAndEcho(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", r.Header.Get("Upgrade"))
	w.WriteHeader(http.StatusSwitchingProtocols)
	if c, buffered, err := http.NewResponseController(w).Hijack(); err == nil {
		defer c.Close()
		_, _ = io.Copy(c, buffered)
	}
}

func grpcMessage(size int) []byte {
	return append([]byte{0, byte(size >> 24), byte(size >> 16), byte(size >> 8), byte(size)}, bytes.Repeat([]byte("m"), size)...)
}

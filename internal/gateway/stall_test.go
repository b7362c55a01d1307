package gateway_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const oneSlotPolicy = `
limits:
  busy: {key: [route], unit: concurrency, limit: 1}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [busy], idle_timeout: %s}
`

// bulkUpstream sends X-Size bytes in the format that the path selects. If aborted, it sends the
// elapsed time on gone.
//
// It uses the event stream type to avoid the proxy's flush timer, whose mutex wait would stop the
// synctest clock.
func bulkUpstream(gone chan<- time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		began, size := time.Now(), 0
		_, _ = fmt.Sscan(r.Header.Get("X-Size"), &size)
		w.Header().Set("Content-Type", "text/event-stream")
		switch r.URL.Path {
		case "/fixed":
			w.Header().Set("Content-Length", fmt.Sprint(size))
		case "/packed":
			w.Header().Set("Content-Encoding", "gzip") // nobody decompresses it in this test
		}
		piece := make([]byte, 16<<10)
		_, _ = w.Write(piece[:1])
		_ = http.NewResponseController(w).Flush()
		time.Sleep(10 * time.Millisecond)
		for size--; size > 0; size -= len(piece) {
			if _, err := w.Write(piece[:min(len(piece), size)]); err != nil || r.Context().Err() != nil {
				gone <- time.Since(began)
				return
			}
		}
	})
}

func (r *fixture) smallWindowClient() *http.Client {
	client := r.http2()
	client.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
	return client
}

func (r *fixture) tlsClient(pair tls.Certificate) *http.Client {
	l := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	s := gateway.NewServer(r.gateway, slog.New(slog.DiscardHandler))
	go s.Serve(tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{pair}})) // it ends with the test
	r.t.Cleanup(func() { _ = s.Close() })
	transport := &http.Transport{
		DisableCompression: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // its certificate is made for this test
		DialContext: dialPipes(l),
	}
	r.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// newCertificate takes real time, so call it outside synctest.
func newCertificate(t *testing.T) tls.Certificate {
	t.Helper()
	a, err := certs.NewAuthority("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := a.Issue(time.Now(), time.Hour, "gateway")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

func (r *fixture) clients(pair tls.Certificate) map[string]*http.Client {
	return map[string]*http.Client{"HTTP/1.1": r.client, "HTTP/2": r.smallWindowClient(), "TLS": r.tlsClient(pair)}
}

// A client that stops reading is disconnected after idle_timeout, clamped to between 10 seconds and
// 5 minutes.
func TestStalledClient(t *testing.T) {
	testtier.Slow(t)
	pair := newCertificate(t)
	for idle, want := range map[string]time.Duration{"2s": 10 * time.Second, "1m": time.Minute, "24h": 5 * time.Minute} {
		for _, path := range []string{"/fixed", "/chunked", "/packed"} {
			for _, way := range []string{"HTTP/1.1", "HTTP/2", "TLS"} {
				if idle != "2s" && path != "/fixed" {
					continue // the path does not change the time
				}
				t.Run(idle+path+" "+way, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						gone, access := make(chan time.Duration, 2), &syncBuffer{}
						r := newFixture(t, fmt.Sprintf(oneSlotPolicy, idle), hosts{"up": bulkUpstream(gone)}, withAccessLog(access))
						req := r.request("GET", path, "", "X-Size", "1000000")
						if way == "TLS" {
							req.URL.Scheme = "https"
						}
						res, err := r.clients(pair)[way].Do(req)
						if err != nil {
							t.Fatal(err)
						}
						defer res.Body.Close()
						if took := <-gone; took < want || took > want+3*time.Second {
							t.Errorf("the upstream was canceled after %v, want %v", took, want)
						}
						r.wantSettled()
						if res, body := r.do("GET", "/chunked", "", "X-Size", "1"); res.StatusCode != http.StatusOK {
							t.Errorf("the next request gets %d %s, want a free slot", res.StatusCode, body)
						}
						if n, err := io.Copy(io.Discard, res.Body); err == nil {
							t.Errorf("the client read %d bytes and no error, want one", n)
						}
						if got := accessLogLines(t, access); r.gateway.Stats().Stalled != 1 ||
							got[0]["client_stalled"] != true || !strings.Contains(r.log.String(), "slow client disconnected") {
							t.Errorf("Stats are %+v, the access log is %v, the log is %s; want one client that stalled",
								r.gateway.Stats(), got, r.log)
						}
					})
				})
			}
		}
	}
}

// Neither slow reading nor a long upstream pause disconnects a client.
func TestSlowClient(t *testing.T) {
	testtier.Long(t)
	pair := newCertificate(t)
	const size = 320 << 10
	for way, step := range map[string]int64{"HTTP/1.1": 32 << 10, "HTTP/2": 4 << 10, "TLS": 32 << 10} {
		for _, path := range []string{"/fixed", "/chunked"} {
			t.Run(way+path, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newFixture(t, fmt.Sprintf(oneSlotPolicy, "2s"), hosts{"up": bulkUpstream(make(chan time.Duration, 1))})
					req := r.request("GET", path, "", "X-Size", fmt.Sprint(size))
					if way == "TLS" {
						req.URL.Scheme = "https"
					}
					res, err := r.clients(pair)[way].Do(req)
					if err != nil {
						t.Fatal(err)
					}
					defer res.Body.Close()
					read := int64(0)
					for err == nil {
						time.Sleep(8 * time.Second)
						var n int64
						n, err = io.CopyN(io.Discard, res.Body, step)
						read += n
					}
					if err != io.EOF || read != size { //nolint:errorlint // CopyN returns it unwrapped
						t.Errorf("read %d of %d bytes: %v", read, size, err)
					}
				})
			})
		}
	}
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, fmt.Sprintf(oneSlotPolicy, "1h"), hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			for range 3 {
				_, _ = io.WriteString(w, "thinking ")
				_ = http.NewResponseController(w).Flush()
				time.Sleep(50 * time.Minute)
			}
		})})
		if _, body := r.do("GET", "/", ""); body != "thinking thinking thinking " {
			t.Errorf("got %q from an upstream that pauses", body)
		}
	})
}

// A stalled client is charged as if it had disconnected.
func TestTokensOfStalledClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gone := make(chan bool, 1)
		r := newFixture(t, strings.Replace(tokenPolicy, "limits: [tokens]", "idle_timeout: 10s, limits: [tokens]", 1),
			hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				for i := 0; r.Context().Err() == nil; i++ {
					if i == 1 {
						time.Sleep(10 * time.Millisecond) // see bulkUpstream
					}
					fmt.Fprintf(w, `data: {"object":"chat.completion.chunk","choices":[{"delta":{"content":"%s"}}]}`+
						"\n\n", strings.Repeat("word ", 20))
					if http.NewResponseController(w).Flush() != nil {
						break
					}
				}
				gone <- true
			})})
		res, err := r.client.Do(r.request("POST", "/v1/chat/completions", chat(500, `,"stream":true`), "X-User", "ann"))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		<-gone
		r.wantSettled()
		if spent := 1000 - r.remaining("ann"); spent < 20 {
			t.Errorf("a stream that was read in part costs %d tokens, want at least 20", spent)
		}
	})
}

// A WebSocket client is disconnected only if it ignores pending data.
func TestStalledWebSocket(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		gone := make(chan time.Duration, 1)
		r := newFixture(t, fmt.Sprintf(oneSlotPolicy, "10s"), hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) {
			time.Sleep(time.Hour)
			for began := time.Now(); ; {
				if _, err := c.Write(make([]byte, 1000)); err != nil {
					gone <- time.Since(began)
					return
				}
			}
		})})
		res, err := r.client.Do(r.request("GET", "/", "", "Connection", "Upgrade", "Upgrade", "websocket"))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		if took := <-gone; took < 10*time.Second || took > 13*time.Second {
			t.Errorf("disconnected %v after there was something to read, want 10s", took)
		}
		r.wantSettled()
		if res, body := r.do("GET", "/", ""); res.StatusCode != http.StatusOK {
			t.Errorf("the next request gets %d %s, want a free slot", res.StatusCode, body)
		}
	})
}

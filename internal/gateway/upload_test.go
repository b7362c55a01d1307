package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const uploadPolicy = `
routes:
  plain: {path: /, upstreams: ["http://up"], read_timeout: 10s, timeout: 1h}
  two: {path: /two, upstreams: ["http://up", "http://up"], read_timeout: 10s, timeout: 1h}
  model: {kind: openai, path: /v1, upstreams: ["http://up"], read_timeout: 10s, timeout: 1h}
  talk: {path: /talk, upstreams: ["h2c://up"], read_timeout: 10s, idle_timeout: 1h}
`

type slowBody struct {
	piece string
	left  int // number of remaining pieces
	pause time.Duration
	end   string
	stall bool // blocks after the pieces, without an end

	closed chan struct{}
	once   sync.Once
}

func (b *slowBody) Read(p []byte) (int, error) {
	switch {
	case b.left > 0:
		b.left--
		time.Sleep(b.pause)
		return copy(p, b.piece), nil
	case b.stall:
		<-b.closed
		return 0, io.ErrUnexpectedEOF
	case b.end == "":
		return 0, io.EOF
	}
	n := copy(p, b.end)
	b.end = b.end[n:]
	return n, nil
}

func (b *slowBody) Close() error {
	b.once.Do(func() { close(b.closed) })
	return nil
}

// A steady upload may take any time, but a stalled or trickling one gets a 408.
func TestSlowUpload(t *testing.T) {
	testtier.Slow(t)
	kilobyte := strings.Repeat(" ", 1000)
	for _, c := range []struct {
		name  string
		body  *slowBody
		want  int
		least time.Duration
		most  time.Duration
	}{
		{"steady", &slowBody{piece: kilobyte, left: 5, pause: 9 * time.Second, end: chatBody}, 200, 45 * time.Second, 46 * time.Second},
		{"stalled", &slowBody{piece: kilobyte, left: 3, pause: time.Second, stall: true}, 408, 13 * time.Second, 16 * time.Second},
		{"silent", &slowBody{stall: true}, 408, 10 * time.Second, 13 * time.Second},
		{"a trickle", &slowBody{piece: " ", left: 100, pause: time.Second, end: chatBody}, 408, 10 * time.Second, 20 * time.Second},
	} {
		for _, path := range []string{"/", "/two", "/v1/chat/completions"} {
			for _, version := range []int{1, 2} {
				t.Run(fmt.Sprintf("%s%s/%d", c.name, path, version), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r := newFixture(t, uploadPolicy, hosts{
							"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }),
						})
						client := r.client
						if version == 2 {
							client = r.http2()
						}
						body := &slowBody{
							piece: c.body.piece, left: c.body.left, pause: c.body.pause, end: c.body.end,
							stall: c.body.stall, closed: make(chan struct{}),
						}
						defer body.Close()
						req := r.request("POST", path, "")
						req.Body, req.ContentLength = body, int64(len(body.piece)*body.left+len(body.end))
						if body.stall {
							req.ContentLength += 100
						}
						began := time.Now()
						res, err := client.Do(req)
						if err != nil {
							t.Fatal(err)
						}
						defer res.Body.Close()
						text, _ := io.ReadAll(res.Body) // fails if the client has not sent everything
						if took := time.Since(began); res.StatusCode != c.want || took < c.least || took > c.most {
							t.Errorf("%d %s after %v, want %d after %v to %v", res.StatusCode, text, took, c.want, c.least, c.most)
						}
					})
				})
			}
		}
	}
}

func TestUpstreamReadsSlowly(t *testing.T) {
	for _, version := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			size := 1 << 20
			r := newFixture(t, uploadPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				for range 3 {
					_, _ = io.CopyN(io.Discard, r.Body, 1000)
					time.Sleep(time.Minute)
				}
				n, err := io.Copy(io.Discard, r.Body)
				_, _ = fmt.Fprint(w, n+3000, err)
			})})
			client := r.client
			if version == 2 {
				client = r.http2()
			}
			res, err := client.Do(r.request("POST", "/", strings.Repeat("x", size)))
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			if got, err := io.ReadAll(res.Body); err != nil || string(got) != fmt.Sprint(size, nil) {
				t.Errorf("HTTP/%d: %d, upstream got %s, %v", version, res.StatusCode, got, err)
			}
		})
	}
}

func TestBidirectionalStreamWithPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, uploadPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.ProtoMajor != 2 || r.Header.Get("Te") != "trailers" {
				t.Errorf("upstream is called over %s with TE %q, want HTTP/2 and trailers", r.Proto, r.Header.Get("Te"))
			}
			w.Header().Set("Content-Type", "application/grpc")
			control := http.NewResponseController(w)
			_ = control.Flush()
			b := make([]byte, 5)
			for range 3 {
				if _, err := io.ReadFull(r.Body, b); err != nil {
					t.Errorf("upstream reads: %v", err)
					return
				}
				_, _ = w.Write(b)
				_ = control.Flush()
			}
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		})})
		in, out := io.Pipe()
		req := r.request("POST", "/talk/pkg.Service/Method", "", "Te", "trailers", "Content-Type", "application/grpc")
		req.Body, req.ContentLength = in, -1
		res, err := r.http2().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		b := make([]byte, 5)
		for range 3 {
			time.Sleep(5 * time.Minute)
			if _, err := io.WriteString(out, "hello"); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadFull(res.Body, b); err != nil || string(b) != "hello" {
				t.Fatalf("read %q, %v", b, err)
			}
		}
		_ = out.Close()
		if _, err := io.ReadAll(res.Body); err != nil || res.Trailer.Get("Grpc-Status") != "0" {
			t.Errorf("ends with %v, trailers %v", err, res.Trailer)
		}
	})
}

func TestEarlyResponseOutlastsReadTimeout(t *testing.T) {
	for _, version := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, uploadPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				control := http.NewResponseController(w)
				_ = control.EnableFullDuplex() // without this the server would read the whole body first
				for range 20 {
					_, _ = io.WriteString(w, "tick\n")
					_ = control.Flush()
					time.Sleep(5 * time.Second)
				}
				_, _ = io.Copy(io.Discard, r.Body)
			})})
			client := r.client
			if version == 2 {
				client = r.http2()
			}
			res, err := client.Do(r.request("POST", "/", strings.Repeat("x", 100<<10)))
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			if got, err := io.ReadAll(res.Body); err != nil || len(got) != 100 {
				t.Errorf("HTTP/%d: %d bytes of 100, %v", version, len(got), err)
			}
		})
	}
}

func TestMalformedUploadIsClientError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, uploadPolicy,
			hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })})
		for _, path := range []string{"/", "/two", "/v1/chat/completions"} {
			res, body := r.raw("POST " + path + " HTTP/1.1\r\nTransfer-Encoding: chunked\r\nHost: gateway\r\n\r\nno length\r\n")
			if res.StatusCode != http.StatusBadRequest || !strings.Contains(body, "truncated or malformed") {
				t.Errorf("%s: %d %s, want 400", path, res.StatusCode, body)
			}
		}
		if log := r.log.String(); strings.Contains(log, "upstream") {
			t.Errorf("logged %s", log)
		}
	})
}

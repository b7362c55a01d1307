package listener

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/transport/api"
)

// An unused connection gets the idle timeout, and a partial header the header timeout.
func TestOpenedInAdvance(t *testing.T) {
	cert, key, _ := clitest.SelfSigned(t)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	for _, secure := range []bool{false, true} {
		for name, c := range map[string]struct {
			idle   time.Duration
			sends  string
			status int           // 0 for no response
			after  time.Duration // when the connection is closed
		}{
			"used late":  {100 * time.Second, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n", http.StatusOK, 0},
			"never used": {0, "", 0, 2 * time.Minute},
			"slow":       {time.Minute, "POST / HT", http.StatusRequestTimeout, 5 * time.Second},
		} {
			synctest.Test(t, func(t *testing.T) {
				network := clustertest.NewNet(1)
				l, err := network.Listen("10.0.0.1:443")
				if err != nil {
					t.Fatal(err)
				}
				s := &http.Server{
					ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 2 * time.Minute,
					ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}),
				}
				if secure {
					s.TLSConfig = &tls.Config{Certificates: []tls.Certificate{pair}}
				}
				d := ForHTTP(s)
				go func() { _ = d.Serve(l) }()
				defer d.Stop(context.Background())
				conn, err := network.Dial(t.Context(), "10.0.0.2", "10.0.0.1:443")
				if err != nil {
					t.Fatal(err)
				}
				if secure {
					client := tls.Client(conn, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // it is made for this test
					if err := client.HandshakeContext(t.Context()); err != nil {
						t.Fatal(err)
					}
					conn = client
				}
				defer conn.Close()
				time.Sleep(c.idle)
				began := time.Now()
				if _, err := io.WriteString(conn, c.sends); err != nil {
					t.Fatal(err)
				}
				resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
				status := 0
				if err == nil {
					status = resp.StatusCode
					_ = resp.Body.Close()
				}
				if took := time.Since(began).Round(time.Second); status != c.status || took != c.after {
					t.Errorf("%s, TLS %v: %v, %v after %v; want status %d after %v", name, secure, resp, err, took, c.status, c.after)
				}
			})
		}
	}
}

// A partial request gets one 408. An idle connection closes silently, because the client would take
// a 408 as its next response.
func TestPartialRequestsGet408(t *testing.T) {
	cert, key, _ := clitest.SelfSigned(t)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	const whole = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab"
	for _, secure := range []bool{false, true} {
		for name, c := range map[string]struct {
			sends string
			want  []int // all response statuses
		}{
			"second header":         {whole + "|POST / HTTP/1.1\r\nHo", []int{200, 408}},
			"second header, a line": {whole + "|POST / HTTP/1.1\r\n", []int{200, 408}},
			"first body":            {strings.TrimSuffix(whole, "b"), []int{408}},
			"second body":           {whole + "|" + strings.TrimSuffix(whole, "b"), []int{200, 408}},
			"no second":             {whole, []int{200}},
			"third header":          {whole + "|" + whole + "|POST", []int{200, 200, 408}},
		} {
			synctest.Test(t, func(t *testing.T) {
				network := clustertest.NewNet(1)
				l, err := network.Listen("10.0.0.1:443")
				if err != nil {
					t.Fatal(err)
				}
				s := api.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if _, err := io.ReadAll(r.Body); err != nil {
						api.WriteProblem(w, r, api.BodyError(err, 1))
					}
				}), time.Second, slog.New(slog.DiscardHandler))
				if secure {
					s.TLSConfig = &tls.Config{Certificates: []tls.Certificate{pair}}
				}
				d := ForHTTP(s)
				go func() { _ = d.Serve(l) }()
				defer d.Stop(context.Background())
				conn, err := network.Dial(t.Context(), "10.0.0.2", "10.0.0.1:443")
				if err != nil {
					t.Fatal(err)
				}
				if secure {
					conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // it is made for this test
				}
				defer conn.Close()
				go func() {
					for sends := range strings.SplitSeq(c.sends, "|") {
						_, _ = io.WriteString(conn, sends)
						time.Sleep(time.Second)
					}
				}()
				var got []int
				for in := bufio.NewReader(conn); ; {
					resp, err := http.ReadResponse(in, nil)
					if err != nil {
						break
					}
					got = append(got, resp.StatusCode)
					_, _ = io.Copy(io.Discard, resp.Body)
					_ = resp.Body.Close()
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("%s, TLS %v: responses have statuses %v, want %v", name, secure, got, c.want)
				}
			})
		}
	}
}

// The header deadline must not apply to the body, even if the header arrives with the end of the
// TLS handshake.
func TestHeaderDeadlineDoesNotCoverBody(t *testing.T) {
	cert, key, _ := clitest.SelfSigned(t)
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNet(1)
		l, err := network.Listen("10.0.0.1:443")
		if err != nil {
			t.Fatal(err)
		}
		d := ForHTTP(&http.Server{
			ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 2 * time.Minute, TLSConfig: &tls.Config{Certificates: []tls.Certificate{pair}},
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }),
		})
		go func() { _ = d.Serve(l) }()
		defer d.Stop(context.Background())
		raw, err := network.Dial(t.Context(), "10.0.0.2", "10.0.0.1:443")
		if err != nil {
			t.Fatal(err)
		}
		c := tls.Client(&coalescingConn{Conn: raw}, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // it is made for this test
		defer c.Close()
		for i, text := range []string{"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n", "a", "b"} {
			if _, err := io.WriteString(c, text); err != nil {
				t.Fatalf("piece %d: %v", i, err)
			}
			time.Sleep(10 * time.Second)
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if b, err := io.ReadAll(resp.Body); err != nil || string(b) != "ab" {
			t.Errorf("%s, %q, %v; want ab", resp.Status, b, err)
		}
	})
}

// A coalescingConn sends its second write, which ends the handshake, with the third.
type coalescingConn struct {
	net.Conn
	writes int
	held   []byte
}

func (j *coalescingConn) Write(b []byte) (int, error) {
	j.writes++
	if j.writes == 2 {
		j.held = append(j.held, b...)
		return len(b), nil
	}
	_, err := j.Conn.Write(append(j.held, b...))
	j.held = nil
	return len(b), err
}

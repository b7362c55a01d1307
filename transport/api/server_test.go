package api

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
)

func dialServer(t *testing.T, h http.Handler) net.Conn {
	t.Helper()
	network := clustertest.NewNet(1)
	l, err := network.Listen("10.0.0.1:80")
	if err != nil {
		t.Fatal(err)
	}
	s := BoundBodies(NewServer(h, 30*time.Second, slog.New(slog.DiscardHandler)))
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() {
		// Unlike Close, this waits for the connection, which lingers after a response to an unread body.
		if err := s.Shutdown(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
	})
	conn, err := network.Dial(t.Context(), "10.0.0.2", "10.0.0.1:80")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestReadTimeoutCoversOnlyBody(t *testing.T) {
	const check = `{"key":"k","limit":"1/20s burst 1 queue 2","cost":1}`
	for _, c := range []struct {
		name, body    string
		length, chunk int
		idle, took    time.Duration
		status        int
	}{
		{"in one write", check, len(check), len(check), 0, 20 * time.Second, 200},
		{"slow, in time", check, len(check), 20, 4 * time.Second, 20 * time.Second, 200},
		{"too slow", check, len(check) + 100, 30, 0, 15 * time.Second, 408},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := NewHTTP(newFake(t), Config{})
				conn := dialServer(t, h)
				time.Sleep(c.idle)
				post(h, PathCheck, check)
				began := time.Now()
				head := fmt.Sprintf("POST %s HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n",
					PathCheck, c.length)
				if _, err := io.WriteString(conn, head); err != nil {
					t.Fatal(err)
				}
				for at := 0; at < len(c.body); at += c.chunk {
					if at > 0 {
						time.Sleep(time.Second)
					}
					if _, err := io.WriteString(conn, c.body[at:min(at+c.chunk, len(c.body))]); err != nil {
						t.Fatal(err)
					}
				}
				res, err := http.ReadResponse(bufio.NewReader(conn), nil)
				if err != nil {
					t.Fatal(err)
				}
				defer res.Body.Close()
				content, err := io.ReadAll(res.Body)
				if took := time.Since(began).Round(time.Second); err != nil || res.StatusCode != c.status || took != c.took {
					t.Errorf("%s after %v, want %d after %v (%v): %s",
						res.Status, took, c.status, c.took, err, strings.TrimSpace(string(content)))
				}
			})
		})
	}
}

// An unread body is awaited only until the timeout, and not at all with Expect: 100-continue.
func TestRejectedRequestWithUnreadBody(t *testing.T) {
	for head, most := range map[string]time.Duration{"": 15 * time.Second, "Expect: 100-continue\r\n": 0} {
		synctest.Test(t, func(t *testing.T) {
			conn := dialServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
			began := time.Now()
			if _, err := io.WriteString(conn, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n"+head+"\r\n"); err != nil {
				t.Fatal(err)
			}
			res, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			_ = res.Body.Close()
			if took := time.Since(began).Round(time.Second); res.StatusCode != http.StatusUnauthorized || took > most {
				t.Errorf("with %q: %s after %v, want 401 after %v at most", head, res.Status, took, most)
			}
		})
	}
}

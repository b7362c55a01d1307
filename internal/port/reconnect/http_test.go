package reconnect

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strings"
	"testing"
	"time"
)

func newWithoutJitter(age time.Duration) *Asker {
	a := New(age)
	a.spread = 1
	return a
}

// expire marks all open connections stale.
func expire(a *Asker) { a.before.Store(int64(a.now())) }

// HTTP/1.1 reconnects on age or membership changes, and HTTP/2 only on age.
func TestHTTP(t *testing.T) {
	for _, c := range []struct {
		name    string
		http2   bool
		age     time.Duration
		changed bool
		want    int // number of connections for three calls
	}{
		{"HTTP/1.1 young", false, time.Hour, false, 1},
		{"HTTP/1.1 after a change", false, time.Hour, true, 2},
		{"HTTP/1.1 old", false, time.Nanosecond, false, 3},
		{"HTTP/2 after a change", true, time.Hour, true, 1},
		{"HTTP/2 old", true, time.Nanosecond, false, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := newWithoutJitter(c.age)
			s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(w, r.Body)
			}))
			a.HTTP(s.Config)
			s.EnableHTTP2 = c.http2
			s.StartTLS()
			defer s.Close()
			opened := 0
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) {
				if !i.Reused {
					opened++
				}
			}})
			for i := range 3 {
				if i == 1 && c.changed {
					expire(a)
				}
				if got := post(ctx, t, s.Client(), s.URL); got != "hello" {
					t.Errorf("call %d: %q, want hello", i, got)
				}
			}
			if opened != c.want {
				t.Errorf("three calls took %d connections, want %d", opened, c.want)
			}
		})
	}
}

func post(ctx context.Context, t *testing.T, client *http.Client, url string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("hello"))
	if err != nil {
		t.Fatal(err)
	}
	res, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	got, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(got)
}

func TestWebSocketIsNotClosed(t *testing.T) {
	a := New(time.Nanosecond)
	life := a.newLife()
	expire(a)
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	if !a.shouldClose(&life, r) {
		t.Error("an old connection is not closed")
	}
	r.Header.Set("Upgrade", "websocket")
	if a.shouldClose(&life, r) {
		t.Error("a WebSocket upgrade is closed")
	}
}

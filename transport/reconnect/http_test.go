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

// newHasty returns an Asker that asks all clients at once.
func newHasty(age time.Duration) *Asker {
	a := New(age)
	a.spread = 1
	return a
}

// expire makes the Asker ask all connected clients to reconnect.
func expire(a *Asker) { a.before.Store(int64(a.now())) }

// An HTTP/1.1 client reconnects after a membership change. An HTTP/2 client reconnects when its connection reaches the
// maximum age. No call fails.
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
			a := newHasty(c.age)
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

// The client of a connection that becomes a WebSocket is not asked to reconnect.
func TestUpgrade(t *testing.T) {
	a := New(time.Nanosecond)
	life := a.newLife()
	expire(a)
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	if !a.shouldAsk(&life, r) {
		t.Error("a client is not asked on an old connection")
	}
	r.Header.Set("Upgrade", "websocket")
	if a.shouldAsk(&life, r) {
		t.Error("a client is asked while it opens a WebSocket")
	}
}

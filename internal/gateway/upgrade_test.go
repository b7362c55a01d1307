package gateway_test

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httputil"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// upgradeUpstream passes upgraded connections to handle, then closes them.
func upgradeUpstream(t *testing.T, handle func(c io.ReadWriter)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			return
		}
		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", r.Header.Get("Upgrade"))
		w.WriteHeader(http.StatusSwitchingProtocols)
		c, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		handle(struct {
			io.Reader
			io.Writer
		}{rw, c})
	})
}

// An upgraded connection transfers data in both directions, without time limits.
func TestUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &syncBuffer{}
		r := newFixture(t, threeLimitPolicy, hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) {
			in := bufio.NewReader(c)
			for {
				line, err := in.ReadString('\n')
				if err != nil {
					return
				}
				time.Sleep(10 * time.Minute)
				_, _ = io.WriteString(c, strings.ToUpper(line))
			}
		})}, withAccessLog(log))
		c, err := r.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		raw, err := httputil.DumpRequest(r.request("GET", "/ws", "", "Host", "gateway", "X-User", "ann", "X-Tier",
			"pro", "Connection", "Upgrade", "Upgrade", "echo"), false)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write(raw); err != nil {
			t.Fatal(err)
		}
		in := bufio.NewReader(c)
		res, err := http.ReadResponse(in, nil)
		if err != nil || res.StatusCode != http.StatusSwitchingProtocols || res.Header.Get("X-RateLimit-Limit") == "" {
			t.Fatalf("upgrade: %v, %v", res, err)
		}
		for range 2 {
			if _, err := io.WriteString(c, "hello\n"); err != nil {
				t.Fatal(err)
			}
			if line, err := in.ReadString('\n'); line != "HELLO\n" {
				t.Fatalf("read %q, %v", line, err)
			}
		}
		_ = c.Close()
		if got := accessLogLines(t, log); len(got) != 1 || got[0]["status"] != 101.0 || got[0]["took_ms"] != 1_200_000.0 {
			t.Errorf("the access log is %v", got)
		}
	})
}

func TestUpgradeCountsBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, byteLimitPolicy, hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) { _, _ = io.CopyN(c, c, 200) })})
		res, err := r.client.Do(r.request("GET", "/", "", "Connection", "Upgrade", "Upgrade", "websocket"))
		if err != nil {
			t.Fatal(err)
		}
		c, ok := res.Body.(io.ReadWriteCloser)
		if !ok || res.StatusCode != http.StatusSwitchingProtocols {
			t.Fatalf("upgrade: %d with a %T", res.StatusCode, res.Body)
		}
		if _, err := c.Write(make([]byte, 200)); err != nil {
			t.Fatal(err)
		}
		if n, err := io.Copy(io.Discard, c); n != 200 {
			t.Fatalf("%d bytes came back, error %v", n, err)
		}
		_ = c.Close()
		r.wantSettled()
		if res, _ = r.do("GET", "/", ""); res.Header.Get("X-RateLimit-Remaining") != "599" {
			t.Errorf("after 400 of 1000 bytes, and 1 for a running request, the headers are %v", res.Header)
		}
	})
}

// A slot is free once the upstream has closed a WebSocket, even if the client keeps its side open.
func TestSlotOfWebSocket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoSlotPolicy, hosts{"up": upgradeUpstream(t, func(c io.ReadWriter) { _, _ = io.WriteString(c, "bye") })})
		for range 2 { // as many as there are slots
			res, err := r.client.Do(r.request("GET", "/", "", "Connection", "Upgrade", "Upgrade", "websocket"))
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			got := make([]byte, 3)
			if _, err := io.ReadFull(res.Body, got); err != nil || string(got) != "bye" {
				t.Errorf("%q, %v; want bye", got, err)
			}
		}
		time.Sleep(time.Second)
		if res, body := r.do("GET", "/", ""); res.StatusCode != http.StatusOK {
			t.Errorf("after both were ended by the upstream: %d %s, want 200", res.StatusCode, body)
		}
	})
}

package gateway_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/gateway"
)

// eventUpstream streams one event of each size, and returns the expected text.
func eventUpstream(sizes ...int) (h http.Handler, text string) {
	var all []string
	for i, size := range sizes {
		begin, end := fmt.Sprintf(`data: {"choices":[{"delta":{"content":"%d`, i), `"}}]}`+"\n\n"
		all = append(all, begin+strings.Repeat("x", max(0, size-len(begin)-len(end)))+end)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for _, event := range all {
			time.Sleep(time.Second)
			_, _ = io.WriteString(w, event)
			_ = http.NewResponseController(w).Flush()
		}
	}), strings.Join(all, "")
}

// Events arrive immediately and unchanged, and the connection is reusable.
func TestEventsOfAllSizes(t *testing.T) {
	up, want := eventUpstream(64, 255, 256, 4<<10, 4<<10+1, 64, 100<<10, 64)
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, strings.Replace(tokenPolicy, "1000/h", "1000000/h", 1), hosts{"up": up})
		c, err := r.dial(t.Context(), "", "")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		in := bufio.NewReader(c)
		for range 2 {
			req := r.request("POST", "/v1/chat/completions", chat(10, `,"stream":true`), "X-User", "ann")
			go func() { _ = req.Write(c) }() // pipes are unbuffered
			res, err := http.ReadResponse(in, req)
			if err != nil {
				t.Fatal(err)
			}
			began, body := time.Now(), bufio.NewReader(res.Body)
			var got strings.Builder
			for i := 0; err == nil; i++ {
				var line string
				line, err = body.ReadString('\n')
				got.WriteString(line)
				if took := time.Since(began); i%2 == 0 && err == nil && took != time.Duration(i/2)*time.Second {
					t.Errorf("event %d came after %v, want one a second", i/2, took)
				}
			}
			if err != io.EOF || got.String() != want { //nolint:errorlint // bufio returns it unwrapped
				t.Errorf("read %d bytes and %v, want the %d of the stream and its end", got.Len(), err, len(want))
			}
		}
	})
}

// An upperWriter changes all data, like a writer that compresses.
type upperWriter struct{ http.ResponseWriter }

func (w upperWriter) Write(p []byte) (int, error) { return w.ResponseWriter.Write(bytes.ToUpper(p)) }

func (w upperWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestEventsPassThroughWrappedWriter(t *testing.T) {
	up, want := eventUpstream(64, 64, 64)
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, strings.Replace(tokenPolicy, "1000/h", "1000000/h", 1), hosts{"up": up})
		server := gateway.NewServer(r.gateway, slog.New(slog.DiscardHandler))
		inner := server.Handler
		server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { inner.ServeHTTP(upperWriter{w}, r) })
		transport := &http.Transport{DialContext: serve(t, server)}
		t.Cleanup(transport.CloseIdleConnections)
		r.client = &http.Client{Transport: transport}
		if _, got := r.do("POST", "/v1/chat/completions", chat(10, `,"stream":true`), "X-User", "ann"); got != strings.ToUpper(want) {
			t.Errorf("got %q, want %q", got, strings.ToUpper(want))
		}
	})
}

func TestEventsOverAllProtocols(t *testing.T) {
	up, want := eventUpstream(64, 100<<10, 64, 64)
	pair := newCertificate(t)
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, strings.Replace(tokenPolicy, "1000/h", "1000000/h", 1), hosts{"up": up})
		for way, client := range r.clients(pair) {
			req := r.request("POST", "/v1/chat/completions", chat(10, `,"stream":true`), "X-User", "ann")
			if way == "TLS" {
				req.URL.Scheme = "https"
			}
			res, err := client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			if got, err := io.ReadAll(res.Body); err != nil || string(got) != want {
				t.Errorf("%s: read %d bytes and %v, want the %d of the stream", way, len(got), err, len(want))
			}
		}
	})
}

// HTTP/1.0 streams are not chunked. Disconnects are logged.
func TestEventsOverHTTP10(t *testing.T) {
	up, want := eventUpstream(64, 64, 64, 64)
	synctest.Test(t, func(t *testing.T) {
		access := &syncBuffer{}
		r := newFixture(t, strings.Replace(tokenPolicy, "1000/h", "1000000/h", 1), hosts{"up": up}, withAccessLog(access))
		body := chat(10, `,"stream":true`)
		head := fmt.Sprintf("POST /v1/chat/completions HTTP/1.0\r\nX-User: ann\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		send := func() io.ReadCloser {
			c, err := r.dial(t.Context(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			go func() { _, _ = io.WriteString(c, head) }() // pipes are unbuffered
			return c
		}
		c := send()
		response, err := io.ReadAll(c)
		if _, got, _ := strings.Cut(string(response), "\r\n\r\n"); err != nil || got != want {
			t.Errorf("HTTP/1.0: read %q and %v, want %q", got, err, want)
		}
		_ = c.Close()
		head = strings.Replace(head, "HTTP/1.0", "HTTP/1.1\r\nHost: gateway", 1)
		c = send()
		if _, err := io.ReadFull(c, make([]byte, 10)); err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
		time.Sleep(time.Minute)
		r.wantSettled()
		if got := accessLogLines(t, access); len(got) != 2 || got[0]["client_left"] != nil || got[1]["client_left"] != true {
			t.Errorf("the access log is %v, want a client that left after another one", got)
		}
	})
}

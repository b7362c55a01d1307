package api

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/ratelog"
)

// WriteTimeout ends a stalled HTTP/2 stream, but not a slow HTTP/1.1 reader.
func TestBoundAnswers(t *testing.T) {
	const size = 1 << 20
	for _, version := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			ended := make(chan error, 1)
			s := BoundAnswers(NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				_, err := w.Write(make([]byte, size))
				ended <- err
			}), 30*time.Second, slog.New(slog.DiscardHandler)))
			var protocols http.Protocols
			protocols.SetHTTP1(version == 1)
			protocols.SetUnencryptedHTTP2(version == 2)
			s.Protocols = &protocols
			network := clustertest.NewNet(1)
			l, err := network.Listen("10.0.0.1:80")
			if err != nil {
				t.Fatal(err)
			}
			go func() { _ = s.Serve(l) }()
			defer s.Close()
			transport := &http.Transport{
				Protocols: &protocols, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10},
				DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
					return network.Dial(ctx, "10.0.0.2", "10.0.0.1:80")
				},
			}
			defer transport.CloseIdleConnections()
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://api/", nil)
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			res, err := transport.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			if version == 2 {
				if err, took := <-ended, time.Since(began); err == nil || took != time.Minute {
					t.Errorf("a stream that nobody reads ended with error %v after %v, want one after 1m", err, took)
				}
				return
			}
			for left := int64(size); left > 0 && err == nil; left -= size / 16 {
				time.Sleep(20 * time.Second)
				_, err = io.CopyN(io.Discard, res.Body, size/16)
			}
			if wrote := <-ended; err != nil || wrote != nil {
				t.Errorf("a slow client got error %v, and the server %v", err, wrote)
			}
		})
	}
}

func TestFailedHandshakesAreSummarized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var text syncBuffer
		network := clustertest.NewNet(1)
		l, err := network.Listen("10.0.0.1:443")
		if err != nil {
			t.Fatal(err)
		}
		s := NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), 0, slog.New(slog.NewTextHandler(&text, nil)))
		s.TLSConfig = &tls.Config{
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, errors.New("no certificate") },
		}
		go func() { _ = s.ServeTLS(l, "", "") }()
		defer s.Close()
		for i := range 100 {
			c, err := network.Dial(t.Context(), map[bool]string{true: "10.0.0.2", false: "10.0.0.3"}[i < 60], "10.0.0.1:443")
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(c, "this is no handshake")
			_, _ = io.Copy(io.Discard, c)
			_ = c.Close()
		}
		time.Sleep(time.Minute)
		if got := text.String(); strings.Count(got, "\n") != 2 ||
			!strings.Contains(got, "TLS handshake error from 10.0.0.2") ||
			!strings.Contains(got, `failed=99 from="10.0.0.2 (59), 10.0.0.3 (40)"`) {
			t.Errorf("the log of 100 failed handshakes is\n%s\nwant two lines, with 99 and their clients in the second", got)
		}
		text.Reset()
		for range 3 {
			ratelog.ErrorLog(slog.New(slog.NewTextHandler(&text, nil))).Print("http: panic serving 10.0.0.2:1: odd")
		}
		if n := strings.Count(text.String(), "panic serving"); n != 3 {
			t.Errorf("%d of 3 panics are in the log", n)
		}
	})
}

type syncBuffer struct {
	mu   sync.Mutex
	text strings.Builder // guarded by mu
}

func (l *syncBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *syncBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *syncBuffer) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Reset()
}

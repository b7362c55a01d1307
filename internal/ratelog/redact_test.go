package ratelog_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/ratelog"
)

func TestError(t *testing.T) {
	for text, want := range map[string]string{
		`Get "http://a:1/jwks?key=secret": dial tcp: connection refused`: `Get "http://a:1/jwks?...": dial tcp: connection refused`,
		`Get "http://a/?key=\"secret\\\" x": EOF`:                        `Get "http://a/?...": EOF`,
		"https://a/jwks?key=secret answers with status 500":              "https://a/jwks?... answers with status 500",
		`Get "http://a/jwks": EOF`:                                       `Get "http://a/jwks": EOF`,
		`want "x"?`:                                                      `want "x"?`,
	} {
		if got := ratelog.Redact(text); got != want {
			t.Errorf("%s became %s, want %s", text, got, want)
		}
	}
}

// This uses real net/http errors, whose text may change between Go versions.
func TestErrorHidesInvalidResponse(t *testing.T) {
	for _, response := range []string{
		"secret\r\n\r\n", "HTTP/1.1 secret\r\n\r\n", "HTTP/secret 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\nsecret\r\n\r\n",
		"HTTP/1.1 200 OK\r\n secret\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: secret\r\n\r\n", "HTTP/1.1 200 OK\r\nTransfer-Encoding: secret\r\n\r\n",
	} {
		client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() {
				_, _ = theirs.Read(make([]byte, 4<<10))
				_, _ = io.WriteString(theirs, response)
				_ = theirs.Close()
			}()
			return ours, nil
		}}}
		res, err := client.Get("http://127.0.0.1/")
		if err == nil {
			_ = res.Body.Close()
			err = errors.New("secret: the response is valid")
		}
		if got := ratelog.Redact(err.Error()); strings.Contains(got, "secret") {
			t.Errorf("%q: %s", response, got)
		}
	}
}

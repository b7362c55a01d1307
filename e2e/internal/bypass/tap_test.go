package bypass

import (
	"io"
	"net"
	"net/http"
	"testing"
)

type discardingConn struct {
	net.Conn
	number int
}

func (discardingConn) Write(p []byte) (int, error) { return len(p), nil }

// A preflight is blamed for a body only if that follows it on its own connection.
func TestLateBodyBelongsToEarlierRequest(t *testing.T) {
	const preflight = "OPTIONS / HTTP/1.1\r\nHost: www.test\r\n\r\n"
	for name, c := range map[string]struct {
		byConnection []string
		isFinding    bool
	}{
		"the preflight is rejected":  {[]string{"payload"}, false},
		"the body is before it":      {[]string{"payload" + preflight}, false},
		"the body is sent elsewhere": {[]string{preflight, "payload"}, false},
		"the body is its own":        {[]string{preflight + "payload", "late"}, true},
	} {
		var tap Tap
		for i, text := range c.byConnection {
			if _, err := io.WriteString(tap.Wrap(discardingConn{number: i}), text); err != nil {
				t.Fatal(err)
			}
		}
		sent, _ := tap.take()
		judge := checker{reference: "\n| `preflight` |", counts: map[string]int{}}
		if err := judge.check(Request{isPreflight: true}, Outcome{Forwarded: sent, Header: http.Header{}}); (err != nil) != c.isFinding {
			t.Errorf("%s: the finding is %v", name, err)
		}
	}
}

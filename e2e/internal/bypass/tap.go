package bypass

import (
	"net"
	"strings"
	"sync"
)

// A Tap records the bytes between a gateway and the application. It is safe for concurrent use.
type Tap struct {
	mu       sync.Mutex
	sent     map[net.Conn]string // guarded by mu
	received strings.Builder     // guarded by mu
}

// Wrap returns c, a connection to the application, with recording.
func (t *Tap) Wrap(c net.Conn) net.Conn { return tappedConn{c, t} }

// take returns and forgets the recorded bytes. An application may respond before it has a request's body, which then
// arrives during the next request. So connections on which no request has begun come first.
func (t *Tap) take() (sent, received string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.received.Reset()
	var late, requests strings.Builder
	for _, text := range t.sent {
		if hasRequestLine(text) {
			requests.WriteString(text)
		} else {
			late.WriteString(text)
		}
	}
	t.sent = nil
	return late.String() + requests.String(), t.received.String()
}

func hasRequestLine(sent string) bool { return strings.Contains(sent, " HTTP/1.1\r\n") }

type tappedConn struct {
	net.Conn
	tap *Tap
}

// Read implements io.Reader.
func (c tappedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.tap.mu.Lock()
	defer c.tap.mu.Unlock()
	c.tap.received.Write(p[:n])
	return n, err
}

// Write implements io.Writer.
func (c tappedConn) Write(p []byte) (int, error) {
	c.tap.mu.Lock()
	if c.tap.sent == nil {
		c.tap.sent = map[net.Conn]string{}
	}
	c.tap.sent[c.Conn] += string(p)
	c.tap.mu.Unlock()
	return c.Conn.Write(p)
}

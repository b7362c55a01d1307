package api

import (
	"cmp"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// complaintsEvery is the interval at which connection errors are summarized in the log.
const complaintsEvery = 10 * time.Second

// maxOrigins is the number of client addresses that are counted separately.
const maxOrigins = 100

// complaints logs the errors that an http.Server reports. Anybody can cause any number of failed handshakes. So only the
// first is logged in full, and further ones are summarized in one line per complaintsEvery.
type complaints struct {
	log *slog.Logger

	mu      sync.Mutex
	waiting bool           // summarize is due; guarded by mu
	omitted int            // failures since the last line; guarded by mu
	from    map[string]int // failures by client address, "others" beyond maxOrigins; guarded by mu
	last    string         // the last failure; guarded by mu
}

// ErrorLog returns an http.Server's ErrorLog that writes warnings to l. Connections that fail before a request get at most
// one line in ten seconds. That line has the number of failures and the most frequent client addresses.
func ErrorLog(l *slog.Logger) *log.Logger { return log.New(&complaints{log: l}, "", 0) }

// Write implements io.Writer. p is one report.
func (c *complaints) Write(p []byte) (int, error) {
	text := strings.TrimSuffix(string(p), "\n")
	if !strings.HasPrefix(text, "http: TLS handshake error") && !strings.HasPrefix(text, "http2: server: error reading preface") || !c.omit(text) {
		c.log.Warn(text) //nolint:sloglint // the server's own text
	}
	return len(p), nil
}

// omit reports whether to leave text, the error of a failed connection, out of the log. summarize reports the omitted errors later.
func (c *complaints) omit(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.waiting {
		c.waiting = true
		time.AfterFunc(complaintsEvery, c.summarize)
		return false
	}
	client := originOf(text)
	if c.from == nil {
		c.from = map[string]int{}
	}
	if _, known := c.from[client]; !known && len(c.from) >= maxOrigins {
		client = "others"
	}
	c.from[client]++
	c.omitted++
	c.last = text
	return true
}

// originOf returns the client address, without its port, in a report such as "http: TLS handshake error from
// 192.0.2.1:4711: EOF".
func originOf(text string) string {
	_, from, _ := strings.Cut(text, " from ")
	client, _, _ := strings.Cut(strings.TrimPrefix(from, "client "), ": ")
	if host, _, err := net.SplitHostPort(client); err == nil {
		return host
	}
	return "others"
}

// summarize logs the number of failures that got no line of their own.
func (c *complaints) summarize() {
	c.mu.Lock()
	n, from, last := c.omitted, c.from, c.last
	c.omitted, c.from, c.waiting = 0, nil, n > 0
	c.mu.Unlock()
	if n > 0 {
		time.AfterFunc(complaintsEvery, c.summarize)
		c.log.Warn("more connections failed", "failed", n, "from", topClients(from), "err", last)
	}
}

// topClients returns the three clients with the most failures, such as "192.0.2.1 (98), 192.0.2.7 (1)".
func topClients(from map[string]int) string {
	clients := slices.SortedFunc(maps.Keys(from), func(a, b string) int { return cmp.Or(from[b]-from[a], strings.Compare(a, b)) })
	for i, client := range clients {
		clients[i] = fmt.Sprintf("%s (%d)", client, from[client])
	}
	return strings.Join(clients[:min(3, len(clients))], ", ")
}

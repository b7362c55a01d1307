package ratelog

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

const summaryInterval = 10 * time.Second

// maxOrigins is the number of client addresses that are counted separately.
const maxOrigins = 100

// serverErrorLog logs an http.Server's errors. Anyone can cause failed handshakes, so it logs the
// first in full and summarizes the rest once per summaryInterval.
type serverErrorLog struct {
	log *slog.Logger

	mu      sync.Mutex
	waiting bool           // summarize is due; guarded by mu
	omitted int            // failures since the last line; guarded by mu
	from    map[string]int // failures by client address, "others" beyond maxOrigins; guarded by mu
	last    string         // the last failure; guarded by mu
}

// ErrorLog returns an http.Server ErrorLog that writes warnings to l. Connections that fail before
// a request are summarized at most every ten seconds, with their count and top client addresses.
func ErrorLog(l *slog.Logger) *log.Logger { return log.New(&serverErrorLog{log: l}, "", 0) }

// Write implements io.Writer. p is one report.
func (c *serverErrorLog) Write(p []byte) (int, error) {
	text := strings.TrimSuffix(string(p), "\n")
	if !strings.HasPrefix(text, "http: TLS handshake error") &&
		!strings.HasPrefix(text, "http2: server: error reading preface") || !c.omit(text) {
		c.log.Warn(text) //nolint:sloglint // the server's own text
	}
	return len(p), nil
}

// omit reports whether a connection error is deferred to the next summary.
func (c *serverErrorLog) omit(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.waiting {
		c.waiting = true
		time.AfterFunc(summaryInterval, c.summarize)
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

func (c *serverErrorLog) summarize() {
	c.mu.Lock()
	n, from, last := c.omitted, c.from, c.last
	c.omitted, c.from, c.waiting = 0, nil, n > 0
	c.mu.Unlock()
	if n > 0 {
		time.AfterFunc(summaryInterval, c.summarize)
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

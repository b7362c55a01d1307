package plugin

import (
	"bytes"
	"context"
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/problem"
)

// This file finds content that a plugin's limits could miss: tunnels, and bodies under methods
// other than POST.

// AsksForTunnel reports whether r offers an upgrade that the proxy would forward. Offers of another
// HTTP version never are.
func AsksForTunnel(r *http.Request) bool {
	offers := r.Header.Get("Upgrade")
	if offers == "" || !httpguts.HeaderValuesContainsToken(r.Header["Connection"], "Upgrade") {
		return false
	}
	for offer := range strings.SplitSeq(offers, ",") {
		if name, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(offer)), "/"); name == "http" || name == "h2" || name == "h2c" {
			return false
		}
	}
	return true
}

// AsksForWebSocket reports whether r offers an upgrade to a WebSocket.
func AsksForWebSocket(r *http.Request) bool {
	return AsksForTunnel(r) && httpguts.HeaderValuesContainsToken(r.Header["Upgrade"], "websocket")
}

// PreventTunnel keeps r from opening a tunnel, and reports whether it rejected r. A WebSocket's
// handshake gets 426 with detail. Other requests only lose their offer, because some clients add
// one, such as TLS/1.2, to ordinary requests.
func (q *Request) PreventTunnel(w http.ResponseWriter, r *http.Request, detail string) (isRejected bool) {
	if !AsksForWebSocket(r) {
		r.Header.Del("Upgrade")
		return false
	}
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", "HTTP/1.1") // a 426 must name a supported protocol
	q.Proxy.Reject(w, r, problem.New("no-websocket", http.StatusUpgradeRequired, "WebSocket not supported", detail))
	return true
}

// HasBlankBody reports whether the buffered body is empty, or the empty object that some SDKs send
// with DELETE.
func (q *Request) HasBlankBody(ctx context.Context) (isBlank bool) {
	const longest = len("{}\r\n")
	if q.Body.Size() <= int64(longest) {
		_ = q.Body.Inspect(ctx, 0, func(text []byte) error { // an unreadable body is not blank
			text = bytes.TrimSpace(text)
			isBlank = len(text) == 0 || string(text) == "{}"
			return nil
		})
	}
	return isBlank
}

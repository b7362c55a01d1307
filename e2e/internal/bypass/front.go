package bypass

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A Dialer connects to a server.
type Dialer func(context.Context) (net.Conn, error)

// A Front sends a request through Noria to the application.
type Front func(context.Context, Request) (Outcome, error)

// An Outcome is what became of a request.
type Outcome struct {
	Status int // this, Header and Body are what the client received
	Header http.Header
	Body   string

	Handler   string // the guarded handler that ran, or ""
	Charged   string // Noria's RateLimit header
	Forwarded string // the bytes that a gateway sent to the application, after any late ones of an earlier request
}

// Middleware returns the front of an application that has Noria's middleware.
func Middleware(app Dialer) Front {
	return func(ctx context.Context, r Request) (Outcome, error) { return send(ctx, app, r) }
}

// Gateway returns the front of a gateway whose upstream connections pass through tap. The tap shows
// whether a handler ran, whatever the gateway reports.
func Gateway(gateway Dialer, tap *Tap) Front {
	return func(ctx context.Context, r Request) (Outcome, error) {
		tap.take()
		o, err := send(ctx, gateway, r)
		sent, received := tap.take()
		o.Forwarded, o.Handler = sent, ""
		if m := guardedHeader.FindStringSubmatch(received); m != nil {
			o.Handler = m[1]
		}
		return o, err
	}
}

var guardedHeader = regexp.MustCompile(`(?i)\nX-Guarded: (\w+)`)

// Subrequests returns a proxy that checks requests at /v1/auth, and forwards them byte for byte,
// except for the identity header and trailers.
func Subrequests(noria, app Dialer) Front {
	return func(ctx context.Context, r Request) (Outcome, error) {
		if u, err := url.ParseRequestURI(r.Target); err == nil && u.Host != "" {
			r.Host = u.Host // as RFC 9112 requires of a proxy
		}
		sub := Request{Method: "GET", Target: "/v1/auth/" + routeAtProxy(r), Host: "127.0.0.1", Headers: []string{
			"X-Forwarded-Method: " + r.Method, "X-Forwarded-Uri: " + r.Target, "X-Forwarded-Host: " + r.Host,
		}}
		for _, line := range r.Headers {
			if strings.HasPrefix(strings.ToUpper(line), "X") || strings.HasPrefix(line, "Authorization:") {
				sub.Headers = append(sub.Headers, line)
			}
		}
		decision, err := send(ctx, noria, sub)
		if err != nil || decision.Status != http.StatusOK {
			return decision, err
		}
		o, err := send(ctx, app, withIdentity(r, decision.Header.Get(identityHeader)))
		o.Charged = decision.Charged
		return o, err
	}
}

// withIdentity replaces only the exact name of the identity header, and drops trailers, as nginx does.
func withIdentity(r Request, id string) Request {
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(line string) bool {
		name, _, _ := strings.Cut(line, ":")
		return strings.EqualFold(name, identityHeader)
	})
	if id != "" {
		r.Headers = append(r.Headers, identityHeader+": "+id)
	}
	if chunks, _, ok := strings.Cut(r.Body, "\r\n0\r\n"); ok {
		r.Body = chunks + "\r\n0\r\n\r\n"
	}
	return r
}

// hangTimeout only catches hangs.
const hangTimeout = time.Minute

// send uses a new connection. Its Status is 0 if the server closes that without a valid response.
func send(ctx context.Context, dial Dialer, r Request) (Outcome, error) {
	conn, err := dial(ctx)
	if err != nil {
		return Outcome{}, err
	}
	defer conn.Close()
	deadline := time.Now().Add(hangTimeout)
	_ = conn.SetDeadline(deadline) // reading fails too if the connection is closed
	if _, err := io.WriteString(conn, r.String()); err != nil {
		return Outcome{}, err
	}
	res, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: strings.ToUpper(r.Method)})
	if err != nil {
		if !time.Now().Before(deadline) {
			return Outcome{}, fmt.Errorf("no response within %v", hangTimeout)
		}
		return Outcome{}, nil
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body) // a part is enough
	return Outcome{
		Status: res.StatusCode, Header: res.Header, Body: string(body),
		Handler: res.Header.Get("X-Guarded"), Charged: strings.Join(res.Header.Values("Ratelimit"), ", "),
	}, nil
}

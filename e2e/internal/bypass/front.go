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
	"testing"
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

	IsAdmitted   bool // the request reached the application
	IsSubrequest bool // it was checked at /v1/auth, which never sees a body

	Endpoint  string // the header X-Endpoint, or ""
	Handler   string // the guarded handler that ran, or ""
	Charged   string // Noria's RateLimit header
	Forwarded string // the bytes that a gateway sent to the application, after any late ones of an earlier request
}

const (
	endpointHeader = "X-Endpoint"
	admittedHeader = "X-Admitted"
)

// Middleware returns the front of an application that has Noria's middleware.
func Middleware(t testing.TB, limit func(http.Handler) http.Handler, app http.Handler) Front {
	t.Helper()
	dial := Serve(t, limit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(admittedHeader, "true")
		app.ServeHTTP(w, r)
	})))
	return func(ctx context.Context, r Request) (Outcome, error) {
		o, err := send(ctx, dial, r)
		o.IsAdmitted = o.Header.Get(admittedHeader) != ""
		return o, err
	}
}

// Gateway returns the front of a gateway whose upstream connections pass through tap. The tap shows
// whether a handler ran, whatever the gateway reports.
func Gateway(gateway Dialer, tap *Tap) Front {
	return func(ctx context.Context, r Request) (Outcome, error) {
		tap.take()
		o, err := send(ctx, gateway, r)
		sent, received := tap.take()
		o.Forwarded, o.IsAdmitted, o.Handler, o.Endpoint = sent, hasRequestLine(sent), "", ""
		if m := guardedLine.FindStringSubmatch(received); m != nil {
			o.Handler = m[1]
		}
		if m := endpointLine.FindStringSubmatch(received); m != nil {
			o.Endpoint = m[1]
		}
		return o, err
	}
}

var (
	guardedLine  = regexp.MustCompile(`(?i)\nX-Guarded: (\w+)`)
	endpointLine = regexp.MustCompile(`(?i)\n` + endpointHeader + `: ([^\r]*)`)
)

// Subrequests returns a proxy that checks requests at /v1/auth, and forwards them byte for byte,
// except for the identity header and trailers.
func Subrequests(noria, app Dialer, p Policy) Front {
	return func(ctx context.Context, r Request) (Outcome, error) {
		if u, err := url.ParseRequestURI(r.Target); err == nil && u.Host != "" {
			r.Host = u.Host // as RFC 9112 requires of a proxy
		}
		route := p.RouteAtProxy(r)
		if route == "" {
			return Outcome{Status: http.StatusNotFound}, nil
		}
		sub := Request{Method: "GET", Target: "/v1/auth/" + route, Host: "127.0.0.1", Headers: []string{
			"X-Forwarded-Method: " + r.Method, "X-Forwarded-Uri: " + r.Target, "X-Forwarded-Host: " + r.Host,
		}}
		for _, line := range r.Headers {
			if !aboutConnection.MatchString(line) {
				sub.Headers = append(sub.Headers, line)
			}
		}
		decision, err := send(ctx, noria, sub)
		if err != nil || decision.Status != http.StatusOK {
			decision.IsSubrequest = true
			return decision, err
		}
		o, err := send(ctx, app, withIdentity(r, decision.Header.Get(identityHeader)))
		o.Charged, o.IsAdmitted, o.IsSubrequest = decision.Charged, true, true
		return o, err
	}
}

// aboutConnection matches the header lines that a proxy does not repeat in a subrequest.
var aboutConnection = regexp.MustCompile(`^(Connection|Upgrade|Content-Length|Transfer-Encoding|Trailer):`)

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
		Status: res.StatusCode, Header: res.Header, Body: string(body), Endpoint: res.Header.Get(endpointHeader),
		Handler: res.Header.Get("X-Guarded"), Charged: strings.Join(res.Header.Values("Ratelimit"), ", "),
	}, nil
}

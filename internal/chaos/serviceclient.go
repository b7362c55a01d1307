package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/internal/chaos/nodeapi"
)

const loopback = "127.0.0.1"

// MaxServiceKeys is the largest number of keys for a Service. Each has its own connection to each replica.
const MaxServiceKeys = 1000

// maxServiceBody is how much of a response body is read.
const maxServiceBody = 1 << 20

// A serviceClient sends the requests of a ServiceConfig. It is safe for concurrent use.
type serviceClient struct {
	config ServiceConfig

	mu         sync.Mutex
	transports map[string]*http.Transport // by key; guarded by mu
}

func newServiceClient(c ServiceConfig) (*serviceClient, error) {
	if err := checkServiceURL(c.URL); err != nil {
		return nil, err
	}
	if c.ReadyURL != "" {
		if err := checkServiceURL(c.ReadyURL); err != nil {
			return nil, err
		}
	}
	if s := c.AdmittedStatus; s != 0 && (s/100 != 4 || s == http.StatusTooManyRequests) {
		return nil, fmt.Errorf("admitted status is %d, expected 400 to 499 except 429, such as 401", s)
	}
	for i, header := range c.Headers {
		name, value, ok := strings.Cut(header, ":")
		if !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			// it may be a credential
			return nil, fmt.Errorf(`header %d is invalid; expected a name and a value, such as "X-User: {key}"`, i+1)
		}
	}
	return &serviceClient{config: c, transports: map[string]*http.Transport{}}, nil
}

// checkServiceURL keeps the load on the replicas: text must name their port on loopback.
func checkServiceURL(text string) error {
	u, err := url.Parse(strings.NewReplacer("{port}", "1", "{key}", "k").Replace(text))
	if err != nil || u.Scheme != "http" || u.Host != loopback+":1" && u.Host != "localhost:1" || !strings.Contains(text, ":{port}") {
		return errors.New("invalid URL; expected one that begins with http://127.0.0.1:{port}") // it may have credentials
	}
	return nil
}

// probe returns nil if the replica on the given port is ready. Without a ReadyURL it sends a
// limited request as a caller that the plan does not have, unless all callers share one bucket,
// from which it must take nothing.
func (c *serviceClient) probe(ctx context.Context, port string) error {
	switch {
	case c.config.ReadyURL != "":
		return c.probeReadyURL(ctx, port)
	case c.config.OneBucket:
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(loopback, port))
		if err != nil {
			return err
		}
		return conn.Close()
	}
	resp, err := c.send(ctx, port, "probe")
	if errors.Is(err, nodeapi.ErrUnreachable) || ctx.Err() != nil {
		return err
	}
	if resp.Degraded && !resp.Allowed {
		return errors.New("it responds with HTTP 503, or rejects requests as degraded")
	}
	return nil // the load reports other statuses
}

func (c *serviceClient) probeReadyURL(ctx context.Context, port string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.ReplaceAll(c.config.ReadyURL, "{port}", port), http.NoBody)
	if err != nil {
		return err
	}
	status, _, err := c.roundTrip(r, "")
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s responds with HTTP %d", r.URL.Path, status)
	}
	return err
}

// send sends one request of the caller with the given key to the replica on the given port.
func (c *serviceClient) send(ctx context.Context, port, key string) (Answer, error) {
	fill := strings.NewReplacer("{port}", port, "{key}", key).Replace
	method := either(c.config.Body == "", http.MethodGet, http.MethodPost)
	r, err := http.NewRequestWithContext(ctx, method, fill(c.config.URL), strings.NewReader(fill(c.config.Body)))
	if err != nil {
		return Answer{}, err
	}
	for _, header := range c.config.Headers {
		name, value, _ := strings.Cut(fill(header), ":")
		r.Header.Add(name, strings.TrimSpace(value))
	}
	r.Host = r.Header.Get("Host")
	status, header, err := c.roundTrip(r, key)
	switch {
	case err != nil:
		return Answer{}, err
	case status == http.StatusServiceUnavailable:
		return Answer{Degraded: true}, nil
	case status == http.StatusUnauthorized && status != c.config.AdmittedStatus:
		return Answer{}, errors.New("HTTP 401 Unauthorized; to test a limit on failed logins, pass --admitted-status 401")
	case status >= http.StatusBadRequest && status != http.StatusTooManyRequests && status != c.config.AdmittedStatus:
		return Answer{}, fmt.Errorf("HTTP %d %s", status, http.StatusText(status))
	}
	isDegraded := strings.Count(header.Get("RateLimit-Policy"), ";q=") > strings.Count(header.Get("RateLimit"), ";r=")
	return Answer{Allowed: status != http.StatusTooManyRequests, Degraded: isDegraded}, nil
}

// roundTrip sends r from the address of key. It follows no redirect.
func (c *serviceClient) roundTrip(r *http.Request, key string) (status int, header http.Header, err error) {
	response, err := c.transportOf(key).RoundTrip(r)
	if errors.Is(err, context.DeadlineExceeded) {
		return 0, nil, err
	} else if err != nil {
		return 0, nil, fmt.Errorf("%w: %w", nodeapi.ErrUnreachable, err)
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, maxServiceBody) // only so that the connection can be reused
	return response.StatusCode, response.Header, nil
}

// transportOf returns the transport of a key, which for probes has the default source address.
func (c *serviceClient) transportOf(key string) *http.Transport {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.transports[key]; t != nil {
		return t
	}
	var dialer net.Dialer
	if n, err := strconv.Atoi(strings.TrimPrefix(key, "k")); err == nil && runtime.GOOS == "linux" { // elsewhere loopback has one address
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 1, byte(n/250), byte(1+n%250))}
	}
	t := &http.Transport{DialContext: dialer.DialContext, IdleConnTimeout: 5 * time.Second}
	c.transports[key] = t
	return t
}

func (c *serviceClient) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.transports {
		t.CloseIdleConnections()
	}
}

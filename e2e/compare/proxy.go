package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
)

// proxyPolicy has a route for each workload. Its operands are the three limits of userRules and the upstream.
const proxyPolicy = `
trusted_proxies: [127.0.0.1/32]
identities: {header: {id: X-User, org: X-Tenant}}
limits:
  user: {key: identity.id, limit: %s}
  address: {key: client.ip, limit: %s}
  tenant: {key: identity.org, limit: %s}
routes:
  none: {path: /0, upstreams: [%[4]s], limits: []}
  one: {path: /1, upstreams: [%[4]s], limits: [user]}
  three: {path: /3, upstreams: [%[4]s], limits: [user, address, tenant]}
`

// proxies returns the setup of a fleet of reverse proxies. Their upstream runs in this process.
func (rs *remotes) proxies(ctx context.Context, r *run, dir string) setup {
	binary, err := r.noria(ctx, dir) // before the rounds, whose duration decides how many there are
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok") }))
	rs.ends = append(rs.ends, upstream.Close)
	return func(ctx context.Context, n int) ([]*process, []string, error) {
		if err != nil {
			return nil, nil, err
		}
		path, rules := filepath.Join(dir, "policy.yaml"), userRules()
		policy := fmt.Appendf(nil, proxyPolicy, rules[0].limit.bucket(), rules[1].limit.bucket(), rules[2].limit.bucket(), upstream.URL)
		if err := os.WriteFile(path, policy, 0o600); err != nil {
			return nil, nil, err
		}
		s, err := startServed(ctx, binary, n, "--config", path)
		if err != nil {
			return nil, nil, err
		}
		s.disconnect()
		var addrs []string
		for _, a := range s.addrs {
			addrs = append(addrs, a.HTTP)
		}
		return s.nodes, addrs, nil
	}
}

// proxyAsk returns an ask function that sends a user's request to the route with the given number of limits, at the proxy at addr.
func proxyAsk(client *http.Client, addr string, limits int) ask {
	url := fmt.Sprintf("http://%s/%d", addr, limits)
	return func(ctx context.Context, user string) (bool, error) {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return false, err
		}
		digits := user[len(user)-6:]
		r.Header.Set("X-User", user)
		r.Header.Set("X-Tenant", user[:len("tenant:0000")])
		r.Header.Set("X-Forwarded-For", "10.1"+digits[:2]+".1"+digits[2:4]+".1"+digits[4:])
		answer, err := client.Do(r)
		if err != nil {
			return false, err
		}
		defer answer.Body.Close()
		_, err = io.Copy(io.Discard, answer.Body)
		decided := strings.Count(strings.Join(answer.Header.Values("RateLimit"), ","), ";r=") // a degraded limit is left out
		switch status := answer.StatusCode; {
		case status == http.StatusServiceUnavailable, status == http.StatusOK && decided < limits:
			err = errDegraded
		case status != http.StatusOK && status != http.StatusTooManyRequests:
			err = fmt.Errorf("status %d", status)
		}
		return answer.StatusCode == http.StatusOK, err
	}
}

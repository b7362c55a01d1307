package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A requestFunc requests one token. retry is 0 if the protocol lacks it.
type requestFunc func(key string) (allowed bool, retry time.Duration, err error)

// With one of two hosts down, callers that honor retry delays get the survivor's half of the rate.
// The node is ready but degraded, and fails ?strict.
func TestDegradedRateOnEveryProtocol(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	rls := t.TempDir()
	writeFile(t, filepath.Join(rls, "d.yaml"),
		"{domain: d, descriptors: [{key: user, rate_limit: {unit: minute, requests_per_unit: 120}}]}")
	up := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(up.Close)
	config := policyFile(t, fmt.Sprintf(`
limits:
  user: {key: [client.ip], limit: 120/m}
routes:
  all: {path: /, upstreams: [%q], limits: [user]}
`, up.URL))
	fleet := harness.Start(t, 2, harness.Options{Args: []string{"--rls-config", rls, "--config", config}})
	n := fleet.Node("a")
	if _, body := fetch(t, "http://"+n.Addr.Admin+"/readyz"); strings.Contains(body, "degraded") {
		t.Errorf("a whole cluster says %s", body)
	}
	fleet.Node("b").Pause()
	t.Cleanup(fleet.Node("b").Resume)
	time.Sleep(4 * time.Second)

	var callers sync.WaitGroup
	for name, send := range requestFuncsByProtocol(t, n) {
		callers.Go(func() { requestWithBackoff(t, name, send) })
	}
	callers.Wait()

	if status, body := fetch(t, "http://"+n.Addr.Admin+"/readyz"); status != 200 ||
		!strings.Contains(body, "degraded: on_lost decides all checks") {
		t.Errorf("/readyz of a node without a quorum: %d %s, want 200 and that it is degraded", status, body)
	}
	if status, body := fetch(t, "http://"+n.Addr.Admin+"/readyz?strict"); status != 503 ||
		!strings.Contains(body, "fewer than 2 of 2 holders") {
		t.Errorf("/readyz?strict of a node without a quorum: %d %s, want 503 and why", status, body)
	}
}

// requestWithBackoff waits at least 1.1 s between requests, because half of 120/m is one token per second.
func requestWithBackoff(t *testing.T, name string, send requestFunc) {
	got, denied := 0, 0
	for began := time.Now(); time.Since(began) < 10*time.Second; {
		allowed, retry, err := send(name)
		switch {
		case err != nil:
			t.Errorf("%s: %v", name, err)
			return
		case allowed:
			got, denied = got+1, 0
			time.Sleep(1100 * time.Millisecond)
		case denied > 0:
			t.Errorf("%s: a caller that waited as it was told is denied again", name)
			return
		default:
			denied++
			time.Sleep(max(retry, 1100*time.Millisecond))
		}
	}
	if got < 6 {
		t.Errorf("%s: %d admitted in 10 s, want one each second", name, got)
	}
}

func requestFuncsByProtocol(t *testing.T, n *harness.Node) map[string]requestFunc {
	t.Helper()
	native := func(c harness.Client) requestFunc {
		return func(key string) (bool, time.Duration, error) {
			a, err := c.Check(t.Context(), harness.Check{Key: key, Limit: "120/m"})
			return a.Allowed, time.Duration(a.RetryAfterMS) * time.Millisecond, err
		}
	}
	return map[string]requestFunc{
		"http": native(n.HTTP()),
		"grpc": native(n.GRPC()),
		"gateway": func(string) (bool, time.Duration, error) {
			res, err := http.Get("http://" + n.Addr.HTTP + "/")
			if err != nil {
				return false, 0, err
			}
			defer res.Body.Close()
			after, _ := strconv.Atoi(res.Header.Get("Retry-After"))
			return res.StatusCode == http.StatusOK, time.Duration(after) * time.Second, nil
		},
		"envoy": func(key string) (bool, time.Duration, error) {
			res, err := http.Post("http://"+n.Addr.API+"/json", "application/json",
				strings.NewReader(`{"domain":"d","descriptors":[{"entries":[{"key":"user","value":"`+key+`"}]}]}`))
			if err != nil {
				return false, 0, err
			}
			defer res.Body.Close()
			return res.StatusCode == http.StatusOK, 0, nil
		},
		"gubernator": func(key string) (bool, time.Duration, error) {
			res, err := http.Post("http://"+n.Addr.API+"/v1/GetRateLimits", "application/json",
				strings.NewReader(`{"requests":[{"name":"t","unique_key":"`+key+
					`","hits":1,"duration":60000,"limit":120,"algorithm":"LEAKY_BUCKET"}]}`))
			if err != nil {
				return false, 0, err
			}
			defer res.Body.Close()
			var resp struct {
				Responses []struct{ Status, Error string }
			}
			if err := json.NewDecoder(res.Body).Decode(&resp); err != nil || len(resp.Responses) != 1 || resp.Responses[0].Error != "" {
				return false, 0, fmt.Errorf("response %+v: %w", resp, err)
			}
			return resp.Responses[0].Status != "OVER_LIMIT", 0, nil
		},
	}
}

func fetch(t *testing.T, url string) (status int, body string) {
	t.Helper()
	res, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(b)
}

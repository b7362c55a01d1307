package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A webClient sends requests to gateways and admin ports. It is safe for concurrent use.
type webClient struct{ client *http.Client }

func newWebClient(t testing.TB) webClient {
	transport := &http.Transport{MaxIdleConnsPerHost: 64, IdleConnTimeout: 2 * time.Second} // nodes close idle connections after 5 s
	t.Cleanup(transport.CloseIdleConnections)
	return webClient{&http.Client{Transport: transport, Timeout: harness.Hang}}
}

// get requests url with an optional API key.
func (v webClient) get(ctx context.Context, url, key string) (int, http.Header, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return 0, nil, err
	}
	if key != "" {
		r.Header.Set("X-Api-Key", key)
	}
	resp, err := v.client.Do(r)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, resp.Header, err
}

func gatewayURL(n *harness.Node) string { return "http://" + n.Addr.HTTP }
func authURL(n *harness.Node) string    { return "http://" + n.Addr.API + "/v1/auth/web" }

// withPolicy returns the flags for a policy of text plus a route "web" with the given limits.
func withPolicy(t testing.TB, text, limits string) []string {
	t.Helper()
	upstream := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(upstream.Close)
	return []string{
		"--config", policyFile(t, fmt.Sprintf("%s\nroutes: {web: {upstreams: [%q], limits: [%s]}}\n", text, upstream.URL, limits)),
	}
}

// runAt runs an admin command at n, which must succeed.
func runAt(t testing.TB, n *harness.Node, args ...string) harness.Result {
	t.Helper()
	r := harness.Run(t, nil, append(args, "--admin", n.Addr.Admin, "--timeout", "1m")...)
	if r.Status != 0 {
		t.Fatalf("noria %q at %s: %+v", args, n.Name, r)
	}
	return r
}

// Overrides, grants, API keys, revocations and spend survive node replacement, a kill and a full restart.
func TestChangesSurvive(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	var o harness.Options
	o.State = t.TempDir()
	o.Args = append(o.Args, withPolicy(t, `
identities: {keys: {}, anonymous: deny}
limits: {budget: {key: identity.id, limit: quota 3, durability: sync}}`, "budget")...)
	fleet := harness.Start(t, 3, o)
	keys := map[string]string{}
	for i, id := range []string{"ann", "bob", "eve"} {
		var made callers.NewKey
		if err := json.Unmarshal([]byte(runAt(t, fleet.Alive()[i], "api-keys", "create", "--id", id, "--output", "json").Stdout),
			&made); err != nil {
			t.Fatal(err)
		}
		keys[id] = made.Secret
	}
	harness.AwaitLedger(t, fleet.Alive()...)
	for i, command := range [][]string{
		{"limits", "set", "budget", "--for", "identity.id=ann", "quota 100"},
		{"limits", "grant", "budget", "--for", "identity.id=ann", "20", "--id", "ticket-1"},
		{"limits", "set", "budget", "--for", "identity.id=bob", "deny"},
		{"api-keys", "revoke", "--id", "eve"},
	} {
		if r := runAt(t, fleet.Alive()[i%3], command...); !strings.Contains(r.Stdout+r.Stderr, ", saved") {
			t.Errorf("noria %q does not report that the nodes saved the change: %+v", command, r)
		}
	}

	v, left := newWebClient(t), 120
	check := func(after string) {
		t.Helper()
		for _, n := range fleet.Alive() {
			for _, url := range []string{gatewayURL(n), authURL(n) + "?deny=403"} {
				left--
				for id, want := range map[string]string{"ann": "200 120 " + strconv.Itoa(left), "bob": "403 0 0", "eve": "401  "} {
					status, h, err := v.get(t.Context(), url, keys[id])
					if got := fmt.Sprintf("%d %s %s",
						status, h.Get("X-RateLimit-Limit"), h.Get("X-RateLimit-Remaining")); got != want || err != nil {
						t.Fatalf("after %s, %s at %s of %s: status, limit and remaining are %q, %v; want %q",
							after, id, url, n.Name, got, err, want)
					}
				}
			}
		}
	}
	harness.AwaitLedger(t, fleet.Alive()...)
	check("the changes")
	for _, n := range fleet.Alive() {
		if status := n.Stop(); status != 0 {
			t.Fatalf("stop %s: exit status %d, want 0", n.Name, status)
		}
		if err := os.RemoveAll(filepath.Join(o.State, n.Name)); err != nil { // forces recovery from peers
			t.Fatal(err)
		}
		fleet.Join(n.Name)
	}
	check("a replacement of all nodes")
	fleet.Restart(fleet.Holder("6:budget3:ann", "quota 120"), true)
	check("a kill of the holder")
	fleet.RestartAll()
	check("a stop of all nodes")
}

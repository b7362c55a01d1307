package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The gateway and /v1/auth share one copy of the API keys and one JWKS fetch.
func TestIdentitiesLoadedOnce(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	keys, file := []byte("keys:\n"), filepath.Join(t.TempDir(), "keys.yaml")
	for i := range 100_000 {
		keys = fmt.Appendf(keys, "  - sha256: %s\n    id: user%d\n", identity.HashKey(strconv.Itoa(i)), i)
	}
	if err := os.WriteFile(file, keys, 0o600); err != nil {
		t.Fatal(err)
	}
	var fetches atomic.Int64
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/both" {
			fetches.Add(1)
		}
		fmt.Fprint(w, `{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "AQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}]}`)
	}))
	defer provider.Close()
	serve := func(name, route string) *harness.Node {
		return harness.Serve(t, name, nil, nil, "--config", policyFile(t, fmt.Sprintf(
			"identities: {keys: {file: %q}, jwt: {jwks_url: %q, issuer: i, audience: a}, anonymous: deny}\nroutes: {web: {%s}}\n",
			file, provider.URL+"/"+name, route)))
	}
	both, one := serve("both", fmt.Sprintf("upstreams: [%q]", provider.URL)), serve("one", "")
	both.WaitReady()
	one.WaitReady()

	// A JWT makes the request wait for the JWKS. This one is invalid, and has no key ID that could
	// trigger a refetch.
	for _, url := range []string{"http://" + both.Addr.HTTP, "http://" + both.Addr.API + "/v1/auth/web"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Close, r.Header["Authorization"] = true, []string{"Bearer eyJhbGciOiJFZERTQSJ9.e30.c2ln"}
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != http.StatusUnauthorized {
			t.Errorf("%s: status %d for a token with a wrong signature, want 401", url, res.StatusCode)
		}
	}
	if n := fetches.Load(); n != 1 {
		t.Errorf("the key set was fetched %d times, want once", n)
	}
	withGateway, without := liveHeap(t, both), liveHeap(t, one)
	t.Logf("live heap: %.1f MB with a gateway, %.1f MB without", withGateway/1e6, without/1e6)
	if withGateway > 1.4*without {
		t.Error("the gateway adds about as much to the heap as a second copy of the keys")
	}
}

// liveHeap returns the bytes in n's heap after a collection.
func liveHeap(t testing.TB, n *harness.Node) float64 {
	t.Helper()
	_, profile, err := harness.Get(t.Context(), n.Addr.Admin, "/debug/pprof/heap?gc=1&debug=1")
	found := regexp.MustCompile(`# HeapAlloc = (\d+)`).FindStringSubmatch(profile)
	if found == nil {
		t.Fatalf("no heap profile: %v, %.200s", err, profile)
	}
	bytes, _ := strconv.ParseFloat(found[1], 64)
	return bytes
}

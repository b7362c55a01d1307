package interop

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// mcpPolicy is a format whose operands are the URLs of two MCP servers.
const mcpPolicy = `
identities: {anonymous: allow, jwt: {jwks_file: keys.json, algorithms: HS256, issuer: "https://login.example.com/", audience: tools}}
trusted_proxies: [127.0.0.1/32]
limits:
  book: {when: mcp.tool == "book", limit: 3/h}
  work: {when: mcp.tool == "work", unit: concurrency, limit: 1}
  known: {tiers: {anonymous: deny, default: 9/m}}
routes:
  tools: {kind: mcp, path: /mcp, upstreams: [%[1]q, %[2]q], limits: [book, work]}
  one: {kind: mcp, path: /one, upstream_path: /mcp, upstreams: [%[1]q], idle_timeout: 1s, limits: [book]}
  closed: {kind: mcp, path: /closed, upstreams: [%[1]q], limits: [known]}
`

// startMCPGateways returns a round-robin balancer over two gateways in front of the servers.
func startMCPGateways(t *testing.T, one, two string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"noria.yaml": fmt.Sprintf(mcpPolicy, one, two),
		"keys.json":  `{"keys":[{"kty":"oct","alg":"HS256","k":"` + strings.Repeat("A", 44) + `"}]}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var nodes []*harness.Node
	for _, name := range []string{"a", "b"} {
		nodes = append(nodes, joinNamed(t, "mcp", name, nodes, "--config", filepath.Join(dir, "noria.yaml"), "--http", "127.0.0.1:0"))
	}
	var turn atomic.Int64
	balancer := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetXForwarded()
		r.Out.URL.Scheme, r.Out.URL.Host = "http", nodes[turn.Add(1)%2].Addr.HTTP
		// net/http closes the request body when the response begins, and a proxy still reading it
		// truncates the response.
		if body, err := io.ReadAll(r.In.Body); err == nil && len(body) > 0 {
			r.Out.Body = io.NopCloser(bytes.NewReader(body))
		}
	}})
	t.Cleanup(func() { balancer.CloseClientConnections(); balancer.Close() })
	return balancer.URL
}

// With the official SDK, a call with elicitation counts once, cancellation frees a slot,
// subscriptions may idle, and login discovery works.
func TestOfficialMCP(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	program, pkgDir := findPython(t)
	cmd, stderr := exec.CommandContext(t.Context(), program, "mcp_sdk.py"), &output{}
	cmd.Env, cmd.Stderr = append(os.Environ(), "PYTHONPATH="+pkgDir), stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context kills the process
	out := bufio.NewReader(pipe)
	var one, two string
	if _, err := fmt.Fscanln(out, &one, &two); err != nil {
		t.Fatalf("the servers do not start: %v\n%s", err, stderr)
	}
	fmt.Fprintln(in, startMCPGateways(t, one, two))
	var got map[string][]string
	if err := json.NewDecoder(out).Decode(&got); err != nil {
		t.Fatalf("the client fails: %v\n%s", err, stderr)
	}
	want := map[string][]string{
		"rounds":              {"booked", "booked", "booked", "-32010"},
		"cancel in a session": {"-32010", "done"},
		"cancel":              {"-32010", "done"},
		"listen":              {"ToolsListChanged"},
		"login":               {"/closed", "https://login.example.com/"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the client saw (-want +got):\n%s\n%s", diff, stderr)
	}
}

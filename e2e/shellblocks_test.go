package e2e

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The manual's sh blocks show no output and assume some setup. These tests supply both.

// codeBlock returns the first sh, yaml or go block that contains part, from a page relative to docs.
func codeBlock(t *testing.T, page, part string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?s)```(?:sh|yaml|go)\n(.*?)\n```").FindAllStringSubmatch(string(text), -1) {
		if strings.Contains(m[1], part) {
			return m[1]
		}
	}
	t.Fatalf("%s has no block with %q", page, part)
	return ""
}

// prompted turns each line of script into a transcript command.
func prompted(script string) string { return "$ " + strings.ReplaceAll(script, "\n", "\n$ ") }

// serving is like prompted, but runs the last line in the background and waits until the node is ready.
func serving(script string) string { return prompted(script) + " &\n...\n...\"msg\":\"ready\"...\n..." }

func consoleBlock(lines ...string) string {
	return "```console\n" + strings.Join(lines, "\n") + "\n```\n"
}

func TestQuickStartProtectsService(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireCurl(t)
	upstream := httptest.NewServer(demo.New(demo.Config{}))
	defer upstream.Close()
	const example = "http://127.0.0.1:9000"
	sample, rest, _ := strings.Cut(codeBlock(t, "start/try.md", "config sample"), "\n")
	const request = "$ curl -i http://127.0.0.1:8080/v1/models -H 'X-User: ann'\nHTTP/1.1 200 OK\n...\nRatelimit: ...\n..."
	followPage(t, consoleBlock(
		prompted(sample),
		"$ sed -i.bak 's|http://127.0.0.1:[0-9]*|"+upstream.URL+"|' noria.yaml",
		serving(rest), request,
		"$ kill %1; wait",
		serving(strings.ReplaceAll(codeBlock(t, "start/try.md", "--upstream"), example, upstream.URL)), request,
	))
}

func TestEnvoyPageOverridesCaller(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireCurl(t)
	usage, override, _ := strings.Cut(codeBlock(t, "tasks/from-envoy-ratelimit.md", "noria usage"), "\n")
	const request = `$ curl -f http://127.0.0.1:8083/json -d '{"domain":"api","descriptors":[{"entries":[{"key":"user","value":"ann"}]}]}'`
	followPage(t, consoleBlock(
		"$ mkdir rules",
		"$ echo '{domain: api, descriptors: [{key: user, rate_limit: {unit: day, requests_per_unit: 5}}]}' > rules/api.yaml",
		serving("noria serve --rls-config rules"),
		"$ sleep 1", request,
		prompted(usage), "...\n...api:user...\n...",
		prompted(override),
		request, `..."requestsPerUnit":...50,...`,
	))
}

func TestRedisPageServes(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	addr := harness.FreeAddr(t)
	followPage(t, consoleBlock(
		serving(strings.ReplaceAll(codeBlock(t, "reference/redis.md", "noria serve"), "127.0.0.1:6379", addr)),
		"$ exec 3<>/dev/tcp/"+strings.ReplaceAll(addr, ":", "/"),
		`$ printf '*1\r\n$4\r\nPING\r\n' >&3; head -1 <&3`, "+PONG",
	))
}

func TestSecurityPageRotatesCredentials(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const page = "reference/security.md"
	// The inactive key is the new one after "keys install", and the old one after "keys use".
	const inactiveKey = `$(noria keys list --secure secure | awk '$1 == "node-1" {print $3}')`
	followPage(t, consoleBlock(
		"$ noria config init --tls --dir secure",
		"$ noria fleet --secure secure &", "3 nodes are ready.\n...",
		prompted(strings.ReplaceAll(codeBlock(t, page, "keys install"), "0123456789abcdef", inactiveKey)),
		prompted(codeBlock(t, page, "config renew")),
		"$ grep -c 'BEGIN CERTIFICATE' secure/ca.crt", "2",
		"$ noria check user:42 5/m --secure secure", "allowed\n...",
	))
}

// With the page's second server, both get requests.
func TestSelfHostedPageUsesTwoServers(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireCurl(t)
	const page = "tasks/self-hosted-model.md"
	upstreams := codeBlock(t, page, "health:")
	var served [2]atomic.Int64
	i := 0
	upstreams = regexp.MustCompile(`http://[\w.:-]+`).ReplaceAllStringFunc(upstreams, func(string) string {
		model, count := demo.New(demo.Config{}), &served[i]
		i++
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/health" {
				count.Add(1)
				model.ServeHTTP(w, r)
			}
		}))
		t.Cleanup(server.Close)
		return server.URL
	})
	policy := regexp.MustCompile(`(?m)^ +upstreams:.*`).ReplaceAllLiteralString(codeBlock(t, page, "# noria.yaml"), upstreams)
	followPage(t, "```yaml\n"+policy+"\n```\n"+consoleBlock(
		serving("noria serve --config noria.yaml"),
		"$ sleep 1",
		`$ curl -fZ --parallel-immediate 'http://127.0.0.1:8080/v1/chat/completions?[1-6]' -H 'X-User: ann' \`,
		`  -H 'X-Demo-Pace: 300ms' -d '{"model":"demo","messages":[{"role":"user","content":"Hi"}]}'`,
	))
	if a, b := served[0].Load(), served[1].Load(); a == 0 || b == 0 {
		t.Errorf("the servers got %d and %d requests, want some at each", a, b)
	}
}

// After the embedding guide's commands, the README's program builds outside the checkout.
func TestEmbeddingPageAddsModule(t *testing.T) {
	testtier.Long(t)
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(codeBlock(t, "../README.md", "package main")), 0o600); err != nil {
		t.Fatal(err)
	}
	script := strings.ReplaceAll(codeBlock(t, "start/embedding.md", "go mod edit"), "PATH-OF-THE-CHECKOUT", `"$CHECKOUT"`)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script+"\ngo build")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off", "CHECKOUT="+root)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

package commands

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/cmd/noria/internal/fleet"
	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestGatewayServesTLSAndHTTP2(t *testing.T) {
	testtier.Realtime(t)
	up := httptest.NewServer(demo.New(demo.Config{}))
	defer up.Close()
	cert, key, pool := clitest.SelfSigned(t)
	_, ready := serveNode(t, "--name", "a", "--upstream", up.URL, "--tls-cert", cert, "--tls-key", key)
	client := &http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}, ForceAttemptHTTP2: true},
	}
	res, err := client.Get("https://" + ready.HTTP + "/healthz")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK || res.ProtoMajor != 2 || res.Header.Get("X-RateLimit-Limit") != "200" {
		t.Errorf("response is %s %s %v, want 200 over HTTP/2 with the limit's headers", res.Proto, res.Status, res.Header)
	}
}

func TestProxyProtocolSeparatesClients(t *testing.T) {
	testtier.Realtime(t)
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Header.Get("X-Forwarded-For"))
	}))
	defer up.Close()
	_, ready := serveNode(t, "--name", "a", "--upstream", up.URL, "--limit", "1/h", "--proxy-protocol-from", "10.0.0.0/8,127.0.0.1")
	request := func(client string) (status int, forwarded string) {
		t.Helper()
		c, err := net.Dial("tcp", ready.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := io.WriteString(c,
			"PROXY TCP4 "+client+" 192.0.2.1 4711 80\r\nGET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		res, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(body)
	}
	for _, client := range []string{"198.51.100.7", "198.51.100.8"} {
		if status, forwarded := request(client); status != http.StatusOK || forwarded != client {
			t.Errorf("the first request of %s: %d, and the upstream sees %q", client, status, forwarded)
		}
		if status, _ := request(client); status != http.StatusTooManyRequests {
			t.Errorf("the second request of %s: %d, want 429", client, status)
		}
	}
}

// A budget's rejection says how much is spent and reserved, which the gateway looks up through the
// server's metrics wrapper.
func TestServeExplainsBudget(t *testing.T) {
	testtier.Realtime(t)
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"usage":{"prompt_tokens":0,"completion_tokens":6000}}`)
	}))
	defer up.Close()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"prices.yaml": "demo: {input: 1, output: 100}",
		"noria.yaml": "prices: {file: prices.yaml}\nlimits: {all: {unit: usd, limit: quota 1.00}}\n" +
			"routes: {llm: {kind: openai, upstreams: [" + up.URL + "], limits: [all], llm: {reserve: strict}}}",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, ready := serveNode(t, "--name", "a", "--config", filepath.Join(dir, "noria.yaml"))
	for _, expected := range []string{"completion_tokens", "reserved by in-flight requests"} {
		call := strings.NewReader(`{"model":"demo","max_tokens":6000,"messages":[{"role":"user","content":"hi"}]}`)
		res, err := http.Post("http://"+ready.HTTP+"/v1/chat/completions", "application/json", call)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(res.Body)
		res.Body.Close()
		if err != nil || !strings.Contains(string(body), expected) {
			t.Fatalf("the response is %s, %s, %v, expected %q", res.Status, body, err, expected)
		}
	}
}

func TestConflictingGatewaySettings(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "noria.yaml")
	if err := os.WriteFile(file, fleet.SamplePolicy, 0o600); err != nil {
		t.Fatal(err)
	}
	mixed := filepath.Join(dir, "mixed.yaml")
	if err := os.WriteFile(mixed, append([]byte("node: {name: a}\n"), fleet.SamplePolicy...), 0o600); err != nil {
		t.Fatal(err)
	}
	unfit := filepath.Join(dir, "unfit.yaml")
	if err := os.WriteFile(unfit,
		[]byte("limits: {slots: {unit: concurrency, limit: 5}}\nroutes: {web: {limits: [slots]}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		line, want string
	}{
		{"config|check|" + unfit, "route web has limit slots with unit concurrency, which a sub-request cannot enforce"},
		{"serve|--config|" + unfit, "route web has limit slots with unit concurrency, which a sub-request cannot enforce"},
		{"serve|--tls-cert|a.pem", "--tls-cert and --tls-key must be set together"},
		{"serve|--upstream|http://127.0.0.1:1|--tls-cert|a.pem|--tls-key|b.pem", "a.pem"},
		{"serve|--upstream|http://127.0.0.1:1|--config|" + file, "the configuration has a policy"},
		{"fleet|--demo|--upstream|http://127.0.0.1:1", "only one of --demo, --config and --upstream"},
		{"fleet|--config|" + mixed, "noria fleet accepts only a policy"},
	} {
		words := strings.Split(c.line, "|")
		if words[0] == "serve" {
			words = append(words, withFreePorts()...)
		}
		status, _, errs := runCLI(t, nil, words...)
		if status != cli.StatusUsage || !strings.Contains(errs, c.want) {
			t.Errorf("noria %s exits with %d, %s, want %d with %q", strings.Join(words, " "), status, errs, cli.StatusUsage, c.want)
		}
	}
}

// The metrics pass promlint and include the policy hash.
func TestMetrics(t *testing.T) {
	testtier.Realtime(t)
	_, d := startFleet(t, "--nodes", "1", "--demo")
	res, err := http.Get("http://" + d.Nodes[0].Admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	page, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	problems, err := promlint.New(strings.NewReader(string(page))).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("problems with /metrics: %v, %v", problems, err)
	}
	for _, want := range []string{
		"noria_ready 1\n", `noria_members{role="holder"} 1`, "noria_policies 1\n", `noria_policy_info{hash="`,
		"noria_reservations 0\n", "noria_keys 0\n", "go_goroutines ",
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("/metrics has no %q:\n%s", want, page)
		}
	}
}

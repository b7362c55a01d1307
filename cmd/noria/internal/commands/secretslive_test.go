package commands

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// gatewayKey is a client's API key, which must never reach an upstream.
const gatewayKey = "gW55.k3yQ8vB~ofKim"

// A liveNode has every kind of secret and records all it sends.
type liveNode struct {
	t        *testing.T
	w        *secretFixture
	dir      string
	upstream string
	running  *runningCommand
	ready    readyLine
	hangups  int

	mu        sync.Mutex
	received  strings.Builder // requests that upstreams received; guarded by mu
	responses strings.Builder // responses that clients received
}

func (n *liveNode) path(name string) string {
	return filepath.Join(n.dir, strings.NewReplacer("-", "", ".", "").Replace(name))
}

// policy returns the configuration with the overrides in set.
func (n *liveNode) policy(set map[string]string) string {
	field := func(name, byDef string) string {
		if text, ok := set[name]; ok {
			return text
		}
		return byDef
	}
	jwt := "jwks_file: " + n.path("identities.jwt.jwks_file")
	if url, ok := set["identities.jwt.jwks_url"]; ok {
		jwt = "jwks_url: " + url
	}
	return fmt.Sprintf(`identities:
  keys: %s
  jwt: {%s, algorithms: HS256, audience: []}
  anonymous: allow
limits:
  l: {key: client.ip, tiers: {default: 1000/s}}
routes:
  r:
    path: /
    limits: [l]
    upstreams: %s
    headers:
      Authorization: %s
  gone: {path: /gone, retries: 0, upstreams: "http://127.0.0.1:1", headers: {Authorization: %[4]s}}
  locked: {path: /locked, retries: 0, upstreams: "https://127.0.0.1:1", upstream_tls: {cert: %s, key: %s}}
webhook: {url: "http://127.0.0.1:1", secret: {file: %s}}
`, field("identities.keys", "{file: "+n.path("identities.keys.file")+", header: [X-Api-Key, '?key']}"), jwt,
		field("routes.NAME.upstreams", n.upstream), field("routes.NAME.headers.HEADER", "Bearer "+canary),
		n.w.validFile("a.crt"), n.path("routes.NAME.upstream_tls.key"), n.path("webhook.secret.file"))
}

// inlineSecrets names the secrets in the configuration file itself.
func inlineSecrets() []string {
	return []string{"identities.keys", "identities.jwt.jwks_url", "routes.NAME.upstreams", "routes.NAME.headers.HEADER"}
}

// startLive starts the node with a collector that rejects exports and echoes credentials.
func startLive(t *testing.T, w *secretFixture) *liveNode {
	t.Helper()
	n := &liveNode{t: t, w: w, dir: t.TempDir()}
	up := httptest.NewServer(http.HandlerFunc(n.serveUpstream))
	t.Cleanup(up.Close)
	n.upstream = up.URL
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "bad credentials: "+r.Header.Get("Authorization"), http.StatusUnauthorized)
	}))
	t.Cleanup(collector.Close)
	for _, s := range w.secrets() {
		text := s.good
		if s.inFile && !s.rejected {
			n.write(n.path(s.name), text)
		}
	}
	n.write(n.path("identities.keys.file"), "keys:\n  - {sha256: "+identity.HashKey(gatewayKey)+", id: kim}\n")
	n.write(n.path("webhook.secret.file"), "whsec_"+strings.Repeat("abcd", 11)+"\n")
	n.write(n.path("config"), n.policy(nil))
	env := []string{
		"OTEL_TRACES_EXPORTER=console", "OTEL_BSP_SCHEDULE_DELAY=20", "OTEL_METRIC_EXPORT_INTERVAL=100",
		"OTEL_METRICS_EXPORTER=otlp",
		"OTEL_EXPORTER_OTLP_ENDPOINT=" + strings.Replace(collector.URL, "://", "://user:"+strings.ReplaceAll(canary, "/", "")+"@", 1),
		"OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer " + canary + ",other=" + canary + "%zz",
	}
	for _, e := range env { // the SDK reads these from the process
		name, value, _ := strings.Cut(e, "=")
		t.Setenv(name, value)
	}
	args := withFreePorts("--name", "a", "--state", "off", "--members-dir", "off", "--log-level", "debug", "--access-log",
		n.path("access"), "--config", n.path("config"),
		"--peer-ca", w.validFile(pki.FileCA), "--peer-cert", w.validFile("a.crt"),
		"--api-tls-cert", w.validFile("a.crt"), "--admin-tls-cert", w.validFile("a.crt"), "--tls-cert", w.validFile("a.crt"))
	for _, flag := range []string{
		"--peer-key", "--api-tls-key", "--admin-tls-key", "--tls-key", "--api-token-file", "--admin-token-file", "--gossip-keyring",
	} {
		args = append(args, flag, n.path(flag))
	}
	n.running = start(t, env, append([]string{"serve"}, args...)...)
	if err := json.Unmarshal([]byte(n.running.waitLine(n.running.err, `"msg":"ready"`)), &n.ready); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *liveNode) write(path, text string) {
	n.t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// serveUpstream records requests. Some paths echo the key in malformed HTTP.
func (n *liveNode) serveUpstream(w http.ResponseWriter, r *http.Request) {
	if sent, err := httputil.DumpRequest(r, true); err == nil {
		n.mu.Lock()
		n.received.Write(sent)
		n.mu.Unlock()
	}
	key := r.Header.Get("Authorization")
	response, ok := map[string]string{
		"/wrong":  key + "\r\n\r\n",
		"/status": "HTTP/1.1 " + key + "\r\n\r\n",
		"/header": "HTTP/1.1 200 OK\r\n" + key + "\r\n\r\n",
		"/length": "HTTP/1.1 200 OK\r\nContent-Length: " + key + "\r\n\r\n",
		"/coding": "HTTP/1.1 200 OK\r\nTransfer-Encoding: " + key + "\r\n\r\n",
		"/more":   "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok" + key,
	}[r.URL.Path]
	if !ok {
		return
	}
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	_, _ = io.WriteString(conn, response)
	time.AfterFunc(100*time.Millisecond, func() { _ = conn.Close() }) // after the gateway has read the trailing data
}

// reload sends SIGHUP and returns the resulting log.
func (n *liveNode) reload() string {
	n.t.Helper()
	before := len(n.running.err.String())
	n.hangups++
	n.running.signals <- syscall.SIGHUP
	for deadline := time.After(waitTimeout); ; {
		_, changed := n.running.err.find("\x00") // no line contains this
		if logged := n.running.err.String(); strings.Count(logged, `"msg":"SIGHUP: files reloaded"`) == n.hangups {
			return logged[before:]
		}
		select {
		case <-changed:
		case <-deadline:
			n.t.Fatal("the node does not read its files again")
		}
	}
}

// request records the response and returns its status.
func (n *liveNode) request(client *http.Client, method, url, body string, headers ...string) int {
	n.t.Helper()
	r, err := http.NewRequestWithContext(n.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		n.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	res, err := client.Do(r)
	if err != nil {
		n.t.Fatal(err)
	}
	defer res.Body.Close()
	got, err := httputil.DumpResponse(res, true)
	if err != nil {
		n.t.Fatal(err)
	}
	n.responses.Write(got)
	return res.StatusCode
}

// No secret reaches logs, spans, metrics, pages, clients or the wrong upstream, even on errors and
// bad reloads.
func TestRunningNodeLeaksNoSecrets(t *testing.T) {
	testtier.Long(t)
	w := newSecretFixture(t)
	n := startLive(t, w)
	secrets := append(w.secrets(), secret{name: "a client's key", mark: gatewayKey})
	client := &http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: w.auth.roots, MinVersion: tls.VersionTLS12}}, Timeout: waitTimeout,
	}
	defer client.CloseIdleConnections()
	token := "Bearer " + canary + "0123456789"
	for _, c := range []struct {
		method, url, body string
		headers           []string
		want              int
	}{
		{"POST", n.ready.API + "/v1/check", `{"key":"k","limit":"1/s"}`, []string{"Authorization", token}, 200},
		{"POST", n.ready.API + "/v1/check", `{"key":"k","limit":"` + canary + `"`, []string{"Authorization", token + "x"}, 401},
		{"GET", n.ready.API + "/v1/auth/r", "", []string{"X-Noria-Token", canary + "0123456789", "X-Api-Key", gatewayKey}, 200},
		{"GET", n.ready.HTTP + "/", "", []string{"X-Api-Key", gatewayKey}, 200},
		{"GET", n.ready.HTTP + "/?alt=sse&key=" + gatewayKey, "", nil, 200},
		{"GET", n.ready.HTTP + "/?a=1;key=" + gatewayKey, "", nil, 200},
		{"GET", n.ready.HTTP + "/?key=" + gatewayKey, "", []string{"Referer", "https://h/?key=" + gatewayKey}, 200},
		{"GET", n.ready.HTTP + "/style.css", "", []string{"Referer", "https://h/?key=" + gatewayKey}, 200},
		{"GET", n.ready.HTTP + "/", "", []string{"X-Api-Key", gatewayKey, "Cookie", "a=b; key=" + gatewayKey}, 200},
		{"GET", n.ready.HTTP + "/", "", []string{"Sec-WebSocket-Protocol", "realtime, openai-insecure-api-key." + gatewayKey}, 200},
		{"GET", n.ready.HTTP + "/wrong", "", []string{"X-Api-Key", gatewayKey}, 502},
		{"GET", n.ready.HTTP + "/status", "", []string{"X-Api-Key", gatewayKey}, 502},
		{"GET", n.ready.HTTP + "/header", "", []string{"X-Api-Key", gatewayKey}, 502},
		{"GET", n.ready.HTTP + "/length", "", []string{"X-Api-Key", gatewayKey}, 502},
		{"GET", n.ready.HTTP + "/coding", "", []string{"X-Api-Key", gatewayKey}, 502},
		{"GET", n.ready.HTTP + "/more", "", []string{"X-Api-Key", gatewayKey}, 200},
		{"TRACE", n.ready.HTTP + "/", "", []string{"X-Api-Key", gatewayKey}, 405},
		{"GET", n.ready.HTTP + "/gone", "", []string{"X-Api-Key", gatewayKey}, 502},
		{"GET", n.ready.HTTP + "/locked", "", []string{"X-Api-Key", gatewayKey}, 502},
		{"GET", n.ready.HTTP + "/", "", []string{"Authorization", "Bearer x." + gatewayKey}, 401},
		{"GET", n.ready.Admin + "/metrics", "", []string{"Authorization", token}, 200},
		{"GET", n.ready.Admin + "/status", "", []string{"Authorization", token}, 200},
		{"GET", n.ready.Admin + "/members", "", []string{"Authorization", token}, 200},
		{"GET", n.ready.Admin + "/console/state", "", []string{"Authorization", token}, 200},
		{"GET", n.ready.Admin + "/debug/pprof/cmdline", "", []string{"Authorization", token}, 200},
		{"GET", n.ready.Admin + "/debug/pprof/goroutine?debug=2", "", []string{"Authorization", token}, 200},
		{"POST", n.ready.Admin + "/keys", `{"action":"list"}`, []string{"Authorization", token}, 200},
		{"POST", n.ready.Admin + "/keys", `{"action":"install","key":"` + canary + `"}`, []string{"Authorization", token}, 400},
	} {
		if got := n.request(client, c.method, "https://"+c.url, c.body, c.headers...); got != c.want {
			t.Errorf("%s %s returns %d, want %d", c.method, c.url, got, c.want)
		}
	}
	n.running.waitLine(n.running.err, `"upstream GET"`) // a span
	n.running.waitLine(n.running.err, "cannot export")  // the collector rejects exports
	n.checkNoLeak("at requests", n.running.err.String(), secrets)
	n.checkNoLeak("in a response", n.responses.String(), secrets)
	n.mu.Lock()
	n.checkNoLeak("in a request to an upstream", n.received.String(), secrets[len(secrets)-1:])
	if !strings.Contains(n.received.String(), "Authorization: Bearer "+canary+"\r\n") {
		t.Errorf("the upstream gets no key of its own: %s", &n.received)
	}
	n.mu.Unlock()

	for _, s := range w.secrets() {
		path, text := n.path(s.name), func(variant string) string { return variant }
		switch {
		case slices.Contains(inlineSecrets(), s.name):
			path, text = n.path("config"), func(variant string) string { return n.policy(map[string]string{s.name: variant}) }
		case !s.inFile || strings.Contains(s.name, " ") || s.name == "--secret-file":
			continue // nodes do not read this file again
		}
		was, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		variants := s.variants()
		for _, variant := range slices.Sorted(maps.Keys(variants)) {
			n.write(path, text(variants[variant]))
			n.checkNoLeak(s.name+": "+variant+", on a reload", n.reload(), []secret{s})
		}
		n.write(path, string(was))
	}
	n.reload()
	n.running.stop()
	n.running.wait()
	access, err := os.ReadFile(n.path("access"))
	if err != nil || len(access) == 0 {
		t.Errorf("the access log has %d bytes, %v", len(access), err)
	}
	n.checkNoLeak("in the access log", string(access), secrets)
	n.checkNoLeak("in the log", n.running.err.String()+n.running.out.String(), secrets)
}

func (n *liveNode) checkNoLeak(where, text string, secrets []secret) {
	n.t.Helper()
	for _, s := range secrets {
		form := s.shownIn(text)
		if form == "" {
			continue
		}
		for line := range strings.Lines(text) {
			if s.shownIn(line) != "" {
				text = line
				break
			}
		}
		n.t.Errorf("%s: %s is shown %s: %.500s", where, s.name, form, text)
		return
	}
}

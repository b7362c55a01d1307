package commands

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/rls"
)

// rlsRules is the configuration of a rate limit service with one limit.
const rlsRules = "domain: d\ndescriptors:\n- {key: user, rate_limit: {name: per user, unit: year, requests_per_unit: 1}}\n"

func writeRulesDir(t *testing.T, text string) (dir, file string) {
	t.Helper()
	dir = t.TempDir()
	file = filepath.Join(dir, "d.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir, file
}

func postRLSJSON(t *testing.T, api, user string) (status int, body string) {
	t.Helper()
	res, err := http.Post("http://"+api+"/json",
		"application/json", strings.NewReader(`{"domain":"d","descriptors":[{"entries":[{"key":"user","value":"`+user+`"}]}]}`))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(bytes.ReplaceAll(b, []byte(" "), nil))
}

// Changed rule files are reloaded. Invalid ones are logged and ignored.
func TestRLS(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	dir, file := writeRulesDir(t, rlsRules)
	r, ready := serveNode(t, "--rls-config", dir)
	if status, body := postRLSJSON(t, ready.API, "1"); status != http.StatusOK || !strings.Contains(body, `"overallCode":"OK"`) {
		t.Errorf("the first request returns %d %s", status, body)
	}
	if status, body := postRLSJSON(t, ready.API, "1"); status != http.StatusTooManyRequests ||
		!strings.Contains(body, `"overallCode":"OVER_LIMIT"`) {
		t.Errorf("the second request returns %d %s", status, body)
	}
	if status, body := fetch(t, "http://"+ready.API+"/v1/status"); status != http.StatusOK || !strings.Contains(body, `"ready":true`) {
		t.Errorf("/v1/status says %d %s", status, body)
	}
	policy := func() string {
		_, body := fetch(t, "http://"+ready.Admin+"/status")
		_, hash, _ := strings.Cut(strings.ReplaceAll(body, " ", ""), `"policy":"`)
		hash, _, _ = strings.Cut(hash, `"`)
		return hash
	}
	before := policy()
	if before == "" {
		t.Error("status says that there is no policy")
	}
	conn, err := grpc.NewClient(ready.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	health, err := healthpb.NewHealthClient(conn).Check(t.Context(),
		&healthpb.HealthCheckRequest{Service: "envoy.service.ratelimit.v3.RateLimitService"})
	if err != nil || health.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("the service's health is %v, %v", health, err)
	}
	health, err = healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: "ratelimit"})
	if err != nil || health.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("its health by the name that Envoy's service has is %v, %v", health, err)
	}
	change := func(text string) {
		if err := errors.Join(os.WriteFile(file+".new", []byte(text), 0o600), os.Rename(file+".new", file)); err != nil {
			t.Fatal(err)
		}
	}
	change("domain: d\ndescriptors:\n- {key: user, rate_limit: {unit: moon, requests_per_unit: 2}}\n")
	if line := r.waitLine(r.err, "rule reload failed"); !strings.Contains(line, `d.yaml:3:34: unit is \"moon\"`) {
		t.Errorf("a bad file is logged as %s", line)
	}
	if status, _ := postRLSJSON(t, ready.API, "1"); status != http.StatusTooManyRequests {
		t.Errorf("after a bad file the response is %d", status)
	}
	if now := policy(); now != before {
		t.Errorf("after a bad file the policy is %s, want %s as before", now, before)
	}
	change(strings.ReplaceAll(rlsRules, "unit: 1}", "unit: 2}"))
	if line := r.waitLine(r.err, "rate limit rules reloaded"); !strings.Contains(line, `"domains":["d"]`) {
		t.Errorf("the new rules are logged as %s, want their domains", line)
	}
	if status, _ := postRLSJSON(t, ready.API, "1"); status != http.StatusOK {
		t.Errorf("by the new rules the response is %d", status)
	}
	if now := policy(); now == before || now == "" {
		t.Errorf("by the new rules the policy is %s, want another one than %s", now, before)
	}
	_, numbers := fetch(t, "http://"+ready.Admin+"/metrics")
	for _, want := range []string{
		`noria_rls_hits_total{result="ok",rule="d.user"} 2`, `noria_rls_hits_total{result="over",rule="d.user"} 2`,
		`noria_rls_reloads_total{result="refused"} 1`, `noria_rls_reloads_total{result="ok"} 1`,
	} {
		if !strings.Contains(numbers, want) {
			t.Errorf("metrics do not say %s", want)
		}
	}
}

// The HTTP health check needs no token and fails once draining starts.
func TestRLSHealth(t *testing.T) {
	testtier.Realtime(t)
	dir, _ := writeRulesDir(t, rlsRules)
	tokens := filepath.Join(t.TempDir(), "api.tokens")
	if err := os.WriteFile(tokens, []byte("app aaaaaaaaaaaaaaaaaaaaaaaa\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r, ready := serveNode(t, "--rls-config", dir, "--api-token-file", tokens, "--drain-delay", "5s", "--drain-timeout", "10s")
	if status, body := fetch(t, "http://"+ready.API+"/healthcheck"); status != http.StatusOK || body != "OK" {
		t.Errorf("/healthcheck of a node that is ready says %d %s", status, body)
	}
	if status, _ := postRLSJSON(t, ready.API, "1"); status != http.StatusUnauthorized {
		t.Errorf("/json without a token says %d", status)
	}
	r.stop()
	waitFor(t, func() bool {
		status, _ := fetch(t, "http://"+ready.API+"/healthcheck")
		return status == http.StatusInternalServerError
	})
	r.stop() // without a graceful stop
}

func TestRLSEndpointsNeedConfig(t *testing.T) {
	testtier.Realtime(t)
	_, ready := serveNode(t)
	if status, body := fetch(t, "http://"+ready.API+"/healthcheck"); status != http.StatusNotFound {
		t.Errorf("/healthcheck says %d %s", status, body)
	}
	if status, body := postRLSJSON(t, ready.API, "1"); status != http.StatusNotFound {
		t.Errorf("/json says %d %s", status, body)
	}
}

func TestRLSConfigErrors(t *testing.T) {
	good, _ := writeRulesDir(t, rlsRules)
	if status, out, errs := runCLI(t, nil, "config", "check", good); status != cli.StatusOK ||
		out != good+" is valid: 1 domain with 1 limit\nFILE     DOMAIN   LIMITS\nd.yaml   d        1\n" {
		t.Errorf("config check of a good directory exits with %d, %q, %q", status, out, errs)
	}
	if status, out, _ := runCLI(t, nil, "config", "check", good, "--output", "json"); status != cli.StatusOK ||
		!strings.Contains(out, `"limits": 1`) && !strings.Contains(out, `"limits":1`) {
		t.Errorf("config check in JSON exits with %d, %q", status, out)
	}
	bad, file := writeRulesDir(t, "domain: d\ndescriptors:\n- {kye: user}\n- {key: a, rate_limit: {}}\n")
	for _, args := range [][]string{{"config", "check", bad}, append([]string{"serve"}, withFreePorts("--rls-config", bad)...)} {
		status, _, errs := runCLI(t, nil, args...)
		for _, want := range []string{file + ":3:4: unknown field kye", file + ":4:24: rate_limit has no unit"} {
			if status != cli.StatusUsage || !strings.Contains(errs, want) {
				t.Errorf("%s exits with %d, %q, want %d and %s", args[0], status, errs, cli.StatusUsage, want)
			}
		}
	}
	for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "none")} {
		if status, _, errs := runCLI(t, nil,
			append([]string{"serve"}, withFreePorts("--rls-config", dir)...)...); status != cli.StatusUsage ||
			!strings.Contains(errs, dir) {
			t.Errorf("serve without rules exits with %d, %q", status, errs)
		}
	}
}

// Like Envoy's service, the node reads all files recursively. Files without rules are logged and
// skipped, except top-level YAML files, which are errors.
func TestRLSDirectoryScan(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	dir, file := writeRulesDir(t, rlsRules)
	write := func(name, text string) {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write("web", strings.ReplaceAll(rlsRules, "domain: d", "domain: web"))
	write("teams/.one.conf", strings.ReplaceAll(rlsRules, "key: user", "key: path"))
	status, out, errs := runCLI(t, nil, "config", "check", dir)
	want := dir + ` is valid: 2 domains with 3 limits
FILE              DOMAIN   LIMITS
d.yaml            d        1
teams/.one.conf   d        1
web               web      1
`
	if status != cli.StatusOK || out != want {
		t.Errorf("config check exits with %d, %q, and says\n%s\nwant\n%s", status, errs, out, want)
	}
	write("README.md", "# Limits\n\nThese are ours.\n")
	write("logo", "\x89PNG\r\n\x1a\n\x00")
	if status, out, errs = runCLI(t, nil, "config", "check", dir); status != cli.StatusOK ||
		!strings.Contains(out, "ignored: README.md, logo\n") {
		t.Errorf("config check with other files exits with %d, %q, %q", status, out, errs)
	}
	write("values.yaml", "replicas: 3\n")
	status, _, errs = runCLI(t, nil, "config", "check", dir)
	for _, want := range []string{
		filepath.Join(dir, "values.yaml") + ":1:1: no configuration of rate limits: ", "exclude them with --rls-ignore",
	} {
		if status != cli.StatusUsage || !strings.Contains(errs, want) {
			t.Errorf("config check with a YAML file of something else exits with %d, %q, want %s", status, errs, want)
		}
	}
	if err := os.Remove(filepath.Join(dir, "values.yaml")); err != nil {
		t.Fatal(err)
	}
	status, out, errs = runCLI(t, []string{"NORIA_RLS_IGNORE=*.md"}, "config", "check", dir, "--rls-ignore", "logo,*.md,.*")
	if status != cli.StatusOK || !strings.Contains(out, "ignored: README.md, logo, teams/.one.conf\n") {
		t.Errorf("config check without them exits with %d, %q, %q", status, out, errs)
	}
	if status, _, errs := runCLI(t, nil, "config", "check", dir, "--rls-ignore", "[a"); status != cli.StatusUsage ||
		!strings.Contains(errs, "expected a name") {
		t.Errorf("config check with a bad pattern exits with %d, %q", status, errs)
	}
	r, ready := serveNode(t, "--rls-config", dir, "--rls-ignore", "logo")
	r.waitLine(r.err, "skipped a file without rate limits")
	if line := r.waitLine(r.err, "starting with rate limit rules"); !strings.Contains(line, `"domains":["d","web"]`) {
		t.Errorf("the first rules are logged as %s, want their domains", line)
	}
	if status, _ := postRLSJSON(t, ready.API, "1"); status != http.StatusOK {
		t.Errorf("the first request returns %d", status)
	}
	if err := errors.Join(os.Remove(file), os.WriteFile(filepath.Join(dir, "teams", "d"), []byte(rlsRules), 0o600)); err != nil {
		t.Fatal(err)
	}
	r.waitLine(r.err, "rate limit rules reloaded")
	if status, _ := postRLSJSON(t, ready.API, "1"); status != http.StatusTooManyRequests {
		t.Errorf("once its rule is in another file a second request returns %d", status)
	}
}

// Header names default to those of Envoy's service. A flag or its variables override them.
func TestRLSHeaders(t *testing.T) {
	testtier.Realtime(t)
	dir, _ := writeRulesDir(t, rlsRules)
	r, ready := serveNode(t, "--rls-config", dir, "--rls-costs", "before")
	if _, body := postRLSJSON(t, ready.API, "1"); !strings.Contains(body, `"key":"RateLimit-Remaining"`) ||
		strings.Contains(body, `"key":"X-RateLimit-Remaining"`) {
		t.Errorf("by default the response is %s", body)
	}
	r.stop()
	old := rls.Headers{Limit: "X-RateLimit-Limit", Remaining: "X-RateLimit-Remaining", Reset: "X-RateLimit-Reset"}
	theirs := map[string]string{"LIMIT_LIMIT_HEADER": "X-Limit", "LIMIT_RESPONSE_HEADERS_ENABLED": "true"}
	for name, c := range map[string]struct {
		flag string
		env  map[string]string
		want rls.Headers
		err  string
	}{
		"nothing":            {"", nil, rls.Headers{}, ""},
		"their names":        {"", theirs, rls.Headers{Limit: "X-Limit"}, ""},
		"theirs turned off":  {"", map[string]string{"LIMIT_RESPONSE_HEADERS_ENABLED": "false"}, rls.Headers{Off: true}, ""},
		"ours before theirs": {"X-RateLimit-Limit, X-RateLimit-Remaining, X-RateLimit-Reset", theirs, old, ""},
		"none":               {"none", theirs, rls.Headers{Off: true}, ""},
		"a bad name of ours": {"A,B C,D", nil, rls.Headers{}, "expected a header name"},
		"two names":          {"A,B", nil, rls.Headers{}, "expected three comma-separated names"},
		"a bad name of theirs": {
			"", map[string]string{"LIMIT_RESET_HEADER": "a b"}, rls.Headers{}, `LIMIT_RESET_HEADER is "a b": expected a header name`,
		},
		"no switch": {"", map[string]string{"LIMIT_RESPONSE_HEADERS_ENABLED": "maybe"}, rls.Headers{}, "expected true or false"},
	} {
		f, err := settings.RLS{Dir: dir}, error(nil)
		if c.flag != "" {
			f.Headers, err = settings.ParseHeaders(c.flag)
		}
		if err == nil {
			err = f.ReadHeaders(c.env)
		}
		if c.err == "" && (err != nil || f.Headers != c.want) || c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: %+v, %v, want %+v, %q", name, f.Headers, err, c.want, c.err)
		}
	}
}

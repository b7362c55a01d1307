package commands

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/fleet"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Every documented or generated policy with a credential must reject anonymous callers.
func TestSamplesDenyAnonymous(t *testing.T) {
	texts := map[string]string{"sample.yaml": string(fleet.SamplePolicy)}
	for _, path := range pages(t) {
		for i, block := range regexp.MustCompile("(?s)```[a-z]*\n(.*?)```").FindAllStringSubmatch(page(t, path), -1) {
			texts[fmt.Sprintf("%s, block %d", path, i+1)] = block[1]
		}
	}
	made := t.TempDir()
	if status, _, errs := runCLI(t, nil, "config", "init", "--tls", "--dir", made, "a"); status != cli.StatusOK {
		t.Fatal(errs)
	}
	for _, dir := range []string{"../../deploy", made} {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if ext := filepath.Ext(path); ext == ".yaml" || ext == ".md" {
				texts[path] = string(cli.ReadRegular(path))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	credential, found := regexp.MustCompile(`upstream_key:|upstream_tls:|(?is:headers:.*(authorization|key|token)"?:)|_HEADERS_`), 0
	allows := regexp.MustCompile(`(?m)^[^#\n]*anonymous: allow`)
	for name, text := range texts {
		if strings.Contains(text, "upstreams:") && credential.MatchString(text) {
			found++
			if !strings.Contains(text, "identities:") || allows.MatchString(text) {
				t.Errorf("%s has a credential, and admits anonymous callers", name)
			}
		}
	}
	if found < 2 {
		t.Errorf("%d policies have a credential, want those of gateway.md and sample.yaml", found)
	}
}

// config check, startup and reloads all warn, without printing the key.
func TestAnonymousCredentialWarning(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	const warning = "can use the credential of route r (upstream_key)"
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Get("Authorization"))
	}))
	defer up.Close()
	path, env := writeConfig(t, "routes: {r: {upstreams: '"+up.URL+"', upstream_key: {env: KEY}}}\n"), []string{"KEY=" + canary}
	status, out, errs := runCLI(t, env, "config", "check", path)
	if status != cli.StatusOK || !strings.Contains(out, warning) {
		t.Errorf("config check exits with %d, %q, %q", status, out, errs)
	}
	r := start(t, env, append([]string{"serve"}, withFreePorts("--config", path, "--log-level", "debug")...)...)
	var ready readyLine
	if err := json.Unmarshal([]byte(r.waitLine(r.err, `"msg":"ready"`)), &ready); err != nil {
		t.Fatal(err)
	}
	if _, got := fetch(t, "http://"+ready.HTTP+"/"); got != "Bearer "+canary {
		t.Errorf("the upstream gets %q", got)
	}
	for _, page := range []string{"/metrics", "/console/state"} {
		_, body := fetch(t, "http://"+ready.Admin+page)
		out += body
	}
	if err := os.WriteFile(path,
		[]byte("routes: {r: {upstreams: '"+up.URL+"', upstream_key: {env: KEY}, retries: 2}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.signals <- syscall.SIGHUP
	r.waitLine(r.err, "SIGHUP: files reloaded")
	if log := r.err.String(); strings.Count(log, warning) < 2 || strings.Contains(out+log, canary) {
		t.Errorf("want the warning at the start and at the reload, and no key:\n%s", log)
	}
}

func TestMalformedUpstreamKeyIsRedacted(t *testing.T) {
	testtier.Slow(t)
	w, s := newSecretFixture(t), secret{good: canary, mark: canary}
	const text = "routes: {r: {upstreams: 'http://127.0.0.1:1', upstream_key: {%s}}}\n"
	runs := append(w.config(fmt.Sprintf(text, "env: "+canary)), w.config(fmt.Sprintf(text, "file: "+canary+"0123456789"))...)
	for _, value := range s.variants() {
		runs = append(runs, w.config(fmt.Sprintf(text, "env: KEY"), "KEY="+value)[0])
	}
	for _, r := range runs {
		s.mustHide(t, "upstream_key", r, r.run(t))
	}
}

// --skip-files is suggested for missing files or variables, still finds other errors, and keeps the hash.
func TestSkipFiles(t *testing.T) {
	testtier.Slow(t)
	const route = "routes: {r: {upstreams: 'http://127.0.0.1:1', %s}}\n"
	for text, fine := range map[string]bool{
		"identities: {keys: {file: keys.yaml}}":                                           true,
		"identities: {keys: {file: apikeysoftheproduction}}":                              true,
		"identities: {jwt: {jwks_file: jwks.json, audience: a}}":                          true,
		"gossip: {keyring: a.gossip}":                                                     true,
		"gateway: {tls_cert: a.crt, tls_key: a.key}":                                      true,
		"api: {token_file: api.tokens}":                                                   true,
		"routes: {r: {upstreams: [{url: http://a, key: {env: KEY}}]}}":                    true,
		"rls: {config: rules}":                                                            true,
		fmt.Sprintf(route, "upstream_key: {env: KEY}"):                                    true,
		fmt.Sprintf(route, "upstream_key: {file: up.key}"):                                true,
		fmt.Sprintf(route, "upstream_tls: {cert: a.crt, key: a.key}"):                     true,
		fmt.Sprintf(route, "upstream_key: {env: KEY}, limits: [none]"):                    false,
		fmt.Sprintf(route, "upstream_key: {file: up.key}, max_header: 1MiB"):              true,
		"routes: {a: {upstreams: http://a, upstream_key: {file: up.key}}, b: {path: /b}}": false,
	} {
		path := writeConfig(t, text)
		if status, _, errs := runCLI(t, nil, "config", "check", path); status != cli.StatusUsage ||
			strings.Contains(errs, "add --skip-files") != fine {
			t.Errorf("%s: config check exits with %d, %q, want the flag in it: %t", text, status, errs, fine)
		}
		if status, out, errs := runCLI(t, nil, "config", "check", "--skip-files", path); (status == cli.StatusOK) != fine {
			t.Errorf("%s: config check --skip-files exits with %d, %q, %q", text, status, out, errs)
		}
	}
	path := writeConfig(t, fmt.Sprintf(route, "upstream_key: {env: KEY}"))
	if status, _, errs := runCLI(t, []string{"KEY='k'"}, "config", "check", path); status != cli.StatusUsage ||
		strings.Contains(errs, "--skip-files") {
		t.Errorf("a malformed key gives %d, %q, want an error without the flag", status, errs)
	}
	_, whole, _ := runCLI(t, []string{"KEY=k"}, "config", "check", path)
	if _, skipped, _ := runCLI(t, nil, "config", "check", "--skip-files", path); skipped != whole ||
		!strings.Contains(whole, "policy hash") {
		t.Errorf("with --skip-files the output is %q, want %q", skipped, whole)
	}
}

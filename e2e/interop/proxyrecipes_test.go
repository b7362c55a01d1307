package interop

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const proxyPage = "../../docs/tasks/nginx-and-caddy.md"

// nginx uses auth_request.
func TestNginx(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	path, files := find(t, "nginx"), transcript.Files(readRecipe(t, proxyPage))
	start := func(config string) func(*proxyFixture) {
		return func(s *proxyFixture) {
			s.save("noria.conf", config)
			// As root, the workers could not write bodies into the test's directory.
			launch(s.t, s.dir, nil, s.addr, path, "-p", s.dir, "-e", "stderr", "-g", "user root;", "-c", s.save("nginx.conf", files["nginx.conf"]))
		}
	}
	closed := editRecipe(t, files["noria.conf"], "location / {", "location / { client_max_body_size 10m;") // as a site with uploads does
	t.Run("fail closed", proxyRecipe{start: start(closed)}.test)
	t.Run("fail open", proxyRecipe{start: start(editRecipe(t, closed, `# "~`, `"~`)), failOpen: true}.test)
}

// Caddy uses forward_auth, or its expanded form.
func TestCaddy(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	path, page := find(t, "caddy"), readRecipe(t, proxyPage)
	start := func(config string) func(*proxyFixture) {
		return func(s *proxyFixture) {
			env := []string{"HOME=" + s.dir, "XDG_CONFIG_HOME=" + s.dir, "XDG_DATA_HOME=" + s.dir}
			launch(s.t, s.dir, env, s.addr, path, "run", "--adapter", "caddyfile", "--config", s.save("Caddyfile", config))
		}
	}
	expanded := transcript.Files(page)["Caddyfile"]
	block := regexp.MustCompile(`(?s)reverse_proxy .*?\n\t\t}`).FindString(expanded)
	short := regexp.MustCompile(`(?s)\nforward_auth .*?\n}`).FindString(page)
	t.Run("reverse_proxy", proxyRecipe{start: start(expanded)}.test)
	t.Run("forward_auth", proxyRecipe{start: start(editRecipe(t, expanded, block, short)), noHeaders: true}.test)
}

// HAProxy uses its Lua HTTP client.
func TestHAProxy(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	path, script := find(t, "haproxy"), readRecipe(t, "haproxy/noria.lua")
	start := func(script string) func(*proxyFixture) {
		return func(s *proxyFixture) {
			s.save("noria.lua", script)
			launch(s.t, s.dir, nil, s.addr, path, "-db", "-f", s.save("haproxy.cfg", readRecipe(s.t, "haproxy/haproxy.cfg")))
		}
	}
	t.Run("fail closed", proxyRecipe{start: start(script)}.test)
	t.Run("fail open", proxyRecipe{start: start(editRecipe(t, script, "fail_open = false", "fail_open = true")), failOpen: true}.test)
	t.Run("Lua error", func(t *testing.T) {
		s := newProxyFixture(t, proxyRecipe{start: start(editRecipe(t, script, "= ask(txn, route)", `= error("planted")`))})
		nobody := harness.FreeAddr(t)
		s.startProxy(nobody, nobody, nobody)
		s.wantRejected(s.do("GET", "/a", ""), 500)
	})
}

// Traefik uses forwardAuth.
func TestTraefik(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	path := findTraefik(t)
	static := readRecipe(t, "traefik/traefik.yaml") + "global: {checkNewVersion: false}\n" // keeps the test on loopback
	proxyRecipe{noHeaders: true, start: func(s *proxyFixture) {
		s.save("dynamic.yaml", readRecipe(s.t, "traefik/dynamic.yaml"))
		launch(s.t, s.dir, nil, s.addr, path, "--configFile="+s.save("traefik.yaml", static))
		s.awaitStatus("/unlimited", func(status int) bool { return status != 404 }) // it listens before it has routers
	}}.test(t)
}

// findTraefik looks on the PATH, or installs traefik-conda.txt, or skips the test. Debian does not package Traefik.
func findTraefik(t *testing.T) string {
	t.Helper()
	if path, err := exec.LookPath("traefik"); err == nil {
		return path
	}
	const list = "traefik-conda.txt"
	pkgDir := installIn(t, userCache(t), "traefik", []string{list}, func(pkgDir string) {
		if out, err := runInstaller(t, "micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge",
			"--prefix", filepath.Join(pkgDir, "env"), "--file", list); err != nil {
			testtier.Missing(t, "Traefik cannot be installed from conda-forge: install micromamba, or put traefik on the PATH: %v\n%s", err, out)
		}
	})
	return filepath.Join(pkgDir, "env", "bin", "traefik")
}

func readRecipe(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// editRecipe replaces the only occurrence of from.
func editRecipe(t *testing.T, text, from, to string) string {
	t.Helper()
	if n := strings.Count(text, from); n != 1 || to == "" {
		t.Fatalf("cannot replace %q with %q: the recipe has it %d times", from, to, n)
	}
	return strings.Replace(text, from, to, 1)
}

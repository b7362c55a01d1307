package interop

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const basicKey = "test-key-0123456789abcdef0123456789abcdef"

// git clones and pushes with an API key as its password, from the URL or a credential helper.
func TestGitWithKeyAsPassword(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	git := find(t, "git")
	for name, anonymous := range map[string]string{"policy denies anonymous": "deny", "limit denies anonymous": "allow"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			mustRun := func(args ...string) string { return mustRunClient(t, dir, git, args...) }
			mustRun("init", "--bare", "--initial-branch=main", "served/repo.git")
			addr := startKeyedGateway(t, anonymous, gitServer(git, filepath.Join(dir, "served")))

			for _, login := range []string{"", "ann:wrong@"} {
				out, err := runClient(t, dir, git, "clone", "http://"+login+addr+"/repo.git", "denied")
				if err == nil || !strings.Contains(out, "could not read Username") && !strings.Contains(out, "Authentication failed") {
					t.Errorf("clone with the login %q: %v\n%s", login, err, out)
				}
			}
			mustRun("clone", "http://ann:"+basicKey+"@"+addr+"/repo.git", "first")
			data := make([]byte, 3<<20) // beyond http.postBuffer, git probes first and then sends chunks
			rand.Read(data)
			write(t, filepath.Join(dir, "first", "data"), string(data))
			mustRun("-C", "first", "add", "data")
			mustRun("-C", "first", "-c", "user.name=Ann", "-c", "user.email=ann@example.com", "commit", "-m", "Add data")
			mustRun("-C", "first", "push", "origin", "HEAD:main")

			write(t, filepath.Join(dir, ".git-credentials"), "http://anyone:"+basicKey+"@"+addr+"\n")
			mustRun("-c", "credential.helper=store", "clone", "http://"+addr+"/repo.git", "second")
			if pushed, cloned := mustRun("-C", "first", "rev-parse", "HEAD"), mustRun("-C", "second", "rev-parse", "HEAD"); pushed != cloned {
				t.Errorf("pushed %s, but cloned %s", pushed, cloned)
			}
		})
	}
}

// gitServer serves the repositories in root to anyone.
func gitServer(git, root string) http.Handler {
	backend := &cgi.Handler{Path: git, Args: []string{"http-backend"}, Env: []string{
		"GIT_PROJECT_ROOT=" + root, "GIT_HTTP_EXPORT_ALL=1", "REMOTE_USER=gateway",
	}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // package cgi rejects chunked bodies; git rejects truncated ones
		r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(body)), int64(len(body)), nil
		backend.ServeHTTP(w, r)
	})
}

// pip downloads from an index whose URL has an API key as the password.
func TestPipWithKeyAsPassword(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const wheel = "demo-1.0-py3-none-any.whl"
	python, dir, index := findPip(t), t.TempDir(), http.NewServeMux()
	index.HandleFunc("/simple/demo/", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!DOCTYPE html><a href="/files/%s">%[1]s</a>`, wheel)
	})
	index.HandleFunc("/files/"+wheel, func(w http.ResponseWriter, _ *http.Request) {
		archive := zip.NewWriter(w)
		defer archive.Close()
		for name, text := range map[string]string{"METADATA": "Metadata-Version: 2.1\nName: demo\nVersion: 1.0\n", "WHEEL": "Wheel-Version: 1.0\n"} {
			if file, err := archive.Create("demo-1.0.dist-info/" + name); err == nil { // otherwise pip rejects the wheel
				io.WriteString(file, text)
			}
		}
	})
	addr := startKeyedGateway(t, "deny", index)
	download := func(password string) []string {
		return []string{
			"-m", "pip", "download", "--no-input", "--disable-pip-version-check", "--index-url", "http://ann:" + password + "@" + addr + "/simple", "demo",
		}
	}
	if out, err := runClient(t, dir, python, download("wrong")...); err == nil {
		t.Errorf("pip succeeds with a wrong password:\n%s", out)
	}
	mustRunClient(t, dir, python, download(basicKey)...)
	if _, err := os.Stat(filepath.Join(dir, wheel)); err != nil {
		t.Error(err)
	}
}

// startKeyedGateway returns the address of a gateway that requires basicKey. The test fails if the
// key reaches the upstream or a log.
func startKeyedGateway(t *testing.T, anonymous string, upstream http.Handler) string {
	t.Helper()
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Caller-Id") != "ann" || r.Header["Authorization"] != nil {
			t.Errorf("the upstream got %s with %v, want ann's ID and no credentials", r.URL, r.Header)
		}
		upstream.ServeHTTP(w, r)
	}))
	t.Cleanup(app.Close)
	dir := t.TempDir()
	config, accessLog := filepath.Join(dir, "noria.yaml"), filepath.Join(dir, "access.log")
	write(t, filepath.Join(dir, "keys.yaml"), fmt.Sprintf("- {id: ann, tier: pro, sha256: %s}\n", identity.HashKey(basicKey)))
	write(t, config, fmt.Sprintf(`
identities: {keys: {file: keys.yaml}, anonymous: %s}
limits: {caller: {key: identity.id, tiers: {anonymous: deny, pro: 1000/m}}}
routes: {all: {upstreams: [%s], limits: [caller], identity_headers: {X-Caller-Id: identity.id}}}
`, anonymous, app.URL))
	node := harness.Start(t, 1, harness.Options{Args: []string{"--config", config, "--access-log", accessLog, "--log-level", "debug"}}).Alive()[0]
	t.Cleanup(func() {
		node.Signal(syscall.SIGTERM)
		node.Wait() // flushes the access log
		logs := readRecipe(t, accessLog) + node.Log.String()
		if !strings.Contains(logs, identity.HashKey(basicKey)[:16]) {
			t.Errorf("the access log does not name the key:\n%s", logs)
		}
		for _, secret := range []string{basicKey, base64.StdEncoding.EncodeToString([]byte("ann:" + basicKey))} {
			if strings.Contains(logs, secret) {
				t.Errorf("the logs contain %s:\n%s", secret, logs)
			}
		}
	})
	return node.Addr.HTTP
}

// runClient runs git or pip in dir, without the user's configuration, proxies or prompts.
func runClient(t *testing.T, dir, name string, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = dir, []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_TERMINAL_PROMPT=0", "PIP_CONFIG_FILE=" + os.DevNull,
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func mustRunClient(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	out, err := runClient(t, dir, name, args...)
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}

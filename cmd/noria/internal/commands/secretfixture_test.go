package commands

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/pki"
)

// A secret is a flag, variable or field that holds a secret or names its file. Add new ones to
// secretFixture.secrets, with a valid value containing canary.
type secret struct {
	name string
	good string // a valid value or file contents, containing mark
	mark string // must never appear in output

	inFile   bool // good is file contents, which may have any bytes
	rejected bool // nodes reject even good

	// runs returns self-terminating commands that read text instead of good.
	runs func(text string) []secretRun
}

// A secretRun is a command that reads a secret.
type secretRun struct {
	env, args []string
	stdin     string
}

// canary marks all secrets except private keys. It is too short to be a token by itself.
const canary = "mK07+q9/Z2xW4T"

// A secretFixture provides files and a busy port, so that a node reads all its files and then exits.
type secretFixture struct {
	t        *testing.T
	auth     *authFixture
	busyAddr string
	admin    string // rejects every request
	files    int
	bare     bool // pass secrets instead of their file paths
}

func newSecretFixture(t *testing.T) *secretFixture {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	admin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no", http.StatusUnauthorized)
	}))
	t.Cleanup(admin.Close)
	return &secretFixture{t: t, auth: newAuthFixture(t), busyAddr: l.Addr().String(), admin: strings.TrimPrefix(admin.URL, "http://")}
}

func (w *secretFixture) file(text string) string {
	w.t.Helper()
	w.files++
	path := filepath.Join(w.t.TempDir(), fmt.Sprintf("file-%d.yaml", w.files))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return path
}

// secretFile returns the path of a file with text, or text itself if w.bare is set.
func (w *secretFixture) secretFile(text string) string {
	w.t.Helper()
	if w.bare {
		return text
	}
	return w.file(text)
}

// secureDirWith copies the config init directory and replaces one file.
func (w *secretFixture) secureDirWith(name, text string) string {
	w.t.Helper()
	dir := w.t.TempDir()
	if err := errors.Join(os.CopyFS(dir, os.DirFS(w.auth.dir)), os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)); err != nil {
		w.t.Fatal(err)
	}
	return dir
}

func (w *secretFixture) validFile(name string) string { return filepath.Join(w.auth.dir, name) }

// serve returns a debug-level serve command.
func (w *secretFixture) serve(env []string, args ...string) secretRun {
	return secretRun{
		env: env, args: slices.Concat([]string{"serve"},
			withFreePorts("--name", "a", "--state", "off", "--members-dir", "off", "--log-level", "debug", "--gossip", w.busyAddr), args),
	}
}

// config returns commands that read text as a configuration file.
func (w *secretFixture) config(text string, env ...string) []secretRun {
	path := w.file(text)
	return []secretRun{{env: env, args: []string{"config", "check", path}}, w.serve(env, "--config", path)}
}

// inFile returns a secret in the file of a serve flag. more has additional flags.
func (w *secretFixture) inFile(flag, good string, more ...string) secret {
	return secret{name: "--" + flag, good: good, mark: canary, inFile: true, runs: func(text string) []secretRun {
		return []secretRun{w.serve(nil, append([]string{"--" + flag, w.secretFile(text)}, more...)...)}
	}}
}

// privateKey returns node a's private key file as a secret.
func (w *secretFixture) privateKey(name string, runs func(text string) []secretRun) secret {
	w.t.Helper()
	b, err := os.ReadFile(w.validFile("a.key"))
	if err != nil {
		w.t.Fatal(err)
	}
	line := strings.Split(string(b), "\n")[1]
	return secret{name: name, good: string(b), mark: line[len(line)-20:], inFile: true, runs: runs}
}

// inPolicy returns a secret at %s in the policy text. variable overrides the field, or is "".
func (w *secretFixture) inPolicy(field, variable, text, good string, rejected bool) secret {
	return secret{name: field, good: good, mark: canary, rejected: rejected, runs: func(value string) []secretRun {
		runs := w.config(fmt.Sprintf(text, value))
		if variable != "" {
			runs = append(runs, w.config(fmt.Sprintf(text, "http://127.0.0.1:1"), variable+"="+value)...)
		}
		return runs
	}}
}

// inPolicyFile returns a secret in a file whose path is at %s in the policy text.
func (w *secretFixture) inPolicyFile(field, text, good string, rejected bool) secret {
	return secret{
		name: field, good: good, mark: canary, inFile: true, rejected: rejected,
		runs: func(value string) []secretRun { return w.config(fmt.Sprintf(text, strconv.Quote(w.secretFile(value)))) },
	}
}

func (w *secretFixture) secrets() []secret {
	token, key := "app "+canary+"0123456789\n", canary+strings.Repeat("A", 43-len(canary))+"=\n"
	serves := func(flags ...string) func(string) []secretRun {
		return func(text string) []secretRun { return []secretRun{w.serve(nil, append(flags, w.secretFile(text))...)} }
	}
	clientRuns := func(flags ...string) func(string) []secretRun {
		return func(text string) (runs []secretRun) {
			flags := append(flags, w.secretFile(text), "--timeout", "50ms")
			for _, c := range []string{"ring --admin", "check k 1/s --node", "bench --requests 1 --duration 50ms"} {
				runs = append(runs, secretRun{args: slices.Concat(strings.Fields(c), []string{w.admin}, flags)})
			}
			return runs
		}
	}
	sends := func(variables ...string) func(string) []secretRun {
		return func(text string) (runs []secretRun) {
			for _, v := range variables {
				runs = append(runs,
					w.serve([]string{
						"OTEL_TRACES_EXPORTER=otlp", "OTEL_METRICS_EXPORTER=otlp",
						"OTEL_EXPORTER_OTLP_ENDPOINT=http://" + w.admin, v + "=" + text,
					}))
			}
			return runs
		}
	}
	route := "routes: {r: {upstreams: 'http://127.0.0.1:1', %s}}\n"
	up := "http://user:" + canary + "@127.0.0.1:1"
	return []secret{
		w.inFile("api-token-file", token),
		w.inFile("admin-token-file", token),
		w.inFile("gossip-keyring", key),
		w.inFile("secret-file", key),
		w.privateKey("--peer-key", serves("--peer-ca", w.validFile(pki.FileCA), "--peer-cert", w.validFile("a.crt"), "--peer-key")),
		w.privateKey("--api-tls-key", serves("--api-tls-cert", w.validFile("a.crt"), "--api-tls-key")),
		w.privateKey("--admin-tls-key", serves("--admin-tls-cert", w.validFile("a.crt"), "--admin-tls-key")),
		w.privateKey("--tls-key", serves("--upstream", "http://127.0.0.1:1", "--tls-cert", w.validFile("a.crt"), "--tls-key")),
		{name: "--serve-flags", good: up, mark: canary, rejected: true, runs: func(text string) []secretRun {
			return []secretRun{{args: []string{"config", "check", "--serve-flags=--upstream=" + text, writeConfig(w.t, "")}}}
		}},
		{name: "--upstream", good: up, mark: canary, rejected: true, runs: func(text string) []secretRun {
			runs := append(w.config("gateway:\n  upstream: "+text+"\n"), w.config("gateway: {upstream: "+text+"}\n")...)
			return append(runs, w.serve(nil, "--upstream", text), w.serve([]string{"NORIA_GATEWAY_UPSTREAM=" + text}))
		}},

		w.inPolicy("routes.NAME.headers.HEADER", "NORIA_ROUTES_R_HEADERS_AUTHORIZATION",
			fmt.Sprintf(route, "headers: {Authorization: %s}"), "Bearer "+canary, false),
		w.inPolicy("routes.NAME.upstreams", "NORIA_ROUTES_R_UPSTREAMS", "routes: {r: {upstreams: %s}}\n", up, true),
		w.inPolicy("identities.jwt.jwks_url", "NORIA_IDENTITIES_JWT_JWKS_URL",
			"identities: {jwt: {jwks_url: %s, audience: []}, anonymous: allow}\n"+fmt.Sprintf(route, "path: /"), up, true),
		w.inPolicy("identities.jwt.jwks_url", "NORIA_IDENTITIES_JWT_JWKS_URL",
			"identities: {jwt: {jwks_url: %s, audience: []}, anonymous: allow}\n"+fmt.Sprintf(route, "path: /"), "http://127.0.0.1:1/?key="+canary, false),
		w.inPolicy("identities.keys", "", "identities: {keys: %s, anonymous: allow}\n"+fmt.Sprintf(route, "path: /"), "Bearer "+canary, true),
		w.inPolicyFile("identities.keys.file", "identities: {keys: {file: %s}, anonymous: allow}\n"+fmt.Sprintf(route, "path: /"),
			"keys:\n  - {key: "+canary+", id: kim}\n", true),
		w.inPolicyFile("identities.jwt.jwks_file", "identities: {jwt: {jwks_file: %s, algorithms: HS256, audience: []}, anonymous: allow}\n"+fmt.Sprintf(route, "path: /"),
			`{"keys":[{"kty":"oct","k":"`+base64.RawURLEncoding.EncodeToString([]byte(canary+strings.Repeat("x", 32)))+`"}]}`, false),
		w.inPolicyFile("routes.NAME.upstream_key.file", fmt.Sprintf(route, "upstream_key: {file: %s}"), canary+"0123456789\n", false),
		w.inPolicy("routes.NAME.upstreams.INDEX.url", "NORIA_ROUTES_R_UPSTREAMS_0_URL",
			"routes: {r: {upstreams: [{url: %s}]}}\n", up, true),
		w.inPolicy("routes.NAME.upstreams.INDEX.headers.HEADER", "NORIA_ROUTES_R_UPSTREAMS_0_HEADERS_AUTHORIZATION",
			"routes: {r: {upstreams: [{url: 'http://127.0.0.1:1', headers: {Authorization: %s}}]}}\n", "Bearer "+canary, false),
		w.inPolicyFile("routes.NAME.upstreams.INDEX.key.file",
			"routes: {r: {upstreams: [{url: 'http://127.0.0.1:1', key: {file: %s}}]}}\n", canary+"0123456789\n", false),
		w.inPolicyFile("webhook.secret.file", "webhook: {url: 'http://127.0.0.1:1', secret: {file: %s}}\n"+
			fmt.Sprintf(route, "path: /"), "whsec_"+canary+"\n", true),
		w.inPolicy("webhook.url", "NORIA_WEBHOOK_URL", "webhook: {url: %s, secret: {env: NONE}}\n"+fmt.Sprintf(route, "path: /"), up, true),
		w.privateKey("routes.NAME.upstream_tls.key", func(text string) []secretRun {
			return w.config(fmt.Sprintf("routes: {r: {upstreams: 'https://127.0.0.1:1', upstream_tls: {cert: %s, key: %s}}}\n",
				w.validFile("a.crt"), strconv.Quote(w.secretFile(text))))
		}),

		{
			name: "OTEL_EXPORTER_OTLP_HEADERS", good: "authorization=Bearer " + canary, mark: canary,
			runs: sends("OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_METRICS_HEADERS"),
		},
		{
			name: "OTEL_EXPORTER_OTLP_ENDPOINT", good: up, mark: canary,
			runs: sends("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT"),
		},
		w.privateKey("OTEL_EXPORTER_OTLP_CLIENT_KEY", func(text string) []secretRun {
			r := sends("OTEL_EXPORTER_OTLP_CLIENT_KEY")(w.secretFile(text))[0]
			return []secretRun{
				{
					env: append(r.env, "OTEL_EXPORTER_OTLP_ENDPOINT=https://"+w.admin,
						"OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE="+w.validFile("a.crt")), args: r.args,
				},
			}
		}),

		{name: "keys install --key-file", inFile: true, good: key, mark: canary, runs: func(text string) []secretRun {
			return []secretRun{
				{args: []string{"keys", "install", "--admin", w.admin, "--key-file", w.secretFile(text)}},
				{args: []string{"keys", "use", "--admin", w.admin, text}},
			}
		}},
		{name: "--secure", inFile: true, good: token, mark: canary, runs: func(text string) []secretRun {
			return []secretRun{{args: []string{"ring", "--admin", w.admin, "--secure", w.secureDirWith(pki.FileAdminTokens, text)}}}
		}},
		w.privateKey("config init --dir", func(text string) []secretRun {
			return []secretRun{{args: []string{"config", "init", "--tls", "--renew", "--dir", w.secureDirWith(pki.FileCAKey, text)}}}
		}),
		{name: "ring --token-file", inFile: true, good: token, mark: canary, runs: clientRuns("--token-file")},
		w.privateKey("ring --tls-key", clientRuns("--tls-cert", w.validFile("a.crt"), "--tls-key")),
		{name: "config hash-key --key", good: canary, mark: canary, runs: func(text string) []secretRun {
			hash := []string{"config", "hash-key"}
			return []secretRun{
				{args: append(hash, "--key", text)},
				{args: hash, env: []string{"NORIA_KEY_SECRET=" + text}},
				{args: hash, stdin: text},
				{args: append(hash, text)},
			}
		}},
	}
}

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

// A secret is a flag, variable or field from which a node or a command reads a secret. The secret may also be in a file that the
// flag, variable or field names. TestSecretsAreKnown fails for a new secret. To add it, append an entry to secretWorld.secrets:
// its name, a valid value that contains the constant marked, and the commands that read it.
type secret struct {
	name string // the flag, the variable, or the field of the configuration file
	good string // its value, or the text of the file that it names; contains the mark
	mark string // the part of the valid value that must not appear in any output

	inFile  bool // whether the field good is the text of a file, which may have any bytes
	refused bool // whether nodes refuse even the value in the field good

	// runs returns commands that read text in place of the good value, and that end without a signal.
	runs func(text string) []secretRun
}

// A secretRun is a command that reads a secret.
type secretRun struct {
	env, args []string
	stdin     string
}

// marked is the mark of all secrets except private keys. Its characters are valid in tokens, but it is too short to
// be one.
const marked = "mK07+q9/Z2xW4T"

// A secretWorld has the files that the commands of secrets use, and a port that is in use. A node that should listen
// on that port reads all its files first, and then ends.
type secretWorld struct {
	t     *testing.T
	locks *lockFiles
	taken string
	admin string // an admin port that refuses every request
	files int
	bare  bool // whether commands get secrets instead of the paths of their files
}

func newSecretWorld(t *testing.T) *secretWorld {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	admin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no", http.StatusUnauthorized) }))
	t.Cleanup(admin.Close)
	return &secretWorld{t: t, locks: newLockFiles(t), taken: l.Addr().String(), admin: strings.TrimPrefix(admin.URL, "http://")}
}

// file writes text to a new file, and returns its path.
func (w *secretWorld) file(text string) string {
	w.t.Helper()
	w.files++
	path := filepath.Join(w.t.TempDir(), fmt.Sprintf("file-%d.yaml", w.files))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return path
}

// secretFile writes text to a new file, and returns its path. If w.bare is set, it returns the text itself instead.
func (w *secretWorld) secretFile(text string) string {
	w.t.Helper()
	if w.bare {
		return text
	}
	return w.file(text)
}

// folder returns a new folder that config init has made. It writes text to the file called name in it.
func (w *secretWorld) folder(name, text string) string {
	w.t.Helper()
	dir := w.t.TempDir()
	if err := errors.Join(os.CopyFS(dir, os.DirFS(w.locks.dir)), os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)); err != nil {
		w.t.Fatal(err)
	}
	return dir
}

// lock returns the path of one of the valid files.
func (w *secretWorld) lock(name string) string { return filepath.Join(w.locks.dir, name) }

// serve returns a command that starts a node with the most detailed log.
func (w *secretWorld) serve(env []string, args ...string) secretRun {
	return secretRun{env: env, args: slices.Concat([]string{"serve"}, free("--name", "a", "--members-dir", "off", "--log-level", "debug", "--gossip", w.taken), args)}
}

// config returns commands that read text as a configuration file.
func (w *secretWorld) config(text string, env ...string) []secretRun {
	path := w.file(text)
	return []secretRun{{env: env, args: []string{"config", "check", path}}, w.serve(env, "--config", path)}
}

// inFile returns a secret that is in the file of a flag of serve. The argument more has further flags for the command.
func (w *secretWorld) inFile(flag, good string, more ...string) secret {
	return secret{name: "--" + flag, good: good, mark: marked, inFile: true, runs: func(text string) []secretRun {
		return []secretRun{w.serve(nil, append([]string{"--" + flag, w.secretFile(text)}, more...)...)}
	}}
}

// privateKey returns a secret that is the file of a private key, which belongs to the certificate of the node a.
func (w *secretWorld) privateKey(name string, runs func(text string) []secretRun) secret {
	w.t.Helper()
	b, err := os.ReadFile(w.lock("a.key"))
	if err != nil {
		w.t.Fatal(err)
	}
	line := strings.Split(string(b), "\n")[1]
	return secret{name: name, good: string(b), mark: line[len(line)-20:], inFile: true, runs: runs}
}

// inPolicy returns a secret that is in a policy. The argument text is the policy, with %s in place of the secret. The argument
// variable names the environment variable that overrides the field, or is "".
func (w *secretWorld) inPolicy(field, variable, text, good string, refused bool) secret {
	return secret{name: field, good: good, mark: marked, refused: refused, runs: func(slip string) []secretRun {
		runs := w.config(fmt.Sprintf(text, slip))
		if variable != "" {
			runs = append(runs, w.config(fmt.Sprintf(text, "http://127.0.0.1:1"), variable+"="+slip)...)
		}
		return runs
	}}
}

// besidePolicy returns a secret that is in a file. The argument text is the policy, with %s in place of the file's path.
func (w *secretWorld) besidePolicy(field, text, good string, refused bool) secret {
	return secret{name: field, good: good, mark: marked, inFile: true, refused: refused, runs: func(slip string) []secretRun { return w.config(fmt.Sprintf(text, strconv.Quote(w.secretFile(slip)))) }}
}

// secrets returns the table of all secrets.
func (w *secretWorld) secrets() []secret {
	token, key := "app "+marked+"0123456789\n", marked+strings.Repeat("A", 43-len(marked))+"=\n"
	serves := func(flags ...string) func(string) []secretRun {
		return func(text string) []secretRun { return []secretRun{w.serve(nil, append(flags, w.secretFile(text))...)} }
	}
	asks := func(flags ...string) func(string) []secretRun {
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
				runs = append(runs, w.serve([]string{"OTEL_TRACES_EXPORTER=otlp", "OTEL_METRICS_EXPORTER=otlp", "OTEL_EXPORTER_OTLP_ENDPOINT=http://" + w.admin, v + "=" + text}))
			}
			return runs
		}
	}
	route := "routes: {r: {upstreams: 'http://127.0.0.1:1', %s}}\n"
	up := "http://user:" + marked + "@127.0.0.1:1"
	return []secret{
		w.inFile("api-token-file", token),
		w.inFile("admin-token-file", token),
		w.inFile("gossip-keyring", key),
		w.inFile("secret-file", key),
		w.privateKey("--peer-key", serves("--peer-ca", w.lock(pki.FileCA), "--peer-cert", w.lock("a.crt"), "--peer-key")),
		w.privateKey("--api-tls-key", serves("--api-tls-cert", w.lock("a.crt"), "--api-tls-key")),
		w.privateKey("--admin-tls-key", serves("--admin-tls-cert", w.lock("a.crt"), "--admin-tls-key")),
		w.privateKey("--tls-key", serves("--upstream", "http://127.0.0.1:1", "--tls-cert", w.lock("a.crt"), "--tls-key")),
		{name: "--serve-flags", good: up, mark: marked, refused: true, runs: func(text string) []secretRun {
			return []secretRun{{args: []string{"config", "check", "--serve-flags=--upstream=" + text, written(w.t, "")}}}
		}},
		{name: "--upstream", good: up, mark: marked, refused: true, runs: func(text string) []secretRun {
			runs := append(w.config("gateway:\n  upstream: "+text+"\n"), w.config("gateway: {upstream: "+text+"}\n")...)
			return append(runs, w.serve(nil, "--upstream", text), w.serve([]string{"NORIA_GATEWAY_UPSTREAM=" + text}))
		}},

		w.inPolicy("routes.NAME.headers.HEADER", "NORIA_ROUTES_R_HEADERS_AUTHORIZATION", fmt.Sprintf(route, "headers: {Authorization: %s}"), "Bearer "+marked, false),
		w.inPolicy("routes.NAME.upstreams", "NORIA_ROUTES_R_UPSTREAMS", "routes: {r: {upstreams: %s}}\n", up, true),
		w.inPolicy("identities.jwt.jwks_url", "NORIA_IDENTITIES_JWT_JWKS_URL", "identities: {jwt: {jwks_url: %s}}\n"+fmt.Sprintf(route, "path: /"), up, true),
		w.inPolicy("identities.jwt.jwks_url", "NORIA_IDENTITIES_JWT_JWKS_URL", "identities: {jwt: {jwks_url: %s}}\n"+fmt.Sprintf(route, "path: /"), "http://127.0.0.1:1/?key="+marked, false),
		w.inPolicy("identities.keys", "", "identities: {keys: %s}\n"+fmt.Sprintf(route, "path: /"), "Bearer "+marked, true),
		w.besidePolicy("identities.keys.file", "identities: {keys: {file: %s}}\n"+fmt.Sprintf(route, "path: /"), "keys:\n  - {key: "+marked+", id: kim}\n", true),
		w.besidePolicy("identities.jwt.jwks_file", "identities: {jwt: {jwks_file: %s, algorithms: HS256}}\n"+fmt.Sprintf(route, "path: /"),
			`{"keys":[{"kty":"oct","k":"`+base64.RawURLEncoding.EncodeToString([]byte(marked+strings.Repeat("x", 32)))+`"}]}`, false),
		w.besidePolicy("routes.NAME.upstream_key.file", fmt.Sprintf(route, "upstream_key: {file: %s}"), marked+"0123456789\n", false),
		w.besidePolicy("webhook.secret.file", "webhook: {url: 'http://127.0.0.1:1', secret: {file: %s}}\n"+fmt.Sprintf(route, "path: /"), "whsec_"+marked+"\n", true),
		w.inPolicy("webhook.url", "NORIA_WEBHOOK_URL", "webhook: {url: %s, secret: {env: NONE}}\n"+fmt.Sprintf(route, "path: /"), up, true),
		w.privateKey("routes.NAME.upstream_tls.key", func(text string) []secretRun {
			return w.config(fmt.Sprintf("routes: {r: {upstreams: 'https://127.0.0.1:1', upstream_tls: {cert: %s, key: %s}}}\n", w.lock("a.crt"), strconv.Quote(w.secretFile(text))))
		}),

		{
			name: "OTEL_EXPORTER_OTLP_HEADERS", good: "authorization=Bearer " + marked, mark: marked,
			runs: sends("OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_METRICS_HEADERS"),
		},
		{
			name: "OTEL_EXPORTER_OTLP_ENDPOINT", good: up, mark: marked,
			runs: sends("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT"),
		},
		w.privateKey("OTEL_EXPORTER_OTLP_CLIENT_KEY", func(text string) []secretRun {
			r := sends("OTEL_EXPORTER_OTLP_CLIENT_KEY")(w.secretFile(text))[0]
			return []secretRun{{env: append(r.env, "OTEL_EXPORTER_OTLP_ENDPOINT=https://"+w.admin, "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE="+w.lock("a.crt")), args: r.args}}
		}),

		{name: "keys install --key-file", inFile: true, good: key, mark: marked, runs: func(text string) []secretRun {
			return []secretRun{{args: []string{"keys", "install", "--admin", w.admin, "--key-file", w.secretFile(text)}}, {args: []string{"keys", "use", "--admin", w.admin, text}}}
		}},
		{name: "--secure", inFile: true, good: token, mark: marked, runs: func(text string) []secretRun {
			return []secretRun{{args: []string{"ring", "--admin", w.admin, "--secure", w.folder(pki.FileAdminTokens, text)}}}
		}},
		w.privateKey("config init --dir", func(text string) []secretRun {
			return []secretRun{{args: []string{"config", "init", "--tls", "--renew", "--dir", w.folder(pki.FileCAKey, text)}}}
		}),
		{name: "ring --token-file", inFile: true, good: token, mark: marked, runs: asks("--token-file")},
		w.privateKey("ring --tls-key", asks("--tls-cert", w.lock("a.crt"), "--tls-key")),
		{name: "config hash-key --key", good: marked, mark: marked, runs: func(text string) []secretRun {
			hash := []string{"config", "hash-key"}
			return []secretRun{{args: append(hash, "--key", text)}, {args: hash, env: []string{"NORIA_KEY_SECRET=" + text}}, {args: hash, stdin: text}, {args: append(hash, text)}}
		}},
	}
}

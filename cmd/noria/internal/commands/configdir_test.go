package commands

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// writeTree creates files in a temporary directory. Contents of "-> TARGET" make a symlink.
func writeTree(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		var err error
		if to, ok := strings.CutPrefix(text, "-> "); ok {
			err = os.Symlink(to, path)
		} else {
			err = os.WriteFile(path, []byte(text), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// A directory is one configuration, with paths relative to the file that names them.
func TestConfigDir(t *testing.T) {
	const upstream = `upstreams: ["http://127.0.0.1:9"]`
	keys := "keys: [{sha256: " + identity.HashKey("secret") + ", id: ann}]\n"
	for name, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"parts": {map[string]string{
			"a.yaml":  "limits:\n  a: {limit: 1/s}\nlisten: {api: ':0'}\n",
			"b/c.yml": "limits:\n  b: {limit: 1/s}\nidentities: {keys: {file: ../d/keys}, anonymous: deny}\n",
			"d/keys":  keys, "e.YAML": "routes:\n  r: {" + upstream + ", limits: [a, b]}\n", "README.md": "# no YAML",
			".hidden.yaml": "no: [",
		}, "is valid: 2 limits, 1 route, 1 setting"},
		"a volume of Kubernetes": {map[string]string{
			"..2026/a.yaml": "limits: {a: {limit: 1/s}}\n", "..data": "-> ..2026", "a.yaml": "-> ..data/a.yaml",
		}, "is valid: 1 limit, 0 routes, 0 settings"},
		"a name twice": {
			map[string]string{"a.yaml": "limits: {a: {limit: 1/s}}\n", "b.yaml": "\nlimits:\n  a: {limit: 2/s}\n"},
			"DIR/b.yaml:3:3: limits.a is already defined at DIR/a.yaml:1",
		},
		"a setting twice": {
			map[string]string{"a.yaml": "node: {name: a}\n", "b.yaml": "node: {name: b}\n"},
			"DIR/b.yaml:1:8: node.name is already defined at DIR/a.yaml:1",
		},
		"an error": {
			map[string]string{"a.yaml": "limits: {a: {limit: 1/s}}\n", "b.yaml": "\nlimits: {b: {limit: no}}\n"},
			"DIR/b.yaml:2:21: limits.b.limit is",
		},
		"a bad setting": {
			map[string]string{"a.yaml": "node: {name: a}\n", "b.yaml": "\nnode: {role: b}\n"}, "DIR/b.yaml:2:14: node.role is",
		},
		"no YAML": {
			map[string]string{"a.yaml": "a: b\n", "b.yaml": "\nlimits:\n\ta: b\n"}, "DIR/b.yaml:3:1: tab in indentation",
		},
		"API keys": {
			map[string]string{"keys.yaml": keys, "a.yaml": "limits: {a: {limit: 1/s}}\n"},
			"DIR/keys.yaml:1:1: keys is a list, so this looks like an API key file",
		},
		"an empty directory":     {nil, "configuration file: directory DIR contains no *.yaml or *.yml files"},
		"an empty file of rules": {map[string]string{"a.yaml": ""}, "domain is missing"},
		"rules of Envoy": {
			map[string]string{
				"a.yaml": "domain: d\ndescriptors: [{key: a, rate_limit: {unit: second, requests_per_unit: 1}}]\n",
			}, "is valid: 1 domain with 1 limit",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeTree(t, c.files)
			_, out, errs := runCLI(t, nil, "config", "check", dir)
			if want := strings.ReplaceAll(c.want, "DIR", dir); !strings.Contains(out+errs, want) {
				t.Errorf("config check says\n%s%s\nwant\n%s", out, errs, want)
			}
		})
	}
}

// Reloads follow the symlink swap of a Kubernetes volume.
func TestConfigDirReload(t *testing.T) {
	testtier.Realtime(t)
	const policy = "limits: {a: {limit: LIMIT}}\nroutes: {r: {limits: a}}\n"
	dir := writeTree(t, map[string]string{
		"..1/a.yaml": strings.ReplaceAll(policy, "LIMIT", "1/h"), "..2/a.yaml": strings.ReplaceAll(policy, "LIMIT", "2/h"),
		"..3/a.yaml": strings.ReplaceAll(policy, "LIMIT", "many"), "..data": "-> ..1", "a.yaml": "-> ..data/a.yaml",
	})
	r, _ := serveNode(t, "--config", dir)
	for _, c := range []struct{ version, want string }{{"..2", `"msg":"policy reloaded"`}, {"..3", "a.yaml:1:21: limits.a.limit is"}} {
		next := filepath.Join(dir, "..next")
		if err := errors.Join(os.Symlink(c.version, next), os.Rename(next, filepath.Join(dir, "..data"))); err != nil {
			t.Fatal(err)
		}
		r.signals <- syscall.SIGHUP
		r.waitLine(r.err, c.want)
	}
}

func TestConfigCheckValidatesReferencedFiles(t *testing.T) {
	testtier.Slow(t)
	for text, want := range map[string]string{
		"api: {token_file: tokens}":                                       "--api-token-file: ",
		"admin: {token_file: bad}":                                        "line 1: expected a name and a token",
		"peer: {ca: ca, cert: cert, key: key}":                            "--peer-ca, --peer-cert, --peer-key: ",
		"gossip: {keyring: ring}":                                         "--gossip-keyring: ",
		"api: {tls_cert: cert, tls_key: key}":                             "--api-tls-cert, --api-tls-key: ",
		"gateway: {tls_cert: cert, tls_key: key}":                         "--tls-cert, --tls-key: ",
		"rls: {config: none}":                                             "none: no such file",
		"rls: {config: empty}":                                            "contains no rule files",
		"node: {role: gateway}\nstate: {dir: x}":                          "--role gateway holds no keys",
		"gateway: {upstream: http://a}\nroutes: {r: {}}":                  "the configuration has a policy",
		"routes: {r: {upstreams: [https://a], upstream_tls: {ca: none}}}": "none: no such file",
		"":                "is empty: no settings, no policy",
		"# a: b\n":        "is empty: no settings, no policy",
		"node: {name: a}": "is valid: 1 setting, no policy",
	} {
		dir := writeTree(t, map[string]string{"noria.yaml": text, "bad": "no\n", "empty/.x": ""})
		t.Chdir(t.TempDir())
		status, out, errs := runCLI(t, nil, "config", "check", filepath.Join(dir, "noria.yaml"))
		if fine := strings.Contains(want, "no policy"); !strings.Contains(out+errs, want) || (status == cli.StatusOK) != fine {
			t.Errorf("%s: config check exits with %d and says\n%s%s\nwant\n%s", text, status, out, errs, want)
		}
	}
}

func TestWorkingDirFallbackWarns(t *testing.T) {
	rules := "domain: d\ndescriptors: [{key: a, rate_limit: {unit: second, requests_per_unit: 1}}]\n"
	keys := "keys: [{sha256: " + identity.HashKey("secret") + ", id: ann}]\n"
	here := writeTree(t, map[string]string{"rules/a.yaml": rules, "keys.yaml": keys})
	text := "cluster: {join: file://keys.yaml}\nrls: {config: rules}\nidentities: {keys: {file: keys.yaml}}\nlimits: {a: {limit: 1/s}}\n"
	t.Chdir(here)
	for name, c := range map[string]struct {
		files map[string]string
		want  bool
	}{
		"elsewhere": {map[string]string{"noria.yaml": text}, true},
		"beside":    {map[string]string{"noria.yaml": text, "rules/a.yaml": rules, "keys.yaml": keys}, false},
	} {
		dir := writeTree(t, c.files)
		status, out, errs := runCLI(t, nil, "config", "check", filepath.Join(dir, "noria.yaml"))
		for _, field := range []string{
			"cluster.join resolves to keys.yaml", "rls.config resolves to rules", "identities.keys.file resolves to keys.yaml",
		} {
			if warned := strings.Contains(out, field+" in the working directory"); status != cli.StatusOK || warned != c.want {
				t.Errorf("%s: config check exits with %d and says\n%s%s", name, status, out, errs)
			}
		}
	}
}

package commands

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Files are found from any working directory, and errors show the path tried.
func TestCheckReadsFiles(t *testing.T) {
	path := writeConfig(t, "identities: {keys: {file: keys.yaml}}\nlimits: {a: {limit: 1/s}}\n")
	keys := filepath.Join(filepath.Dir(path), "keys.yaml")
	t.Chdir(t.TempDir())
	check := func(want string) {
		t.Helper()
		status, out, errs := runCLI(t, nil, "config", "check", path)
		if (status == cli.StatusOK) != (want == "") || want != "" && !strings.Contains(errs, want) {
			t.Errorf("config check exits with %d, %q, %q, want %q", status, out, errs, want)
		}
	}
	check(keys + ": no such file")
	for text, want := range map[string]string{
		"keys: [{sha256: " + identity.HashKey("secret") + ", id: ann}]\n": "",
		"keys: [{sha256: secret, id: ann}]\n":                             keys + ":1:9: sha256 is not 64 hexadecimal digits",
		"":                                                                "",
	} {
		if err := os.WriteFile(keys, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		check(want)
	}
	if err := os.Remove(keys); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(keys, 0o700); err != nil {
		t.Fatal(err)
	}
	check(keys + ": not a file")
}

func TestCheckReadsPrices(t *testing.T) {
	path := writeConfig(t, `prices: {file: prices.yaml}
limits: {a: {unit: usd, limit: quota 20 per day}}
routes: {r: {kind: openai, upstreams: [http://127.0.0.1:1], limits: [a], llm: {reserve: strict}}}
`)
	prices := filepath.Join(filepath.Dir(path), "prices.yaml")
	check := func(want string, flags ...string) {
		t.Helper()
		status, out, errs := runCLI(t, nil, append([]string{"config", "check", path}, flags...)...)
		if (status == cli.StatusOK) != (want == "") || !strings.Contains(errs, want) {
			t.Errorf("config check exits with %d, %q, %q, want %q", status, out, errs, want)
		}
	}
	check("add --skip-files")
	check("", "--skip-files")
	for text, want := range map[string]string{
		"m: {input: 1, output: 2}": "", "m: {input: 1, outpt: 2}": prices + ":1:15: unknown field m.outpt",
	} {
		if err := os.WriteFile(prices, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		check(want)
	}
	if err := os.WriteFile(prices, []byte("m: {input: 0.000003, output: 15}"), 0o600); err != nil {
		t.Fatal(err)
	}
	if status, out, errs := runCLI(t, nil, "config", "check", path); status != cli.StatusOK ||
		!strings.Contains(out, "if this is a per-token price, use 3") {
		t.Errorf("config check exits with %d, %q, %q, want a warning about the price", status, out, errs)
	}
}

func TestCheckReportsUnpricedOwnNames(t *testing.T) {
	const upstreams = `upstreams: [{url: "http://a", models: {a: m, b: alias, c: unpriced, "d*": "d*"}}]`
	path := writeConfig(t, `prices: {file: `+tempFile(t, "m: {input: 1, output: 2}")+`}
models: {m: alias}
limits: {a: {unit: usd, limit: quota 20 per day}}
routes:
  budgeted: {kind: openai, limits: [a], llm: {reserve: strict}, `+upstreams+`}
  free: {kind: openai, path: /free, `+upstreams+`}
`)
	_, out, errs := runCLI(t, nil, "config", "check", path)
	if strings.Count(out, "has no price") != 1 || !strings.Contains(out, `route budgeted has a budget, but the model "unpriced"`) {
		t.Errorf("config check prints %q, %q, want one warning about a price", out, errs)
	}
}

func TestGatewayPagePolicyIsValid(t *testing.T) {
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(page(t, "docs/reference/gateway.md"), -1)
	if len(blocks) == 0 {
		t.Fatal("docs/reference/gateway.md shows no YAML")
	}
	for _, b := range blocks {
		path := writeConfig(t, b[1])
		keys := "keys: [{sha256: " + identity.HashKey("secret") + ", id: ann}]\n"
		if err := os.WriteFile(filepath.Join(filepath.Dir(path), "keys.yaml"), []byte(keys), 0o600); err != nil {
			t.Fatal(err)
		}
		if status, out, errs := runCLI(t, []string{"UPSTREAM_KEY=k"}, "config", "check", path); status != cli.StatusOK ||
			!strings.Contains(out, "is valid") {
			t.Errorf("%s\nconfig check exits with %d, %q, %q", b[1], status, out, errs)
		}
	}
}

func TestUnknownTierInKeyFileWarns(t *testing.T) {
	testtier.Realtime(t)
	dir := writeTree(t, map[string]string{
		"keys.yaml":  "keys: [{sha256: " + identity.HashKey("secret") + ", id: ann, tier: Pro}]\n",
		"noria.yaml": "identities: {keys: {file: keys.yaml}}\nlimits: {a: {key: identity.id, tiers: {pro: 9/s, default: 1/s}}}\nroutes: {r: {limits: [a]}}\n",
	})
	config := filepath.Join(dir, "noria.yaml")
	const want = "did you mean pro? Its callers get the limits of default (1 keys)"
	if status, out, errs := runCLI(t, nil, "config", "check", config); status != cli.StatusOK ||
		!strings.Contains(out, filepath.Join(dir, "keys.yaml")+":1: no limit defines") || !strings.Contains(out, want) {
		t.Errorf("config check exits with %d, %q, %q, want %q", status, out, errs, want)
	}
	r, _ := serveNode(t, "--config", config)
	r.waitLine(r.err, want)
}

// Both the gateway and the auth sub-request handler read the key file.
func TestKeyFileChangeIsLoggedOnce(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	keys := func(id string) string {
		return "keys: [{sha256: " + identity.HashKey("secret") + ", id: " + id + "}]\n"
	}
	dir := writeTree(t, map[string]string{
		"keys.yaml":  keys("ann"),
		"noria.yaml": "identities: {keys: {file: keys.yaml}, anonymous: deny}\nlimits: {a: {limit: 1/s}}\nroutes: {r: {upstreams: 'http://127.0.0.1:1', limits: [a]}}\n",
	})
	r, _ := serveNode(t, "--config", filepath.Join(dir, "noria.yaml"))
	if err := os.WriteFile(filepath.Join(dir, "keys.yaml"), []byte(keys("bob")), 0o600); err != nil {
		t.Fatal(err)
	}
	r.waitLine(r.err, "file reloaded")
	r.stop()
	r.wait()
	if got := strings.Count(r.err.String(), `"file reloaded","file":"key file","path":"`+dir); got != 1 {
		t.Errorf("the change is logged %d times, want once:\n%s", got, r.err)
	}
}

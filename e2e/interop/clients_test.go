package interop

import (
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// clientRules charge each client's tokens to a quota of its own. In mode "paced" a client may make
// one call per second. In mode "denied" all its calls are denied.
const clientRules = `
identities:
  keys: {file: %[1]q}

limits:
  tokens: {unit: llm_tokens, key: identity.id, limit: quota 1000000}
  pace: {when: model.endsWith(".paced"), key: identity.id, limit: 1/s}
  models: {when: model.endsWith(".denied"), limit: deny}

routes:
  anthropic: {kind: anthropic, path: /v1/messages, upstreams: "%[2]s", limits: [tokens, pace, models]}
  others: {kind: openai, path: /, upstreams: "%[2]s", limits: [tokens, pace, models]}
`

// quota is the token quota of each client in clientRules.
const quota = 1_000_000

// clients returns the names of the clients in clients.cjs, for Node.js, and in clients.py, for Python.
func clients() (node, python []string) {
	return []string{"js-openai", "js-anthropic", "js-ai", "js-langchain", "js-ollama"},
		[]string{"py-openai", "py-responses", "py-anthropic", "py-langchain", "py-gemini"}
}

// Responses, streams, tool calls, aborts and 429 retries work through the gateway, and each client
// is charged the provider's reported usage.
func TestClients(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	inNode, inPython := clients()
	provider := startProvider(t)
	gateway := startNode(t, clientRules, provider.url, append(inNode, inPython...)...)
	url := "http://" + gateway.Addr.HTTP
	test := func(t *testing.T, names []string, program string, args ...string) {
		for _, name := range names {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				out := run(t, program, append(slices.Clip(args), url, name)...)
				checkOutcome(t, name, out)
				checkTokens(t, name, provider, gateway)
			})
		}
	}
	t.Run("node", func(t *testing.T) {
		n := findNode(t)
		test(t, inNode, n.program, "clients.cjs", n.dir)
	})
	t.Run("python", func(t *testing.T) {
		program, pkgDir := findPython(t)
		test(t, inPython, program, "clients.py", pkgDir)
	})
}

func checkOutcome(t *testing.T, name string, out []byte) {
	t.Helper()
	const text, reason = "The water climbs.", "blocks all requests"
	want := object{
		"answer": text, "stream": text, "aborted": "The water ", "busy": text, "paced": []any{text, text},
		"tool": object{"name": "water_level", "input": object{"wheel": "north"}},
	}
	switch name {
	case "js-openai", "js-ai":
		want["embedding"] = []any{0.25, -0.5}
	case "js-ollama": // does not retry
		maps.DeleteFunc(want, func(key string, _ any) bool { return key == "busy" || key == "paced" })
	}
	var got object
	if err := json.Unmarshal(out, &got); err != nil {
		t.Fatalf("printed %q: %v", out, err)
	}
	denied, _ := got["denied"].(object)
	message, _ := denied["message"].(string)
	if denied["status"] != 403.0 || !strings.Contains(message, reason) {
		t.Errorf("the client reports a rejection as %v, want status 403 and %q", denied, reason)
	}
	delete(got, "denied")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the outcome differs (-want +got):\n%s", diff)
	}
}

// checkTokens waits for all settlements, and requires the charge to match the provider's reports exactly.
func checkTokens(t *testing.T, name string, p *provider, gateway *harness.Node) {
	t.Helper()
	var free int64
	check := harness.Check{Key: fmt.Sprintf("6:tokens%d:%s", len(name), name), Limit: fmt.Sprintf("quota %d", quota), Cost: &free}
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		resp, err := gateway.HTTP().Check(t.Context(), check)
		if err != nil {
			t.Fatal(err)
		}
		tokens, open, rejected := p.charged(name)
		switch {
		case open == 0 && tokens > 0 && resp.Remaining == quota-tokens:
			if want := 1; name != "js-ollama" && rejected != want {
				t.Errorf("the provider rejected %d calls, want %d", rejected, want)
			}
			return
		case time.Now().After(deadline):
			t.Fatalf("charged %d tokens, want %d; %d calls are in progress", quota-resp.Remaining, tokens, open)
		}
	}
}

// findPython returns Python and the directory of requirements.txt's SDKs, installing them if needed.
func findPython(t *testing.T) (program, pkgDir string) {
	t.Helper()
	program = findPip(t)
	const list = "requirements.txt"
	return program, install(t, "sdks-python", []string{list}, func(pkgDir string) {
		runWithin(t, installTimeout, program, pipInstall(pkgDir, list)...)
	})
}

func findPip(t *testing.T) string {
	t.Helper()
	program, err := exec.LookPath("python3")
	if err == nil {
		err = exec.CommandContext(t.Context(), program, "-m", "pip", "--version").Run()
	}
	if err != nil {
		testtier.Missing(t, "Python with pip is not installed: install python3 and python3-pip to run this test; CI has them")
	}
	return program
}

func pipInstall(pkgDir, list string, flags ...string) []string {
	return append([]string{
		"-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps", "--upgrade", "--target", pkgDir,
		"--requirement", list,
	}, flags...)
}

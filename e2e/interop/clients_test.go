package interop

import (
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

// clientRules charge each client's tokens to a quota of its own. In mode "paced" a client may make one call a second. In
// mode "denied" all its calls are denied.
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

// Client libraries get answers, streams and tool calls through the gateway as from the provider. They can abort a stream,
// and they retry calls that the provider or the gateway answers with status 429. Each client is charged the tokens that the
// provider reports.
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
				out := run(t, program, append(args[:len(args):len(args)], url, name)...)
				checkOutcome(t, name, out)
				checkTokens(t, name, provider, gateway)
			})
		}
	}
	t.Run("node", func(t *testing.T) {
		n := findNode(t)
		test(t, inNode, n.program, "clients.cjs", n.folder)
	})
	t.Run("python", func(t *testing.T) {
		program, folder := findPython(t)
		test(t, inPython, program, "clients.py", folder)
	})
}

// checkOutcome checks the output of a client.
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
		t.Errorf("the client reports a refusal as %v, want status 403 and %q", denied, reason)
	}
	delete(got, "denied")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the outcome differs (-want +got):\n%s", diff)
	}
}

// checkTokens checks that a client's remaining quota matches the provider's reports to the last token. It waits until the
// aborted stream has ended and the gateway has settled it.
func checkTokens(t *testing.T, name string, p *provider, gateway *harness.Node) {
	t.Helper()
	var free int64
	ask := harness.Check{Key: fmt.Sprintf("6:tokens%d:%s", len(name), name), Limit: fmt.Sprintf("quota %d", quota), Cost: &free}
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		answer, err := gateway.HTTP().Check(t.Context(), ask)
		if err != nil {
			t.Fatal(err)
		}
		tokens, open, refused := p.charged(name)
		switch {
		case open == 0 && tokens > 0 && answer.Remaining == quota-tokens:
			if want := 1; name != "js-ollama" && refused != want {
				t.Errorf("the provider refused %d calls, want %d", refused, want)
			}
			return
		case time.Now().After(deadline):
			t.Fatalf("charged %d tokens, want %d; %d calls are in progress", quota-answer.Remaining, tokens, open)
		}
	}
}

// findPython returns the path of Python and the folder of the SDKs in requirements.txt. It installs the SDKs if they are
// missing. It skips the test if there is no Python with pip.
func findPython(t *testing.T) (program, folder string) {
	t.Helper()
	program = findPip(t)
	const list = "requirements.txt"
	return program, install(t, "sdks-python", []string{list}, func(folder string) { runWithin(t, installHang, program, pipInstall(folder, list)...) })
}

// findPip returns the path of Python. It skips the test if there is no Python with pip.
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

// pipInstall returns the arguments with which Python installs the packages of the file list into folder.
func pipInstall(folder, list string, flags ...string) []string {
	return append([]string{"-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps", "--upgrade", "--target", folder, "--requirement", list}, flags...)
}

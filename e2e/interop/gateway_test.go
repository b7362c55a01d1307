package interop

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/gateway/demo"
)

// rules is the policy of the gateway. The tier of a user is the part of the key before the dot.
const rules = `
identities:
  keys: {file: %[1]q}

limits:
  user:
    key: identity.id
    tiers: {plenty: 1000/s, slow: 1/3s, few: quota 1, tokens: 1000/s}
  tokens:
    unit: llm_tokens
    key: identity.id
    tiers: {tokens: quota 300, default: 1000000/s}

routes:
  openai:
    kind: openai
    path: /v1
    upstreams: %[2]s
    limits: [user, tokens]
  anthropic:
    kind: anthropic
    path: /v1/messages
    upstreams: %[2]s
    limits: [user, tokens]
`

// startGateway starts three nodes in front of a demo upstream, and returns the base URL of one of
// them. The given users are the valid API keys.
func startGateway(t *testing.T, users ...string) (url string) {
	t.Helper()
	upstream := httptest.NewServer(demo.New(demo.Config{}))
	t.Cleanup(upstream.Close)
	return "http://" + startNode(t, rules, upstream.URL, users...).Addr.HTTP
}

// startNode starts three nodes and returns one. In the policy rules, %[1]q is the key file and
// %[2]s the upstream. A user's name is also its API key, with the tier before the dot.
func startNode(t *testing.T, rules, upstream string, users ...string) *harness.Node {
	t.Helper()
	dir := t.TempDir()
	var keys strings.Builder
	keys.WriteString("keys:\n")
	for _, user := range users {
		tier, _, _ := strings.Cut(user, ".")
		fmt.Fprintf(&keys, "  - {sha256: %s, id: %s, tier: %s}\n", identity.HashKey(user), user, tier)
	}
	keyFile, policyFile := filepath.Join(dir, "keys.yaml"), filepath.Join(dir, "noria.yaml")
	write(t, keyFile, keys.String())
	write(t, policyFile, fmt.Sprintf(rules, keyFile, upstream))
	return harness.Start(t, 3, harness.Options{Args: []string{"--config", policyFile}}).Alive()[0]
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

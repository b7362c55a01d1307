package commands

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Nodes with --secret-file form a cluster, keep others out, and never show the secret.
func TestSecretFile(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	w := newSecretFixture(t)
	tokens := w.file("ops 0123456789abcdef\n")
	flags := func(name, secret string, more ...string) []string {
		return append(more, "--name", name, "--secret-file", w.file(strings.Repeat(secret, 3)+"\n"),
			"--admin-token-file", tokens, "--log-level", "debug")
	}
	node, a := serveNode(t, flags("a", canary)...)
	serveNode(t, flags("b", canary, "--join", a.Gossip)...)
	outsider := start(t, nil, append([]string{"serve"}, withFreePorts(flags("c", canary+"x", "--join", a.Gossip)...)...)...)
	outsider.waitLine(outsider.err, "give all nodes the same secret")
	if got := tryInstallKey(t, a.Peer); got != codes.Unavailable {
		t.Errorf("a plaintext call to the peer port gets %v, expected %v", got, codes.Unavailable)
	}
	if _, _, errs := runCLI(t, nil, "keys", "rotate", "--admin", a.Admin,
		"--token-file", tokens); !strings.Contains(errs, "--secret-file") {
		t.Errorf("keys rotate prints %q, expected a pointer to --secret-file", errs)
	}
	outputs := map[string]string{"log": node.err.String(), "rejected node's log": outsider.err.String()}
	for _, path := range []string{"/status", "/members", "/metrics", "/console/state", "/debug/pprof/cmdline"} {
		_, outputs[path] = fetch(t, "http://"+a.Admin+path)
	}
	for name, text := range outputs {
		if strings.Contains(text, canary) {
			t.Errorf("the secret is in %s", name)
		}
	}
}

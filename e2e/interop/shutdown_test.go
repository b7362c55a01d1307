package interop

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// If a stopping gateway cuts a stream, client libraries raise an error that says so.
func TestClientsSeeShutdown(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const rules = `
node: {stream_drain_timeout: 1s}
identities: {keys: {file: %q}}
limits: {tokens: {unit: llm_tokens, key: identity.id, limit: quota 1000000}}
routes: {all: {kind: openai, path: /, upstreams: %q, limits: [tokens]}}
`
	test := func(t *testing.T, names []string, program, script, pkgDir string) {
		for _, name := range names {
			t.Run(name, func(t *testing.T) {
				p := startProvider(t)
				node := startNode(t, rules, p.url, name)
				go func() {
					for tick := time.Tick(20 * time.Millisecond); t.Context().Err() == nil; <-tick {
						if _, open, _ := p.charged(name); open > 0 {
							node.Signal(syscall.SIGTERM)
							return
						}
					}
				}()
				var got endedStream
				decodeJSON(t, run(t, program, script, pkgDir, "http://"+node.Addr.HTTP, name, "long"), &got)
				if got.Text == "" || !strings.Contains(got.Message, "gateway stopped") {
					t.Errorf("the client has read %d bytes and the error %q", len(got.Text), got.Message)
				}
			})
		}
	}
	inNode, inPython := clients()
	t.Run("node", func(t *testing.T) {
		n := findNode(t)
		test(t, inNode, n.program, "clients.cjs", n.dir)
	})
	t.Run("python", func(t *testing.T) {
		program, pkgDir := findPython(t)
		test(t, inPython, program, "clients.py", pkgDir)
	})
}

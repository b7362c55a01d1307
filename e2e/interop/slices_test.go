package interop

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// slicedRules returns a policy for startNode in which each client has a budget for about 200 tokens.
func slicedRules(t *testing.T) string {
	t.Helper()
	prices := filepath.Join(t.TempDir(), "prices.yaml")
	write(t, prices, "default: {input: 1000, output: 1000}\n")
	return fmt.Sprintf("prices: {file: %q}", prices) + `
identities:
  keys: {file: %[1]q}
limits:
  pocket: {unit: usd, key: identity.id, limit: quota 0.20}
routes:
  all: {kind: openai, path: /, upstreams: "%[2]s", limits: [pocket], llm: {reserve: slices, slice: 50}}
`
}

// An endedStream is what a client has read of a stream that ended with an error.
type endedStream struct{ Text, Message string }

// check fails the test unless the client has got whole pieces of text, and an error that names the budget.
func (s endedStream) check(t *testing.T) {
	t.Helper()
	const cause = `Budget "pocket" (quota 0.20) has too little remaining`
	message := strings.ReplaceAll(s.Message, `\"`, `"`) // some libraries report the error as JSON
	piece := pieces()[0]
	if n := len(s.Text) / len(piece); n < 50 || n > 100 || s.Text != strings.Repeat(piece, n) || !strings.Contains(message, cause) {
		t.Errorf("the client has read %q and the error %q, want about 200 tokens and %q", s.Text, s.Message, cause)
	}
}

// If a budget runs out during a stream, client libraries pass on the text so far, and then an error
// that names the budget.
func TestClientsSeeWhyStreamEnds(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	inNode, inPython := clients()
	url := "http://" + startNode(t, slicedRules(t), startProvider(t).url, append(inNode, inPython...)...).Addr.HTTP
	test := func(t *testing.T, names []string, program, script, pkgDir string) {
		for _, name := range names {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				var got endedStream
				decodeJSON(t, run(t, program, script, pkgDir, url, name, "long"), &got)
				got.check(t)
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

// So does Amazon's SDK.
func TestBedrockSeesWhyStreamEnds(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	python, pkgDir := findBedrock(t)
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/vnd.amazon.eventstream")
		_, _ = io.WriteString(w, strings.Repeat(deltaFrame(pieces()[0]), 1000))
	}))
	t.Cleanup(upstream.Close)
	dir, _ := gatewayCerts(t) // the SDK sends a bearer key only over TLS
	secure := fmt.Sprintf("gateway: {tls_cert: %q, tls_key: %q}\n", dir+"/tls.crt", dir+"/tls.key")
	url := "https://" + startNode(t, slicedRules(t)+secure, upstream.URL, "ann").Addr.HTTP
	var got [1]endedStream
	decodeJSON(t, run(t, python, "bedrock.py", pkgDir, url, dir+"/ca.crt", "ann", "amazon.long"), &got)
	got[0].check(t)
}

// deltaFrame returns the frame of ConverseStream with a piece of text.
func deltaFrame(text string) string {
	const headers = "\x0d:message-type\x07\x00\x05event" + "\x0b:event-type\x07\x00\x11contentBlockDelta"
	rest := headers + fmt.Sprintf(`{"contentBlockIndex":0,"delta":{"text":%q}}`, text)
	b := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(16+len(rest))), uint32(len(headers)))
	b = append(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)), rest...)
	return string(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

package interop

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// bedrockRules admit one call, and none of the model amazon.denied.
const bedrockRules = `
identities:
  keys: {file: %[1]q}
limits:
  calls: {key: identity.id, limit: 1/h}
  models: {when: model == "amazon.denied", limit: deny}
routes:
  bedrock: {kind: openai, path: /, upstreams: "%[2]s", limits: [calls, models]}
`

// findBedrock is findPython for Amazon's SDK.
func findBedrock(t *testing.T) (python, pkgDir string) {
	t.Helper()
	const list = "requirements-bedrock.txt"
	python = findPip(t)
	return python, install(t, "bedrock", []string{list}, func(pkgDir string) {
		runWithin(t, installTimeout, python, pipInstall(pkgDir, list, "--no-compile")...)
	})
}

// Amazon's SDK raises the gateway's rejections as Bedrock's own exceptions, with the gateway's messages.
func TestBedrockRejections(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	python, pkgDir := findBedrock(t)
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"output":{"message":{"role":"assistant","content":[{"text":"Hello"}]}},"stopReason":"end_turn"}`)
	}))
	t.Cleanup(upstream.Close)
	dir, _ := gatewayCerts(t) // the SDK sends a bearer key only over TLS
	secure := fmt.Sprintf("gateway: {tls_cert: %q, tls_key: %q}\n", dir+"/tls.crt", dir+"/tls.key")
	url := "https://" + startNode(t, bedrockRules+secure, upstream.URL, "ann").Addr.HTTP
	var got [3]failure
	decodeJSON(t, run(t, python, "bedrock.py", pkgDir, url, dir+"/ca.crt", "ann", "amazon.denied", "amazon.nova", "amazon.nova"), &got)
	for i, want := range []failure{
		{Status: http.StatusForbidden, Class: "AccessDeniedException", Message: "blocks all requests"},
		{Status: http.StatusOK},
		{Status: http.StatusTooManyRequests, Class: "ThrottlingException", Message: "calls"},
	} {
		if got[i].Status != want.Status || got[i].Class != want.Class || !strings.Contains(got[i].Message, want.Message) {
			t.Errorf("call %d ends with %+v, want %+v, whose message may be longer", i+1, got[i], want)
		}
	}
}

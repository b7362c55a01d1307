package billing

import (
	"path"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/policy"
)

func TestSameMeteringTakesDotSegmentsLiterally(t *testing.T) {
	p, err := policy.Parse("test.yaml", []byte(`
routes:
  models: {kind: openai, upstreams: [http://llm.test]}
  restricted: {path: /r, kind: openai, upstreams: [http://llm.test], llm: {calls: inference, allow_paths: [/r/open]}}
  plain: {path: /plain, upstreams: [http://web.test]}
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	for request, want := range map[string]bool{
		"POST /v1/./chat/completions":                         true,
		"POST /v1/x/../chat/completions":                      true,
		"POST /./v1beta/models/gemini:generateContent":        true,
		"GET /v1/./models":                                    true,
		"GET /./v1/responses/resp_1":                          true,
		"POST /plain/chat/completions/../../models":           true,
		"POST /v1/chat/completions/../../models":              false,
		"GET /v1/chat/completions/../../models":               false,
		"POST /v1/chat/completions/x/../../../tokenize":       false,
		"POST /v1/chat/./completions":                         false,
		"POST /v1/chat/completions/.":                         false,
		"POST /openai/deployments/big/../small/embeddings":    false,
		"POST /v1/models/big/../small:predict":                false,
		"POST /v1/files/../chat/completions":                  false,
		"POST /v1/fine_tuning/./jobs":                         false,
		"POST /v1/sessions/sess_1/../sess_2/events":           false,
		"GET /v1/batches/../things/x":                         false,
		"GET /r/open/../closed":                               false,
		"POST /v1/uploads/upload_1/../upload_2/./../../parts": false,
	} {
		method, raw, _ := strings.Cut(request, " ")
		resolved := path.Clean(raw)
		if got := SameMetering(p.Route("", method, resolved), method, raw, resolved); got != want {
			t.Errorf("%s and %s: SameMetering = %t, want %t", request, resolved, got, want)
		}
	}
}

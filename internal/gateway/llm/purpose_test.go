package llm

import (
	"strings"
	"testing"
)

func TestPurposeOf(t *testing.T) {
	for _, c := range []struct {
		want          Purpose
		method, paths string
	}{
		{
			Inference, "POST",
			`/v1/chat/completions /v1/responses /v1/responses/compact /v1/responses/input_tokens /v1/alpha/search /v1/embeddings
			/v1/images/edits /v1/audio/speech /v1/audio/transcriptions /v1/moderations /openai/deployments/realtime/chat/completions /v1/agents/completions
			/v1/messages /v1/messages/count_tokens /models/count-tokens:rawPredict /v1beta/models/g:streamGenerateContent /v1beta/models/g:countTokens
			/v1beta/tunedModels/t:generateContent /model/arn:aws:bedrock:r:1:prompt/A/converse /model/m/count-tokens /api/chat /api/show /v2/chat /tokenize`,
		},
		{Inference, "GET", "/v1/models /v1/models/ /v1/models/org/name /inference-profiles /api/tags"},
		{
			Realtime, "POST", "/v1/realtime/calls/ /v1//Realtime/client_secrets /v1/realtime/calls/c/accept /v1/live/sessions /v1alpha/auth_tokens",
		},
		{
			FineTuning, "POST",
			"/v1/fine_tuning/jobs /v1/fine_tuning/jobs/j/resume /v1/projects/p/locations/l/tuningJobs /model-customization-jobs",
		},
		{
			Management, "POST",
			`/v1/files /v1/uploads /v1/batches /v1/messages/batches /v1/threads/t/messages /v1/evals/e/runs /v1/vector_stores/v/search
			/v1/chat/completions/c /v1/responses/r/cancel /v1/conversations /v1/videos /v1beta/cachedContents /v1/agents/automations/a/invocations
			/v1/fine_tuning/jobs/j/cancel /v1/realtime/calls/c/hangup /api/pull /v1beta/models/veo:predictLongRunning`,
		},
		{
			Management, "GET", "/v1/files /v1/files/models /v1/chat/completions /v1/responses/r /v1/models/../batches /v1beta/models/veo/operations/o /v1/fine_tuning/jobs",
		},
		{Management, "DELETE", "/v1/models/ft:m /v1/files/f"},
	} {
		for p := range strings.FieldsSeq(c.paths) {
			for _, s := range []Style{OpenAI, Anthropic} {
				if got := PurposeOf(s, c.method, p); got != c.want {
					t.Errorf("%s %s in style %v has purpose %d, want %d", c.method, p, s, got, c.want)
				}
			}
		}
	}
}

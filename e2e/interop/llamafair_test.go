package interop

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const llamaSchedulerRules = `
identities:
  keys: {file: %[1]q}
limits:
  slots: {unit: concurrency, limit: 2}
schedulers:
  gpu: {limits: [slots], tenant: identity.id}
routes:
  chat: {kind: openai, path: /, upstreams: "%[2]s", scheduler: gpu, queue: {wait: 5m}}
`

// In front of a real llama.cpp with two slots, a quiet user waits for the batch job's running
// calls, and not for its backlog.
func TestLlamaScheduler(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const backlog, slots = 16, 2
	addr := startNode(t, llamaSchedulerRules, "http://"+startLlama(t), "batch", llamaUser).Addr.HTTP
	finished := make(chan struct{}, backlog)
	var batch sync.WaitGroup
	defer batch.Wait()
	for range backlog {
		batch.Go(func() {
			if status, err := streamBatchCall(t.Context(), addr); err != nil || status != http.StatusOK {
				t.Errorf("a call of the batch job got %d, %v", status, err)
			}
			finished <- struct{}{}
		})
	}
	for range slots {
		<-finished
	}
	readResponse(t, postJSON(t, addr, llamaUser, chatPath,
		object{"model": "smollm2", "messages": chatMessages(), "max_tokens": 1}), http.StatusOK)
	ahead := len(finished)
	t.Logf("%d of %d remaining batch calls finished before the quiet user's", ahead, backlog-slots)
	if ahead > slots+1 {
		t.Errorf("expected at most %d", slots+1)
	}
}

// streamBatchCall reads one response of 32 tokens, and returns its status.
func streamBatchCall(ctx context.Context, addr string) (int, error) {
	const body = `{"model":"smollm2","prompt":"The wheel turns","max_tokens":32,"ignore_eos":true,"stream":true}`
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+"/v1/completions", strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header = http.Header{"Authorization": {"Bearer batch"}, "Content-Type": {"application/json"}}
	res, err := (&http.Client{Timeout: 5 * hangTimeout}).Do(r)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	_, err = io.Copy(io.Discard, res.Body)
	return res.StatusCode, err
}

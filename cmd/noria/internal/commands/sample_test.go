package commands

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The sample policy admits six concurrent free-tier requests, even with a coding agent's large max_tokens.
func TestSampleAdmitsConcurrentRequests(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	_, d := startFleet(t, "--nodes", "2", "--demo")
	for user, call := range map[string][2]string{
		"ann": {"/v1/chat/completions", `{"model":"demo","messages":[{"role":"user","content":"Hi"}]}`},
		"bob": {"/v1/chat/completions", `{"model":"demo","max_tokens":64000,"messages":[{"role":"user","content":"Hi"}]}`},
		"cyd": {"/v1/messages", `{"model":"demo","max_tokens":64000,"messages":[{"role":"user","content":"Hi"}]}`},
	} {
		var calls sync.WaitGroup
		for i := range 6 {
			calls.Go(func() {
				r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+d.Nodes[i%2].HTTP+call[0],
					strings.NewReader(call[1]))
				if err != nil {
					t.Error(err)
					return
				}
				r.Header.Set("X-User", user)
				res, err := http.DefaultClient.Do(r)
				if err != nil {
					t.Error(err)
					return
				}
				defer res.Body.Close()
				body, _ := io.ReadAll(res.Body)
				if res.StatusCode != http.StatusOK {
					t.Errorf("%s of %s: %d %s", call[0], user, res.StatusCode, body)
				}
			})
		}
		calls.Wait()
	}
}

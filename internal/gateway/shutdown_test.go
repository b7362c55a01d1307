package gateway_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// At shutdown, Cut ends a call between events with an error in its API's format, and charges what
// was received.
func TestCutEndsCallsWithError(t *testing.T) {
	const (
		completions = "/v1/chat/completions"
		delta       = `data: {"choices":[{"index":0,"delta":{"content":"word"}}]}` + "\n\n"
		failure     = `data: {"error":{`
	)
	for name, c := range map[string]struct {
		path, before, after string // sent before and just after Cut
		want                string // the beginning of the error
	}{
		"silent":      {completions, delta, "", failure},
		"in an event": {completions, delta + delta[:50], delta[50:], failure},
		"no response": {completions, "", "", `{"error":{`},
		"responses":   {"/v1/responses", sse(`{"type":"response.output_text.delta","delta":"word"}`), "", "event: error\n"},
		"anthropic":   {"/v1/messages", sse(`{"type":"content_block_delta","delta":{"text":"word"}}`), "", "event: error\n"},
		"gemini, CRLF": {
			"/v1/models/m:streamGenerateContent?alt=sse",
			`data: {"candidates":[{"content":{"parts":[{"text":"word"}]}}]}` + "\r\n\r\n", "", failure,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, strings.Replace(tokenPolicy, "1000/h", "quota 1000", 1),
					hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						_, _ = io.Copy(io.Discard, r.Body)
						w.Header().Set("Content-Type", "text/event-stream")
						for _, piece := range []string{c.before, c.after} {
							if piece != "" {
								_, _ = io.WriteString(w, piece)
								_ = http.NewResponseController(w).Flush()
							}
							time.Sleep(time.Second + 10*time.Millisecond)
						}
						<-r.Context().Done()
					})})
				time.AfterFunc(time.Second, func() {
					if calls := r.gateway.ModelCalls(); calls != 1 {
						t.Errorf("%d calls are in progress, expected 1", calls)
					}
					r.gateway.Cut()
				})
				const call = `{"model":"m","stream":true,"max_tokens":500,"max_output_tokens":500,"generationConfig":{"maxOutputTokens":500},"messages":[{"role":"user","content":"Hi"}]}`
				res, err := r.client.Do(r.request("POST", c.path, call, "X-User", "ann"))
				if err != nil {
					t.Fatal(err)
				}
				defer res.Body.Close()
				body, err := io.ReadAll(res.Body)
				if got := string(body); err != nil || !strings.HasPrefix(got, c.before+c.after+c.want) ||
					!strings.Contains(got, "gateway stopped") ||
					(res.StatusCode == http.StatusServiceUnavailable) != (c.before == "") {
					t.Errorf("got %d, %q, %v", res.StatusCode, got, err)
				}
				time.Sleep(3 * time.Second)
				r.wantSettled()
				if cost, calls := 1000-r.remaining("ann"), r.gateway.ModelCalls(); cost < 1 || cost > 60 || calls != 0 {
					t.Errorf("the cost is %d with %d calls left, expected 1 to 60 and none", cost, calls)
				}
			})
		})
	}
}

// A stream that reserves incrementally gets the error too.
func TestCutEndsSlicedStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSliceCluster(t, "quota 10", "quota 100000")
		res := f.open("a", streamSpec{Tokens: 5000})
		defer res.Body.Close()
		time.AfterFunc(5*time.Second, f.gateways["a"].gateway.Cut)
		if body, err := io.ReadAll(res.Body); err != nil || !strings.Contains(string(body), "gateway stopped") {
			t.Errorf("got %q, %v", body, err)
		}
		time.Sleep(3 * time.Second)
		f.gateways["a"].wantSettled()
	})
}

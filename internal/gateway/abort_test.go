package gateway_test

import (
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestAbortCancelsUnstreamedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		canceled := make(chan struct{}, 1)
		b := newTwentyDollarBudget(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
			canceled <- struct{}{}
		}), "llm: {reserve: estimate, on_disconnect: abort}")
		b.gateways[0].abandonAfter(time.Second, "/v1/chat/completions", `{"model":"big","max_tokens":100}`)
		time.Sleep(time.Second)
		if len(canceled) == 0 {
			t.Fatal("the upstream request is still running")
		}
		if got := b.lastDollars("cost_usd"); got != 0.003 {
			t.Errorf("charged $%v, expected $0.003 for 100 tokens", got)
		}
		b.gateways[0].wantSettled()
	})
}

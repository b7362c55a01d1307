package gateway_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// An upstream failure or shutdown charges the received part. A client disconnect charges the
// estimate, because the upstream continues.
func TestTokensOfTruncatedResponses(t *testing.T) {
	text := `{"choices":[{"message":{"content":"` + strings.Repeat("four", 10)
	for name, c := range map[string]struct {
		begins      bool // the response begins
		fails       bool // the upstream fails after a second
		cut         bool // the gateway is stopped before the client disconnects
		least, most int64
	}{
		"the upstream fails midway":         {true, true, false, 10, 40},
		"the client disconnects":            {true, false, false, 500, 520},
		"the gateway stops":                 {true, false, true, 10, 40},
		"the client disconnects before":     {false, false, false, 500, 520},
		"the gateway stops before it comes": {false, false, true, 1, 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					_, _ = io.Copy(io.Discard, r.Body)
					if c.begins {
						w.Header().Set("Content-Type", "application/json")
						w.Header().Set("Content-Length", "1000")
						fmt.Fprint(w, text)
						_ = http.NewResponseController(w).Flush()
					}
					if c.fails {
						time.Sleep(time.Second)
						panic(http.ErrAbortHandler)
					}
					<-r.Context().Done()
				})})
				ctx, leave := context.WithTimeout(t.Context(), 2*time.Second)
				defer leave()
				if c.cut {
					time.AfterFunc(time.Second, r.gateway.Cut)
				}
				if res, err := r.client.Do(r.request("POST", "/v1/chat/completions", chat(500, ""),
					"X-User", "ann").WithContext(ctx)); err == nil {
					_, _ = io.Copy(io.Discard, res.Body)
					_ = res.Body.Close()
				}
				time.Sleep(3 * time.Second)
				r.wantSettled()
				if got := 1000 - r.remaining("ann"); got < c.least || got > c.most {
					t.Errorf("it costs %d, want %d to %d", got, c.least, c.most)
				}
			})
		})
	}
}

package gateway_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A strict call reserves its worst-case cost. Gateway.Cut aborts running calls at shutdown.

// hangUp sends ann's call that reserves $4.0005, and disconnects after a second.
func (r *fixture) hangUp() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
	defer cancel()
	res, err := r.client.Do(r.request("POST", "/v1/chat/completions", chatWith("large", ""), "X-User", "ann").WithContext(ctx))
	if err == nil {
		_, err = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
	}
	if err == nil {
		r.t.Error("the response arrived before the client disconnected")
	}
}

// With reserve: strict, disconnecting does not change the cost of a non-streaming call.
func TestStrictCallFinishesWithoutItsClient(t *testing.T) {
	testtier.Slow(t)
	const takes = 20 * time.Second
	slowly := func(status int, text string) http.Handler {
		return &fakeProvider{latency: takes, respond: func(string) (int, string) { return status, text }}
	}
	padded := func(pieces int, text string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.Header().Set("Content-Type", "application/json")
			for i := 0; i < pieces && r.Context().Err() == nil; i++ {
				_, _ = io.WriteString(w, "\n")
				_ = http.NewResponseController(w).Flush()
				time.Sleep(takes / 10)
			}
			_, _ = io.WriteString(w, text)
		}
	}
	for name, c := range map[string]struct {
		upstream http.Handler
		more     string
		isCut    bool
		want     string
	}{
		"a response":          {upstream: slowly(200, chatUsage(5, 10)), want: "0.0055"},
		"an early header":     {upstream: padded(10, chatUsage(5, 10)), want: "0.0055"},
		"an error":            {upstream: slowly(500, `{"error":{"message":"no"}}`), want: "0.00"},
		"the timeout":         {upstream: slowly(200, chatUsage(5, 10)), more: "timeout: 10s", want: "0.00"},
		"an endless response": {upstream: padded(1000, ""), more: "timeout: 10s", want: "4.0005"},
		"a stop":              {upstream: slowly(200, chatUsage(5, 10)), isCut: true, want: "0.0005"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStrictCluster(t, c.upstream, "unit: usd, limit: quota 10 per day", c.more)
				s.gateways[0].hangUp()
				if c.isCut {
					s.gateways[0].gateway.Cut()
				}
				time.Sleep(takes)
				budgetCluster{s, "quota 10 per day"}.wantDollars("the call", c.want)
				s.gateways[0].wantSettled()
			})
		})
	}
}

func TestStrictReportsTruncation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, testPrices, "100")
		for _, c := range []struct {
			more, header string
			output       int
			isLogged     bool
		}{{`,"max_tokens":1024`, "", 1024, false}, {"", "1024", 1023, false}, {"", "1024", 1024, true}} {
			r := b.next([]string{chatUsage(5, c.output)})
			res, _ := r.do("POST", "/v1/chat/completions", chatWith("small", c.more), "X-User", "ann")
			r.wantSettled()
			if got := res.Header.Get("X-Noria-Added-Max-Tokens"); got != c.header ||
				strings.Contains(r.log.String(), "response truncated") != c.isLogged {
				t.Errorf("%+v: the header is %q, and the log has %q", c, got, r.log)
			}
		}
	})
}

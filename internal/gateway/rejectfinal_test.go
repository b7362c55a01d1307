package gateway_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A finalFixture is a gateway with final (non-retryable) rejections, the API key sk-ann, and a
// limit with a message.
type finalFixture struct {
	*fixture
	service *callers.Service
	access  syncBuffer
}

func newFinalFixture(t *testing.T, limit, reserve string) *finalFixture {
	t.Helper()
	f := new(finalFixture)
	f.fixture = newFixture(t, fmt.Sprintf(`%s
identities: {keys: {file: %q}, anonymous: deny}
limits: {mine: {key: identity.id, %s, message: 'Ask "IT" for 10%% more.'}}
routes: {ai: {kind: openai, path: /v1, upstreams: ["http://up"], max_body: 300000, limits: [mine], llm: {reserve: %s, rejections: final}}}
`, pricesSection(t, "m: {input: 0, output: 1000}"), keyFile(t), limit, reserve), hosts{"up": demo.New(demo.Config{OutputTokens: 1000})},
		func(c *gateway.Config) { f.service, c.AccessLog = addCallerService(t, c), &f.access })
	return f
}

// spendDollar sends a call that reserves and costs $1.
func (f *finalFixture) spendDollar(padding int, headers ...string) (*http.Response, string) {
	return f.do("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":1000`+strings.Repeat(" ", padding)),
		append(headers, "X-Api-Key", "sk-ann")...)
}

const operatorText = `. Ask \"IT\" for 10% more."`

// Only rejections that last are final, and all have the operator's text.
func TestFinalRejections(t *testing.T) {
	testtier.Slow(t)
	for _, c := range []struct {
		limit, text     string
		status, padding int
	}{
		{
			"unit: usd, limit: quota 1.50 per month",
			"remaining $0.50 ($1.00 spent, $0.00 reserved by in-flight requests). It resets on 2000-02-01 at 00:00 UTC", 400, 0,
		},
		{"unit: usd, limit: quota 1 per day in Asia/Tokyo", "It resets on 2000-01-02 at 00:00 JST", 400, 0},
		{"unit: usd, limit: quota 1 per month from day 15", "It resets on 2000-01-15", 400, 0},
		{"unit: usd, limit: quota 1 per day", "estimated cost $1.00, remaining $0.00 ($1.00 spent", 400, 200_000},
		{"unit: usd, limit: quota 1", "It does not reset", 400, 0},
		{"unit: usd, limit: quota 0.50", "can never admit", 400, 0},
		{"limit: deny", "blocks all requests", 400, 0},
		{"limit: 1/h", "Retry in 1h", 400, 0},
		{"limit: 1/m", "Retry in 1m", 429, 0},
	} {
		t.Run(c.limit, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFinalFixture(t, c.limit, "strict")
				f.spendDollar(0)
				res, body := f.spendDollar(c.padding)
				if res.StatusCode != c.status || !strings.Contains(body, c.text) || !strings.Contains(body, operatorText) {
					t.Errorf("got %d %s, expected %d with %q and the operator's text", res.StatusCode, body, c.status, c.text)
				}
				h, isFinal := res.Header, c.status == http.StatusBadRequest
				if (h.Get("X-Should-Retry") == "false") != isFinal || (h.Get("Retry-After") == "") != isFinal ||
					(h.Get("Retry-After-Ms") == "0") != isFinal {
					t.Errorf("status %d has the headers %v", c.status, h)
				}
			})
		})
	}
}

// A budget that is only reserved may be free in a moment.
func TestReservedBudgetStaysRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFinalFixture(t, "unit: usd, limit: quota 1 per month", "strict")
		go f.spendDollar(0, "X-Demo-Pace", "10s")
		time.Sleep(time.Second)
		if res, body := f.spendDollar(0); res.StatusCode != http.StatusTooManyRequests ||
			!strings.Contains(body, "$0.00 spent, $1.00 reserved") {
			t.Errorf("got %d %s", res.StatusCode, body)
		}
		time.Sleep(10 * time.Second)
	})
}

// A stream that exhausts its budget ends with the same facts, under a code that agents print.
func TestFinalEndOfStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFinalFixture(t, "unit: usd, limit: quota 0.05 per month", "slices, slice: 20")
		_, body := f.do("POST", "/v1/responses", `{"model":"m","input":"hi","stream":true}`, "X-Api-Key", "sk-ann",
			"X-Demo-Pieces", "200", "X-Demo-Pace", "100ms")
		_, last, _ := strings.Cut(body, "event: response.failed")
		for _, text := range []string{`"code":"invalid_prompt"`, " spent, ", "It resets on 2000-02-01", operatorText} {
			if !strings.Contains(last, text) {
				t.Errorf("the last event lacks %s: %s", text, last)
			}
		}
	})
}

// Each rejection appears once in its caller's usage, and the access log names the key.
func TestEveryRejectionIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, name, sent := newFinalFixture(t, "unit: usd, limit: quota 1 per month", "strict"), identity.HashKey("sk-ann")[:16], 0
		// Without this, the client ignores its Expect header, and an oversized upload races with the rejection.
		f.client.Transport.(*http.Transport).ExpectContinueTimeout = time.Minute
		reject := func(path, body, limit, reason string) {
			t.Helper()
			f.do("POST", path, body, "Authorization", "Bearer placeholder", "X-Api-Key", "sk-ann", "Expect", "100-continue")
			time.Sleep(time.Second)
			u, err := f.service.Usage(t.Context(), callers.UsageQuery{Name: "ann"})
			sent++
			if err != nil || len(u.Refusals) != sent || u.Refusals[0].Limit != limit || u.Refusals[0].Count != 1 ||
				!strings.Contains(u.Refusals[0].Reason, reason) {
				t.Fatalf("got %+v, %v; expected %d rejections, the newest with %q", u.Refusals, err, sent, reason)
			}
		}
		reject("/v1/chat/completions", chatWith("new", ""), "mine", "requires a price")
		reject("/v1/chat/completions", "{", "", "JSON")
		reject("/v1/chat/completions", strings.Repeat(" ", 300_001), "", "300000")
		reject("/chat/completions", "", "", "No route")
		if _, err := f.service.RevokeKey(t.Context(), "root", callers.Revocation{Name: name}); err != nil {
			t.Fatal(err)
		}
		reject("/v1/chat/completions", "", "", "revoked")
		if u, err := f.service.Usage(t.Context(), callers.UsageQuery{Name: "ann", Limit: "mine"}); err != nil || len(u.Refusals) != 1 {
			t.Errorf("one limit has the rejections %+v, %v", u.Refusals, err)
		}
		f.do("GET", "/v1/models", "", "X-Api-Key", "sk-unknown")
		time.Sleep(time.Second)
		if log := f.access.String(); strings.Count(log, `"api_key":"`+name+`"`) != sent ||
			strings.Count(log, "api_key") != sent || strings.Contains(log, "sk-") {
			t.Errorf("expected the key's name %d times and no secret:\n%s", sent, log)
		}
	})
}

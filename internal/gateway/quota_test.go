package gateway_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const (
	quotaPrices   = "m: {input: 1, output: 1}\ndear: {input: 10000, output: 1}\nshort: {input: 1, output: 1, max_output: 4000}\nlong: {input: 1, output: 1, max_output: 128000}\n"
	chatPrompt    = 5 // of chatWith
	assumedOutput = 16384
)

// A plannedCall tells plannedProvider how to respond, through the request's own fields.
type plannedCall struct {
	Model     string        `json:"model"`
	Stream    bool          `json:"stream,omitzero"`
	Choices   int           `json:"n,omitzero"`
	MaxTokens int           `json:"max_tokens,omitzero"`
	Output    int           `json:"planned_output"` // per choice, unless MaxTokens is less
	Takes     time.Duration `json:"planned_time"`
}

func (c plannedCall) body() string {
	fields, _ := json.Marshal(c)
	return `{"messages":[{"role":"user","content":"hi"}],` + string(fields[1:])
}

func (c plannedCall) withOutput(perChoice int) int { return chatPrompt + max(c.Choices, 1)*perChoice }

func (c plannedCall) used() int { return c.withOutput(min(c.Output, cmp.Or(c.MaxTokens, c.Output))) }

func (c plannedCall) reserved() int {
	if c.Model == "short" {
		return c.withOutput(cmp.Or(c.MaxTokens, 4000))
	}
	return c.withOutput(cmp.Or(c.MaxTokens, assumedOutput))
}

// needed returns the smallest remainder of a quota that admits c.
func (c plannedCall) needed() int { return c.withOutput(cmp.Or(c.MaxTokens, 1)) }

func (c plannedCall) response() string {
	if c.Stream {
		return sse(`{"choices":[{"index":0,"delta":{"content":"word"},"finish_reason":"stop"}]}`,
			fmt.Sprintf(`{"choices":[],"usage":{"prompt_tokens":%d,"completion_tokens":%d}}`, chatPrompt, c.used()-chatPrompt), "[DONE]")
	}
	return chatUsage(chatPrompt, c.used()-chatPrompt)
}

func plannedProvider(w http.ResponseWriter, r *http.Request) {
	var c plannedCall
	body, _ := io.ReadAll(r.Body)
	if json.Unmarshal(body, &c) != nil || string(body) != c.body() && !c.Stream {
		w.WriteHeader(http.StatusTeapot) // the gateway has changed the request
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Used", strconv.Itoa(c.used()))
	if c.Stream {
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
	}
	time.Sleep(c.Takes)
	_, _ = io.WriteString(w, c.response())
}

// A callResult is what the client of a plannedCall saw.
type callResult struct {
	status, retryAfter int
	isWhole            bool
	waited             time.Duration
	text               string
}

func (r *fixture) callAs(user string, c plannedCall) callResult {
	began := time.Now()
	res, text := r.do("POST", "/v1/chat/completions", c.body(), "X-User", user, "X-Team", "search")
	got := callResult{status: res.StatusCode, waited: time.Since(began), text: text}
	got.retryAfter, _ = strconv.Atoi(res.Header.Get("Retry-After"))
	if got.status == http.StatusOK {
		got.waited -= c.Takes
		got.isWhole = res.Header.Get("X-Used") == strconv.Itoa(c.used()) &&
			(text == c.response() || c.Stream && strings.Contains(text, "word") && strings.HasSuffix(text, sse("[DONE]")))
	}
	return got
}

// Route fields for which newQuotaGateways adds an ample provider limit or budget.
const (
	withScheduler = "scheduler: s"
	withBudget    = "llm: {reserve: estimate}"
)

// newQuotaGateways returns a gateway at each of three nodes. The token limits are named a, b and so on.
func newQuotaGateways(t *testing.T, route string, limits ...string) (gateways []*fixture) {
	t.Helper()
	var definitions, names []string
	for i, l := range limits {
		names = append(names, string(rune('a'+i)))
		definitions = append(definitions, fmt.Sprintf("%s: {unit: llm_tokens, %s}", names[i], l))
	}
	top := pricesSection(t, quotaPrices)
	switch route {
	case withScheduler:
		top += "\nschedulers: {s: {limits: [provider], tenant: identity.id}}"
		definitions = append(definitions, "provider: {unit: llm_tokens, limit: 100000000/s}")
	case withBudget:
		names, definitions = append(names, "budget"), append(definitions, "budget: {unit: usd, limit: quota 1000}")
	}
	text := fmt.Sprintf(`%s
identities: {header: {id: X-User, org: X-Team}, anonymous: deny}
trusted_proxies: [192.0.2.0/24]
limits: {%s}
routes:
  all: {kind: openai, upstreams: ["http://up"], limits: [%s], %s}
`, top, strings.Join(definitions, ", "), strings.Join(names, ", "), route)
	c := startCluster(t, "a", "b", "c")
	for _, name := range []string{"a", "b", "c"} {
		gateways = append(gateways, newFixtureAt(t, c.Node(name), text, hosts{"up": http.HandlerFunc(plannedProvider)}))
	}
	return gateways
}

func TestTokenQuotaUnderConcurrentCalls(t *testing.T) { checkQuotaSeeds(t, 0, 10) }

func TestTokenQuotaUnderConcurrentCallsAtLength(t *testing.T) {
	testtier.Slow(t)
	checkQuotaSeeds(t, 10, 80)
}

func checkQuotaSeeds(t *testing.T, from, to uint64) {
	t.Helper()
	for seed := from; seed < to; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { checkQuotas(t, seed) }) })
	}
}

// checkQuotas sends generated calls of two users at once, under user and team quotas and a token rate.
func checkQuotas(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(from ...int) int { return from[random.IntN(len(from))] }
	calls, users := make([]plannedCall, []int{1, 200, 2 + random.IntN(20), 1 + random.IntN(200)}[seed%4]), []string{"ann", "bob"}
	statedPercent, longest, all := pick(0, 30, 90), pick(300, 8000, assumedOutput, 20_000), 0
	for i := range calls {
		c := &calls[i]
		*c = plannedCall{
			Model: []string{"m", "short", "long"}[random.IntN(3)], Stream: random.IntN(2) == 0, Choices: pick(0, 0, 0, 3),
			Output: 1 + random.IntN(longest), Takes: time.Duration(pick(0, 10, 200, 3000, 20_000)) * time.Millisecond,
		}
		if c.Model == "short" {
			c.Output = min(c.Output, 4000)
		}
		if random.IntN(100) < statedPercent {
			c.MaxTokens = pick(100, 2000, 30_000)
		}
		all += max(c.reserved(), c.used())
	}
	userQuota, teamQuota := pick(900, 50_000, all/5, all, all), pick(10_000, 80_000, all/3, all, all)
	if seed%3 == 0 {
		userQuota, teamQuota = all, all
	}
	gateways := newQuotaGateways(t, []string{"", "", withScheduler, "", withBudget}[seed%5],
		fmt.Sprintf("key: identity.id, limit: quota %d per month", userQuota),
		fmt.Sprintf("key: identity.org, limit: quota %d per month", teamQuota), "limit: 100000000/m")

	results := make([]callResult, len(calls))
	var running sync.WaitGroup
	for i, c := range calls {
		running.Go(func() { results[i] = gateways[i%3].callAs(users[i%2], c) })
	}
	running.Wait()
	time.Sleep(3 * time.Second) // wait for settlements

	var spent, beyond, largest [3]int // of ann, bob and the team
	for i, c := range calls {
		for _, key := range []int{i % 2, 2} {
			if results[i].status == http.StatusOK {
				spent[key] += c.used()
				beyond[key] += max(c.used()-c.reserved(), 0)
				largest[key] = max(largest[key], min(c.used(), c.reserved()))
			}
		}
	}
	for key, quota := range []int{userQuota, userQuota, teamQuota} {
		if spent[key] > quota+largest[key]+beyond[key] {
			t.Errorf("key %d spent %d of %d; the largest call explains %d, and output beyond reservations %d",
				key, spent[key], quota, largest[key], beyond[key])
		}
	}
	left := func(user int) int { return min(userQuota-spent[user], teamQuota-spent[2]) }
	for i, c := range calls {
		switch got := results[i]; {
		case min(userQuota, teamQuota) >= all && (got.status != http.StatusOK || got.waited > 100*time.Millisecond):
			t.Errorf("all calls fit together, but %+v got %+v", c, got)
		case got.status == http.StatusOK && !got.isWhole:
			t.Errorf("%+v was cut: %+v", c, got)
		case got.status == http.StatusOK:
		case got.status != http.StatusTooManyRequests:
			t.Errorf("%+v got %+v", c, got)
		case c.needed() <= left(i%2) && (got.retryAfter != 1 || got.waited < 5*time.Second):
			t.Errorf("%+v fits into the %d tokens that are left in the end, but got %+v", c, left(i%2), got)
		}
	}
	lone := plannedCall{Model: "m", Output: 1}
	if got := gateways[0].callAs("ann", lone); (got.status == http.StatusOK) != (lone.needed() <= left(0)) || got.waited > time.Second {
		t.Errorf("with %d tokens left, a lone call got %+v", left(0), got)
	}
}

func TestTokenReservations(t *testing.T) {
	const quota = "limit: quota 100000 per day"
	for name, c := range map[string]struct {
		limit, route, path, body string
		reserved                 int // 0 if the call is rejected
	}{
		"no maximum":         {quota, "", "", chatWith("m", ""), 16389},
		"small max_output":   {quota, "", "", chatWith("short", ""), 4005},
		"large max_output":   {quota, "", "", chatWith("long", ""), 16389},
		"choices":            {quota, "", "", chatWith("m", `,"n":2`), 32773},
		"maximum":            {quota, "", "", chatWith("m", `,"max_tokens":20000`), 20005},
		"maximum over quota": {quota, "", "", chatWith("m", `,"max_tokens":100000`), 0},
		"embeddings":         {quota, "", "/v1/embeddings", `{"model":"m","input":"four"}`, 1},
		"batch":              {quota, "", "/v1/messages/batches", `{"requests":[{"params":{"model":"m"}}]}`, 1024},
		"background":         {quota, "", "/v1/responses", `{"model":"m","input":"four","background":true}`, 16385},
		"weights":            {quota, "llm: {weights: {default: {output: 4}}}", "", chatWith("m", ""), 65541},
		"small quota":        {"limit: quota 500", "", "", chatWith("m", ""), 500},
		"prompt over quota":  {"limit: quota 5", "", "", chatWith("m", ""), 0},
		"rate":               {"limit: 100000/h", "", "", chatWith("m", ""), 1029},
		"window":             {"limit: window 100000 per 1h", "", "", chatWith("m", ""), 1029},
		"default_max_tokens": {quota, "llm: {default_max_tokens: 1024}", "", chatWith("m", ""), 1029},
		"reserve_at_most":    {quota, "llm: {reserve_at_most: 2000}", "", chatWith("m", ""), 1029},
		"strict":             {quota, "llm: {reserve: strict}", "", chatWith("m", ""), 1029},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, fmt.Sprintf(`%s
limits: {tokens: {unit: llm_tokens, %s}}
routes: {all: {kind: openai, upstreams: ["http://up"], limits: [tokens], %s}}
`, pricesSection(t, quotaPrices), c.limit, c.route), hosts{"up": fixedProvider(0, chatUsage(1, 1))})
				res, text := r.do("POST", cmp.Or(c.path, "/v1/chat/completions"), c.body)
				limit, _ := strconv.Atoi(res.Header.Get("X-Ratelimit-Limit-Tokens"))
				remaining, _ := strconv.Atoi(res.Header.Get("X-Ratelimit-Remaining-Tokens"))
				if (res.StatusCode == http.StatusOK) != (c.reserved > 0) || limit-remaining != c.reserved {
					t.Errorf("status %d, reserved %d, expected %d: %s", res.StatusCode, limit-remaining, c.reserved, text)
				}
			})
		})
	}
}

// A call waits only for tokens that others have reserved under a quota.
func TestWaitForReservedTokens(t *testing.T) {
	const quota, rate = "limit: quota 2000 per day", "limit: 2000/h"
	free, stated := plannedCall{Model: "m", Output: 1}, plannedCall{Model: "m", Output: 1, MaxTokens: 1500}
	for name, c := range map[string]struct {
		limits []string
		route  string
		first  time.Duration // how long another call reserves 1,505 tokens
		second plannedCall
		status int
		waits  time.Duration // at least, and less than a second more
		text   string
	}{
		"rest":             {[]string{quota}, "", 2 * time.Second, free, 200, time.Second, ""},
		"maximum":          {[]string{quota}, "", 2 * time.Second, stated, 200, time.Second, ""},
		"long call":        {[]string{quota}, "", time.Minute, free, 429, 5 * time.Second, "In-flight requests have reserved the rest"},
		"rate":             {[]string{rate}, "", 2 * time.Second, free, 429, 0, ""},
		"quota and rate":   {[]string{quota, rate}, "", 2 * time.Second, free, 429, 0, ""},
		"explicit setting": {[]string{quota}, "llm: {default_max_tokens: 1024}", 2 * time.Second, free, 429, 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gateways := newQuotaGateways(t, c.route, c.limits...)
				var first sync.WaitGroup
				defer first.Wait()
				first.Go(func() {
					gateways[0].callAs("ann", plannedCall{Model: "m", MaxTokens: 1500, Output: 10, Takes: c.first})
				})
				time.Sleep(time.Second)
				got := gateways[1].callAs("ann", c.second)
				if got.status != c.status || got.waited < c.waits || got.waited >= c.waits+time.Second ||
					got.retryAfter > 1 || !strings.Contains(got.text, c.text) {
					t.Errorf("got %+v, expected %d after %v", got, c.status, c.waits)
				}
			})
		})
	}
}

// Calls that end before others can take the rest do not get those rejected until the next period.
func TestInstantCallsShareSmallQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gateways := newQuotaGateways(t, "", "limit: quota 10000 per day")
		var calls sync.WaitGroup
		for i := range 60 {
			calls.Go(func() {
				if got := gateways[i%3].callAs("ann", plannedCall{Model: "m", Output: 1}); got.status != http.StatusOK {
					t.Errorf("call %d got %+v", i, got)
				}
			})
		}
		calls.Wait()
	})
}

// Calls that wait for the last tokens of a period reserve in full when the next one begins.
func TestWaitingCallsReserveInFullAfterReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reset := time.Now().Truncate(time.Hour).Add(time.Hour)
		time.Sleep(time.Until(reset) - 30*time.Second) // before the cluster starts, which is slow to simulate
		gateways := newQuotaGateways(t, "", "limit: quota 40000 per hour")
		gateways[0].callAs("ann", plannedCall{Model: "m", Output: 39_900})
		time.Sleep(time.Until(reset) - 2*time.Second)
		statuses := make([]int, 20)
		var calls sync.WaitGroup
		for i := range statuses {
			calls.Go(func() {
				statuses[i] = gateways[i%3].callAs("ann", plannedCall{Model: "m", Output: 16_000, Takes: time.Minute}).status
			})
		}
		calls.Wait()
		if admitted := strings.Count(fmt.Sprint(statuses), "200"); admitted != 3 {
			t.Errorf("statuses %v, expected one call for the rest of the hour, and two in the next", statuses)
		}
	})
}

// A call that could take the rest of one quota, but waits for another, reserves in full after the first is reset.
func TestRestIsNotKeptWhileWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reset := time.Now().Truncate(time.Hour).Add(time.Hour)
		time.Sleep(time.Until(reset) - 30*time.Second)
		r := newQuotaGateways(t, "", "key: identity.id, limit: quota 40000 per hour", "key: identity.org, limit: quota 60000")[0]
		r.callAs("ann", plannedCall{Model: "m", Output: 39_900})
		time.Sleep(time.Until(reset) - 2*time.Second)
		var bob sync.WaitGroup
		defer bob.Wait()
		bob.Go(func() { r.callAs("bob", plannedCall{Model: "m", Output: 1, Takes: 3 * time.Second}) })
		time.Sleep(time.Second)
		res, _ := r.do("POST", "/v1/chat/completions", plannedCall{Model: "m", Output: 1}.body(), "X-User", "ann", "X-Team", "search")
		if got := res.Header.Get("Ratelimit"); res.StatusCode != http.StatusOK || !strings.Contains(got, `"a";r=23611;`) {
			t.Errorf("status %d, RateLimit %s; expected 40,000 tokens less a full reservation", res.StatusCode, got)
		}
	})
}

// A budget that resizes its own reservation neither undoes the rest, nor checks an admitted call again.
func TestRestBesideBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newQuotaGateways(t, withBudget, "limit: quota 10000 per day")[0]
		r.callAs("ann", plannedCall{Model: "m", Output: 100})
		began := time.Now()
		const document = `{"model":"dear","stream":true,"messages":[{"content":[{"type":"file","file":{"file_id":"f"}}]}]}`
		if res, text := r.do("POST", "/v1/chat/completions", document, "X-User", "ann"); res.StatusCode != http.StatusOK || time.Since(began) > time.Second {
			t.Errorf("status %d after %v: %s", res.StatusCode, time.Since(began), text)
		}
	})
}

// A node's share does not show whether other calls are running, so no call takes its rest.
func TestShareAdmitsOnlyFullReservations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reset := time.Now().Truncate(time.Hour).Add(time.Hour)
		time.Sleep(time.Until(reset) - time.Minute)
		c := startCluster(t, "a", "b", "c")
		r := newFixtureAt(t, c.Node("a"), `
limits: {tokens: {unit: llm_tokens, limit: quota 120000 per hour, on_lost: share}}
routes: {all: {kind: openai, upstreams: ["http://up"], limits: [tokens]}}
`, hosts{"up": fixedProvider(time.Second, chatUsage(5, 16_000))})
		c.Cut("a")
		time.Sleep(time.Until(reset) + time.Second)
		s := &scriptedCluster{t: t, gateways: []*fixture{r}}
		if got := s.sendConcurrently(5, postChat, chatWith("m", "")); got[http.StatusOK] != 2 {
			t.Errorf("statuses %v, expected two calls in a share of 40,000 tokens", got)
		}
		c.Heal()
	})
}

// A shadow quota reports the calls that the enforced one would reject for good.
func TestShadowQuotaReportsOnlySpentQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newQuotaGateways(t, "", "limit: quota 2000 per day, shadow: true")[0]
		for i, expected := range []string{"", "", "a"} {
			res, _ := r.do("POST", "/v1/chat/completions", plannedCall{Model: "m", Output: 1500}.body(), "X-User", "ann")
			if got := res.Header.Get("X-Ratelimit-Shadow"); got != expected {
				t.Errorf("call %d: shadow header %q, expected %q", i, got, expected)
			}
			time.Sleep(time.Second) // wait for the settlement
		}
	})
}

package gateway_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// briefly is how long a bad request may wait for another account's opinion.
const briefly = 600 * time.Millisecond

// randomError returns words that providers use, in an order that none does.
func randomError(r *rand.Rand) string {
	words := strings.Fields("organization disabled account invalid request model key quota limit suspended the is not access region error")
	r.Shuffle(len(words), func(i, j int) { words[i], words[j] = words[j], words[i] })
	return strings.Join(words[:r.IntN(len(words))], " ")
}

func failingStatuses() []int {
	all := []int{400, 401, 402, 403, 404, 408, 429}
	for status := 500; status < 600; status++ {
		if status != 504 && status != 524 { // the call may still be running
			all = append(all, status)
		}
	}
	return all
}

// breakFirstAccount makes a working account fail with status, under a random load. From 15 s on, the
// calls that the second would accept must be served, and the others must get their own error.
func breakFirstAccount(t *testing.T, status int, seed uint64) {
	t.Helper()
	r := rand.New(rand.NewPCG(seed, uint64(status)))
	kind := []string{"one queue", "queue per model", "unscheduled"}[seed%3]
	broken, text, users, invalidEvery := []string{"m", ""}[seed/3%2], randomError(r), 1+r.IntN(4), 3+r.IntN(20)
	withProviders(t, fmt.Sprintf("%d/seed %d/%s/model %q", status, seed, kind, broken), accountRoutes()[kind], func(t *testing.T, c *providerCluster) {
		const perSecond, breaksAt, judgedFrom, seconds = 4, 2, 17, 25
		time.AfterFunc(breaksAt*time.Second, func() { c.first.failWith(status, broken, text) })
		var valid, served atomic.Int64
		paced(perSecond, seconds, func(i int) {
			isInvalid := i%invalidEvery == 0
			got := c.chat(fmt.Sprint("user", i/2%users), []string{"m", "other"}[i%2], fmt.Sprintf(`,"stream":%t,"invalid":%t`, i%5 < 2, isInvalid))
			switch {
			case i < judgedFrom*perSecond:
			case isInvalid && (got.status != http.StatusBadRequest || got.took > briefly):
				t.Errorf("a bad request got %+v", got)
			case !isInvalid:
				valid.Add(1)
				if got.status == http.StatusOK {
					served.Add(1)
				}
			}
		})
		if 10*served.Load() < 9*valid.Load() {
			t.Errorf("%d of %d calls were served after the error %q", served.Load(), valid.Load(), text)
		}
		c.expectBudgetEqualsBills()
	})
}

func TestAny400FailsOver(t *testing.T) {
	for seed := range uint64(6) {
		breakFirstAccount(t, http.StatusBadRequest, seed)
	}
}

func TestAnyAccountErrorFailsOver(t *testing.T) {
	testtier.Slow(t)
	for i, status := range failingStatuses() {
		seeds := uint64(1)
		if status <= 503 || status == 529 { // the other statuses are all of one class
			seeds = 6
		}
		for n := range seeds {
			breakFirstAccount(t, status, uint64(6+i)+n)
		}
	}
}

// openAndStall sends the start of a response, and reports true when the client has left.
func openAndStall(contentType, start string) func(http.ResponseWriter, *providerCall) bool {
	return func(w http.ResponseWriter, c *providerCall) bool {
		if c.Model != "m" {
			return false
		}
		if contentType != "" {
			w.Header().Set("Content-Type", contentType)
			_, _ = io.WriteString(w, start)
			w.(http.Flusher).Flush()
		}
		<-c.request.Context().Done()
		return true
	}
}

const openingEvent = `data: {"choices":[{"delta":{"role":"assistant","content":""}}]}` + "\n\n"

// The rate limit headers of a stream count before its output begins.
func TestSlowStreamReportsItsLevels(t *testing.T) {
	route := accountRoutes()["one queue"]
	route.limits = "a: {limit: 10/h, learn: requests}, b: {limit: 100/s}"
	withProviders(t, "none remain", route, func(t *testing.T, c *providerCluster) {
		c.first.fault = func(w http.ResponseWriter, call *providerCall) bool {
			w.Header().Set("X-Ratelimit-Remaining-Requests", "0")
			return openAndStall("text/event-stream", openingEvent)(w, call)
		}
		c.send("ann", "POST", "/v1/chat/completions", modelChat("m", `,"stream":true`), 20*time.Second)
		if got := c.chat("bob", "other", ""); !got.isFrom(c.second) {
			t.Errorf("with no requests remaining at the first account, got %+v", got)
		}
	})
}

func TestOnlyOutputShowsHealth(t *testing.T) {
	for name, hang := range map[string]struct {
		contentType, start, fields string
		patience                   time.Duration
	}{
		"no headers":      {"", "", "", 5 * time.Second},
		"whitespace":      {"application/json", "\n ", "", 5 * time.Second},
		"opening event":   {"text/event-stream", openingEvent, `,"stream":true`, 5 * time.Second},
		"patient clients": {"text/event-stream", ": ping\n\n" + openingEvent, `,"stream":true`, time.Minute},
	} {
		onAllRoutes(t, name, func(t *testing.T, c *providerCluster) {
			paced(3, 1, func(int) { c.chat("ann", "m", hang.fields) })
			c.first.set(func() { c.first.fault = openAndStall(hang.contentType, hang.start) })
			var served, moved atomic.Int64
			judgedFrom := 4 * int(min(hang.patience/time.Second, 20)+7)
			paced(4, judgedFrom/4+10, func(i int) {
				user := fmt.Sprint("user", i/2%4)
				if i%2 == 1 && c.chat(user, "other", "").isFrom(c.second) {
					moved.Add(1)
				} else if i%2 == 0 {
					got := c.send(user, "POST", "/v1/chat/completions", modelChat("m", hang.fields), hang.patience)
					if i >= judgedFrom && got.isFrom(c.second) {
						served.Add(1)
					}
				}
			})
			if served.Load() < 17 || moved.Load() > 0 {
				t.Errorf("%d of the hung model's last 20 calls were served, and %d of the healthy one's moved", served.Load(), moved.Load())
			}
			c.first.failWith(0, "", "")
			paced(2, 35, func(i int) { c.chat(fmt.Sprint("user", i%4), "m", hang.fields) })
			if got := c.chat("user0", "m", hang.fields); !got.isFrom(c.first) {
				t.Errorf("after the recovery, a call got %+v", got)
			}
		})
	}
}

// Each probe of a hung account costs a client its whole timeout.
func TestHungAccountGetsFewProbes(t *testing.T) {
	withProviders(t, "one call at a time", accountRoutes()["one queue"], func(t *testing.T, c *providerCluster) {
		c.first.fault = openAndStall("text/event-stream", openingEvent)
		for i := range 25 {
			c.send(fmt.Sprint("user", i%3), "POST", "/v1/chat/completions", modelChat("m", `,"stream":true`), 4*time.Second)
			time.Sleep(time.Second)
		}
		if hung, _ := c.first.counts(); hung != 3 {
			t.Errorf("%d calls hung, want one of each of two tenants, and a probe", hung)
		}
	})
}

// Some clients give up on a model that is slow, but still has output for others.
func TestSlowReasoningIsNoOutage(t *testing.T) {
	for name, patience := range map[string]func(i int) time.Duration{
		"patient": func(int) time.Duration { return time.Hour },
		"some give up": func(i int) time.Duration {
			return time.Duration(map[bool]int{true: 4, false: 3600}[i > 45 && i%2 == 0]) * time.Second
		},
	} {
		onAllRoutes(t, name, func(t *testing.T, c *providerCluster) {
			c.gateways = c.gateways[:1]
			c.first.fault = func(w http.ResponseWriter, _ *providerCall) bool {
				w.Header().Set("Content-Type", "text/event-stream")
				_, _ = io.WriteString(w, openingEvent)
				w.(http.Flusher).Flush()
				time.Sleep(40 * time.Second)
				return false
			}
			paced(1, 70, func(i int) {
				c.send(fmt.Sprint("user", i%3), "POST", "/v1/chat/completions", modelChat("m", `,"stream":true`), patience(i))
			})
			time.Sleep(time.Minute)
			if moved, _ := c.second.counts(); moved > 0 {
				t.Errorf("%d calls moved to the second account", moved)
			}
		})
	}
}

func TestBadRequestNeverWaitsOrGets503(t *testing.T) {
	for _, status := range []int{0, 401, 429, 500, 503} {
		onAllRoutes(t, fmt.Sprint("second account responds with ", status), func(t *testing.T, c *providerCluster) {
			c.second.failWith(status, "", "no")
			for i := range 24 {
				user := fmt.Sprint("user", i/2)
				var got result
				if i%2 == 0 {
					got = c.chat(user, "m", `,"invalid":true`)
				} else if status != http.StatusTooManyRequests { // a full account may have issued the state, and is worth a wait
					got = c.turn(user, withState("first")+`,"invalid":true`)
				} else {
					continue
				}
				if got.status != http.StatusBadRequest || got.body != "invalid\n" || got.took > briefly {
					t.Errorf("call %d got %+v", i, got)
				}
			}
			if got := c.chat("ann", "m", ""); !got.isFrom(c.first) || got.took > promptly {
				t.Errorf("a good request got %+v", got)
			}
			c.expectBudgetEqualsBills()
		})
	}
}

func TestBadRequestSkipsAccountThatIsDown(t *testing.T) {
	onAllRoutes(t, "hung", func(t *testing.T, c *providerCluster) {
		c.first.failWith(http.StatusUnauthorized, "", "")
		c.second.set(func() { c.second.fault = openAndStall("", "") })
		paced(3, 6, func(i int) {
			c.send(fmt.Sprint("user", i%2), "POST", "/v1/chat/completions", modelChat("m", ""), 4*time.Second)
		})
		c.first.failWith(0, "", "")
		time.Sleep(5 * time.Second)
		for range 3 {
			if got := c.turn("user0", withState("first")+`,"invalid":true`); got.status != http.StatusBadRequest || got.took > promptly {
				t.Errorf("got %+v", got)
			}
		}
	})
}

func TestBadRequestsCostFewExtraCalls(t *testing.T) {
	onAllRoutes(t, "idle", func(t *testing.T, c *providerCluster) {
		c.gateways = c.gateways[:1]
		paced(10, 10, func(i int) { c.chat("eve", []string{"m", "other"}[i%2], `,"invalid":true`) })
		if extra, _ := c.second.counts(); extra < 5 || extra > 10 {
			t.Errorf("100 bad requests cost %d extra calls, want 5 to 10", extra)
		}
		c.first.failWith(http.StatusBadRequest, "", "disabled")
		if got := c.chat("ann", "m", ""); !got.isFrom(c.second) {
			t.Errorf("another caller does not fail over: %+v", got)
		}
	})
	onAllRoutes(t, "recent output", func(t *testing.T, c *providerCluster) {
		c.gateways = c.gateways[:1]
		c.turn("ann", withState("first"))
		for _, wantExtra := range []int{0, 0, 2} {
			c.chat("ann", "m", `,"invalid":true`)
			c.turn("ann", withState("first")+`,"invalid":true`)
			if extra, _ := c.second.counts(); extra != wantExtra {
				t.Errorf("got %d extra calls, want %d", extra, wantExtra)
			}
			time.Sleep(9 * time.Second)
		}
	})
}

func TestStateFindsIssuerWhateverTheWording(t *testing.T) {
	route := accountRoutes()["one queue"]
	route.limits = "a: {limit: 1/s}, b: {limit: 100/s}"
	withProviders(t, "the issuer is full", route, func(t *testing.T, c *providerCluster) {
		paced(4, 2, func(i int) {
			if got := c.turn("ann", withState(fmt.Sprint("first", i))); !got.isFrom(c.first) {
				t.Errorf("got %+v", got)
			}
		})
		c.expectBudgetEqualsBills()
	})
	onAllRoutes(t, "a 400 from the issuer is final", func(t *testing.T, c *providerCluster) {
		c.gateways = c.gateways[:1]
		statuses := []int{c.turn("ann", withState("second")).status}
		time.Sleep(time.Minute)
		for _, fields := range []string{`,"invalid":true`, `,"invalid":true`, ""} {
			statuses = append(statuses, c.turn("ann", withState("second")+fields).status)
		}
		if wasted, _ := c.first.counts(); wasted != 1 || !slices.Equal(statuses, []int{200, 400, 400, 200}) {
			t.Errorf("got %v, with %d calls at the wrong account", statuses, wasted)
		}
	})
}

func TestUnpaidIssuerIsNamed(t *testing.T) {
	for status, text := range map[int]string{400: "Your credit balance is too low", 402: "unpaid", 429: "credit_balance_exhausted"} {
		for _, issuer := range []string{"first", "second"} {
			onAllRoutes(t, fmt.Sprint(status, issuer), func(t *testing.T, c *providerCluster) {
				map[string]*provider{"first": c.first, "second": c.second}[issuer].failWith(status, "", text)
				if got := c.turn("ann", withState(issuer)); got.status != status || !strings.Contains(got.body, text) {
					t.Errorf("got %+v", got)
				}
			})
		}
	}
}

func TestConversationsStayAmongEqualAccounts(t *testing.T) {
	for name, tt := range map[string]struct {
		route     accountRoute
		wantMoves bool
	}{
		"scheduled":   {route: accountRoute{limits: "a: {limit: 100/s}, b: {limit: 100/s}", route: "scheduler: s,", first: "limits: a", second: "limits: b"}},
		"unscheduled": {},
		"servers": {accountRoute{
			limits: "a: {unit: concurrency, limit: 50}, b: {limit: 100/s}", route: "scheduler: s,", first: "limits: a", second: "limits: b",
		}, true},
	} {
		withProviders(t, name, tt.route, func(t *testing.T, c *providerCluster) {
			c.first.takes, c.second.takes = 700*time.Millisecond, 450*time.Millisecond
			var moves atomic.Int64
			paced(12, 1, func(i int) {
				wasFirst := false
				for turn := range 8 {
					isFirst := c.send("ann", "POST", "/v1/chat/completions", modelChat("m", ""), time.Minute, "Session-Id", fmt.Sprint(i)).isFrom(c.first)
					if turn > 0 && isFirst != wasFirst {
						moves.Add(1)
					}
					wasFirst = isFirst
				}
			})
			if _, first := c.first.counts(); (moves.Load() > 0) != tt.wantMoves || first < 16 || first > 80 {
				t.Errorf("%d of 84 turns moved, and the first account served %d of 96", moves.Load(), first)
			}
		})
	}
}

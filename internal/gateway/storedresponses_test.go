package gateway_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

const previousNotFound = `{"error":{"code":"previous_response_not_found"}}`

func TestStoredConversationStaysAtFullAccount(t *testing.T) {
	route := accountRoutes()["one queue"]
	route.limits, route.second = "a: {limit: 1/s}, b: {limit: 100/s}", "limits: [b]"
	withProviders(t, "its limit", route, func(t *testing.T, c *providerCluster) {
		paced(4, 2, func(i int) {
			if got := c.turn("ann", []string{"", `,"store":true`}[i%2]); !got.isFrom(c.first) {
				t.Errorf("got %+v", got)
			}
		})
	})
	onAllRoutes(t, "its 429", func(t *testing.T, c *providerCluster) {
		c.first.set(func() {
			c.first.fault = func(w http.ResponseWriter, _ *providerCall) bool {
				w.Header().Set("Retry-After", "20")
				w.WriteHeader(http.StatusTooManyRequests)
				return true
			}
		})
		for range 6 {
			if got := c.turn("ann", ""); got.status != http.StatusTooManyRequests {
				t.Errorf("got %+v", got)
			}
		}
	})
}

func TestStoredConversationBeginsElsewhereAndIsFound(t *testing.T) {
	for _, status := range []int{400, 402, 500, 503} {
		onAllRoutes(t, fmt.Sprint(status), func(t *testing.T, c *providerCluster) {
			c.first.failWith(status, "", "no")
			paced(4, 3, func(i int) {
				if got := c.turn(fmt.Sprint("user", i%2), ""); !got.isFrom(c.second) || got.took > promptly {
					t.Errorf("a new conversation got %+v", got)
				}
			})
			for _, phase := range []string{"during the outage", "after it"} {
				for _, r := range []struct{ method, path, body string }{
					{"POST", "", `{"model":"m","previous_response_id":"second1"}`},
					{"POST", "", `{"model":"m","previous_response_id":"second2","store":false}`},
					{"POST", "/input_tokens", `{"model":"m","previous_response_id":"second1"}`},
					{"GET", "/second1", ""},
					{"GET", "/second1/input_items", ""},
					{"POST", "/second1/cancel", ""},
					{"DELETE", "/second1", ""},
				} {
					if got := c.send("user0", r.method, "/v1/responses"+r.path, r.body, time.Minute); got.status != http.StatusOK {
						t.Errorf("%s, %+v got %+v", phase, r, got)
					}
				}
				c.first.failWith(0, "", "")
				time.Sleep(40 * time.Second)
			}
			if got := c.send("user0", "GET", "/v1/responses/none", "", time.Minute); got.status != http.StatusNotFound {
				t.Errorf("an unknown response got %+v", got)
			}
			if got := c.turn("user0", ""); !got.isFrom(c.first) {
				t.Errorf("after the outage, a new conversation got %+v", got)
			}
			c.expectBudgetEqualsBills()
		})
	}
}

// The gateway repeats a request only if it knows that it runs no model.
func TestUninspectedRequestIsNotLookedUpElsewhere(t *testing.T) {
	for body, headers := range map[string][]string{" ": nil, "": {"Connection", "Upgrade", "Upgrade", "websocket"}} {
		route := accountRoutes()["unscheduled"]
		route.reserve = "strict, unmetered: allow"
		withProviders(t, fmt.Sprint(headers), route, func(t *testing.T, c *providerCluster) {
			got := c.send("ann", "GET", "/v1/responses/second1", body, time.Minute, headers...)
			if received, _ := c.second.counts(); got.status != http.StatusNotFound || received != 0 {
				t.Errorf("got %+v, and the second account %d requests", got, received)
			}
		})
	}
}

func TestStoredConversationAvoidsHungAccount(t *testing.T) {
	onAllRoutes(t, "hung", func(t *testing.T, c *providerCluster) {
		c.first.set(func() { c.first.fault = openAndStall("", "") })
		paced(2, 22, func(i int) { c.send(fmt.Sprint("user", i%2), "POST", "/v1/responses", `{"model":"m"}`, 4*time.Second) })
		if _, served := c.second.counts(); served < 20 {
			t.Errorf("%d of 44 conversations began at the second account", served)
		}
	})
}

// A 400 would end the conversation, which can continue when its account is back.
func TestStoredConversationOutlastsItsAccountsOutage(t *testing.T) {
	onAllRoutes(t, "503", func(t *testing.T, c *providerCluster) {
		c.second.foreignError = previousNotFound
		c.first.failWith(http.StatusServiceUnavailable, "", "no")
		if got := c.turn("ann", `,"previous_response_id":"first1"`); got.status != http.StatusServiceUnavailable {
			t.Errorf("got %+v", got)
		}
	})
}

func TestTurnWithFileOfAnotherAccountNamesCause(t *testing.T) {
	const file = `{"role":"user","content":[{"type":"input_file","file_id":"f"}]}`
	onAllRoutes(t, "file", func(t *testing.T, c *providerCluster) {
		c.gateways = c.gateways[:1]
		c.turn("ann", withState("second"))
		known := c.turn("ann", `,"store":false,"input":[{"encrypted_content":"second"},`+file+`]`)
		c.first.set(func() { c.first.foreignError = previousNotFound })
		for _, got := range []result{known, c.turn("ann", `,"previous_response_id":"second1","input":[`+file+`]`)} {
			if got.status != http.StatusBadRequest || !strings.Contains(got.body, "began in another account") {
				t.Errorf("got %+v", got)
			}
		}
		if got := c.turn("ann", `,"previous_response_id":"first1","invalid":true,"input":[`+file+`]`); got.body != "invalid\n" {
			t.Errorf("a bad request got %+v", got)
		}
		c.expectBudgetEqualsBills()
	})
}

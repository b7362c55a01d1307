package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// withNames adds the accounts' models to a route.
func withNames(route accountRoute, first, second string) accountRoute {
	route.first, route.second = "models: "+first+","+route.first, "models: "+second+","+route.second
	return route
}

// Each request has NAME wherever it names its model.
func TestEachAccountGetsItsOwnName(t *testing.T) {
	const form = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"m\"\r\n\r\nm\r\n" +
		"--b\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\nNAME\r\n--b--\r\n"
	for kind, route := range accountRoutes() {
		withProviders(t, kind, withNames(route, "{m: cheap}", "{m: dear}"), func(t *testing.T, c *providerCluster) {
			for _, r := range []struct{ target, contentType, body string }{
				{"/v1/chat/completions?x=m", "", `{ "metadata":{"model":"m"}, "model" : "NAME","max_tokens":10,"messages":["m"]}`},
				{"/openai/deployments/NAME/chat/completions?api-version=1", "", `{"model":"NAME","max_tokens":10}`},
				{"/v1beta/models/NAME:generateContent", "", `{"generationConfig":{"maxOutputTokens":10}}`},
				{"/v1beta/models/NAME:batchEmbedContents", "", `{"requests":[{"model":"models/NAME"},{"model":"models/NAME"}]}`},
				{"/v1/audio/transcriptions", "multipart/form-data; boundary=b", form},
			} {
				c.first.failWith(http.StatusPaymentRequired, "", "")
				as := func(name string) string { return strings.ReplaceAll(r.target+" "+r.body, "NAME", name) }
				target, body, _ := strings.Cut(as("m"), " ")
				got := c.send(r.target, "POST", target, body, time.Minute, "Content-Type", r.contentType)
				for name, p := range map[string]*provider{"cheap": c.first, "dear": c.second} {
					if call := p.last(); call.request.RequestURI+" "+call.body != as(name) || got.status != http.StatusOK {
						t.Errorf("got %d, and the %s account got\n%s %s, want\n%s", got.status, p.name, call.request.RequestURI, call.body, as(name))
					}
				}
				c.first.failWith(0, "", "")
				time.Sleep(time.Minute)
				paced(3, 1, func(int) { c.chat("ann", "m", "") }) // ends the evidence against it
			}
			for _, unserved := range []string{"dear", "unpriced"} {
				if got := c.chat("ann", unserved, ""); got.status != http.StatusNotFound {
					t.Errorf("the model %s got %+v", unserved, got)
				}
			}
			c.first.failWith(http.StatusBadRequest, "", "disabled")
			for range 3 {
				if got := c.send("ann", "GET", "/v1/models/m", "", time.Minute); got.status != http.StatusOK {
					t.Errorf("the model's description got %+v", got)
				}
			}
			if log := c.log.String(); !strings.Contains(log, `"model":"m","upstream_model":"dear"`) {
				t.Errorf("the access log lacks the names: %s", log)
			}
		})
	}
}

// A retry in the same account does not repeat the body that it has rejected.
func TestSameAccountKeepsAmendedRequest(t *testing.T) {
	route := accountRoutes()["unscheduled"]
	route.route, route.second = "retries: 2,", "models: [other]"
	withProviders(t, "dropped connection", route, func(t *testing.T, c *providerCluster) {
		rejected, hasDropped := 0, false
		c.first.fault = func(w http.ResponseWriter, call *providerCall) bool {
			if call.Options != nil {
				rejected++
				http.Error(w, "unknown field stream_options", http.StatusBadRequest)
			} else if !hasDropped {
				hasDropped = true
				panic(http.ErrAbortHandler)
			}
			return call.Options != nil
		}
		if got := c.chat("ann", "m", `,"stream":true`); !got.isFrom(c.first) || rejected != 1 {
			t.Errorf("got %+v, after %d rejections", got, rejected)
		}
	})
}

// The gateway tries a rejected body without its own additions, which the next account needs.
func TestNextAccountGetsUnamendedRequest(t *testing.T) {
	withProviders(t, "400", withNames(accountRoutes()["unscheduled"], "{m: cheap}", "{m: dear}"), func(t *testing.T, c *providerCluster) {
		c.first.failWith(http.StatusBadRequest, "", "disabled")
		got := c.send("ann", "POST", "/v1/chat/completions", `{"model":"m","stream":true}`, time.Minute)
		const want = `{"max_tokens":1024,"stream_options":{"include_usage":true},"model":"dear","stream":true}`
		if sent := c.second.last().body; !got.isFrom(c.second) || sent != want || c.first.last().body != `{"model":"cheap","stream":true}` {
			t.Errorf("got %+v, after %s and then %s", got, c.first.last().body, sent)
		}
		c.expectBudgetEqualsBills()
	})
}

func TestBudgetPaysTheServingAccountsPrice(t *testing.T) {
	for kind, route := range accountRoutes() {
		for _, route.reserve = range []string{"strict", "estimate", "slices"} {
			withProviders(t, kind+"/"+route.reserve, withNames(route, "{alias: cheap}", "{alias: dear}"), func(t *testing.T, c *providerCluster) {
				for _, status := range []int{0, 503} {
					c.first.failWith(status, "", "")
					paced(4, 1, func(i int) {
						if got := c.chat("ann", "alias", fmt.Sprintf(`,"stream":%t`, i%2 == 0)); got.status != http.StatusOK {
							t.Errorf("got %+v", got)
						}
					})
				}
				c.expectBudgetEqualsBills()
			})
		}
	}
}

// Azure responds with the name of the model behind a deployment.
func TestDeploymentIsPricedByOwnNameAndThenByResponse(t *testing.T) {
	for own, wantCost := range map[string]string{"dear": "0.001", "unlisted": "0.00004"} {
		withProviders(t, own, withNames(accountRoutes()["unscheduled"], "{m: "+own+"}", "[m]"), func(t *testing.T, c *providerCluster) {
			c.first.servesAs = "cheap"
			c.chat("ann", "m", "")
			time.Sleep(time.Second)
			if log := c.log.String(); !strings.Contains(log, `"cost_usd":"`+wantCost+`"`) {
				t.Errorf("want the cost %s: %s", wantCost, log)
			}
		})
	}
}

// The job's response names the model behind the deployment, and the requested name has no price.
func TestBackgroundWorkPaysTheServingAccountsPrice(t *testing.T) {
	withProviders(t, "job", withNames(accountRoutes()["unscheduled"], "{alias: cheap}", "{alias: dear}"), func(t *testing.T, c *providerCluster) {
		c.first.fault = func(w http.ResponseWriter, call *providerCall) bool {
			state := `"status":"queued","usage":null`
			if call.request.Method == http.MethodGet {
				state = `"status":"completed","usage":{"input_tokens":10,"output_tokens":10}`
			}
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"id":"first1","object":"response","background":true,"model":"m",%s}`, state)
			return true
		}
		c.send("ann", "POST", "/v1/responses", `{"model":"alias","background":true,"max_output_tokens":100}`, time.Minute)
		c.first.set(func() { c.first.bill = 5 * callCost("cheap") }) // the estimate
		c.expectBudgetEqualsBills()
		c.send("ann", "GET", "/v1/responses/first1", "", time.Minute)
		c.first.set(func() { c.first.bill = callCost("cheap") })
		c.expectBudgetEqualsBills()
	})
}

// A call to the dear model reserves $0.00075 and costs $0.001, so the budget pays for three.
func TestSpentBudgetLeavesFreeAccount(t *testing.T) {
	for kind, route := range accountRoutes() {
		route.budget = "0.003"
		for name, tt := range map[string]struct{ model, first, second string }{
			"mapping":           {"m", "{m: free}", "{m: dear}"},
			"unpriced own name": {"free", "[free]", "{free: unlisted}"},
			"earlier responses": {"free", "[free]", "[free]"},
		} {
			withProviders(t, kind+"/"+name, withNames(route, tt.first, tt.second), func(t *testing.T, c *providerCluster) {
				c.second.servesAs = "dear"
				if name == "earlier responses" {
					c.chat("ann", tt.model, "")
				}
				c.first.failWith(http.StatusServiceUnavailable, "", "")
				for range 9 {
					c.chat("ann", tt.model, "")
				}
				c.expectBudgetEqualsBills()
				c.first.failWith(0, "", "")
				time.Sleep(5 * time.Second)
				for i := range 6 {
					if got := c.chat("ann", tt.model, fmt.Sprintf(`,"stream":%t`, i%2 == 0)); !got.isFrom(c.first) {
						t.Errorf("a free call got %+v", got)
					}
				}
				if _, paid := c.second.counts(); paid != 3 {
					t.Errorf("the paid account served %d calls, want 3", paid)
				}
			})
		}
	}
}

func TestCallReservesForDearestAccount(t *testing.T) {
	route := withNames(accountRoutes()["unscheduled"], "{m: cheap}", "{m: dear}")
	route.budget = "0.0005"
	withProviders(t, "no account is free", route, func(t *testing.T, c *providerCluster) {
		if got := c.chat("ann", "m", ""); got.status == http.StatusOK || !strings.Contains(got.body, "estimated cost $0.00075") {
			t.Errorf("got %+v", got)
		}
	})
}

func TestModelListHasClientsNames(t *testing.T) {
	catalog := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, map[string]string{
			"/v1/models":        `{"data":[{"id":"own","owned_by":"x"},{"id":"kept-1"},{"id":"unserved"},{"id":"a"}]}`,
			"/v1/models/own":    `{"id":"own","owned_by":"x"}`,
			"/v1beta/models":    `{"models":[{"name":"models/own","version":"1"}]}`,
			"/v1/models/kept-1": `{"id": "kept-1"}`,
		}[r.URL.Path])
	})
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `routes: {r: {kind: openai, upstreams: [{url: "http://up", models: {a: own, b: deployment, "kept-*": "kept-*"}}]}}`,
			hosts{"up": catalog})
		for path, want := range map[string]string{
			"/v1/models":        `{"data":[{"id":"kept-1"},{"id":"a","owned_by":"x"},{"id":"b","object":"model"}]}`,
			"/v1beta/models":    `{"models":[{"name":"models/a","version":"1"},{"name":"models/b"}]}`,
			"/v1/models/a":      `{"id":"a","owned_by":"x"}`,
			"/v1/models/kept-1": `{"id": "kept-1"}`,
		} {
			if _, got := r.do("GET", path, ""); got != want {
				t.Errorf("%s is %s, want %s", path, got, want)
			}
		}
	})
}

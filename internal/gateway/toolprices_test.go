package gateway_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

func TestToolWithoutPriceIsRejected(t *testing.T) {
	const prices = `
plain: {input: 1, output: 1}
searcher: {input: 1, output: 1, searches: 0.01}
included: {input: 1, output: 1, searches: 0, images: 0}
painter: {input: 30, output: 30, images: 0}
`
	const (
		search, image     = `"tools":[{"type":"web_search"}]`, `"tools":[{"type":"image_generation"}]`
		noSearch, noImage = `web search tool of model \"plain\"`, `image generation tool of model \"plain\"`
		responses         = "/v1/responses"
	)
	call := func(model, fields string) string { return `{"model":"` + model + `","max_tokens":9,` + fields + "}" }
	synctest.Test(t, func(t *testing.T) {
		b := newBudgetCluster(t, prices, "100")
		for _, c := range []struct{ path, body, want string }{
			{responses, call("plain", search), noSearch},
			{responses, call("plain", search), `set \"searches\" in the model's entry`},
			{responses, call("plain", `"tools":[{"type":"web\u005fsearch_preview"},{"type":"function","name":"f"}]`), noSearch},
			{"/v1/messages", call("plain", `"tools":[{"type":"web_search_20250305","name":"web_search"}]`), noSearch},
			{"/v1/messages/batches", `{"requests":[{"params":` + call("plain", search) + `},{"params":` + call("plain", `"a":1`) + "}]}", noSearch},
			{"/v1/messages/batches", `{"requests":[{"params":` + call("plain", image) + `},{"params":` + call("plain", `"a":1`) + "}]}", noImage},
			{"/v1beta/models/plain:generateContent", `{"tools":[{"googleSearch":{}}]}`, noSearch},
			{"/v1beta/models/plain:generateContent", `{"tools":{"google_search_retrieval":{}}}`, noSearch},
			{responses, call("searcher", search+`,"fallbacks":["plain"]`), noSearch},
			{"/v1/chat/completions", call("plain", `"web_search_options":{}`), noSearch},
			{responses, call("plain", image), noImage},
			{responses, call("plain", `"tools":[{"type":"image_generation","model":"searcher"}]`), noImage},

			{responses, call("searcher", search), ""},
			{responses, call("included", search), ""},
			{"/v1/chat/completions", call("searcher", `"web_search_options":{"search_context_size":"low"}`), ""},
			{"/v1/chat/completions", call("plain", `"web_search_options":null`), ""},
			{responses, call("included", image), ""},
			{responses, call("plain", `"tools":[{"type":"image_generation","model":"painter"}]`), ""},
			{responses, call("searcher", `"tools":[{"type":"web_search"},{"type":"advisor","model":"plain"}],"models":["included"]`), ""},
			{responses, call("plain", `"tools":[{"type":"function","name":"web_search","parameters":{"type":"web_search"}}]`), ""},
			{"/v1/messages", call("plain", `"tools":[{"name":"WebSearch","input_schema":{"type":"object"}}]`), ""},
			{"/v1beta/models/plain:generateContent", `{"tools":[{"googleSearch":null}]}`, ""},
			{"/v1/messages/count_tokens", call("plain", search), ""},
			{"/v1/agents", call("plain", search), ""},
		} {
			res, got := b.next([]string{chatUsage(1, 1)}).do("POST", c.path, c.body, "X-User", "ann")
			if c.want == "" && res.StatusCode != http.StatusOK ||
				c.want != "" && (res.StatusCode != http.StatusBadRequest || !strings.Contains(got, c.want)) {
				t.Errorf("%s %s: status %d, %s; want the rejection %q", c.path, c.body, res.StatusCode, got, c.want)
			}
		}
		const part = "--B\r\nContent-Disposition: form-data; name="
		upload := part + "purpose\r\n\r\nbatch\r\n" + part + "file; filename=a\r\n\r\n" +
			`{"url":"/v1/responses","body":` + call("plain", search) + "}\r\n--B--\r\n"
		_, got := b.next([]string{"{}"}).do("POST", "/v1/files", upload, "X-User", "ann", "Content-Type", "multipart/form-data; boundary=B")
		if !strings.Contains(got, noSearch) {
			t.Errorf("a batch file got %s, want the rejection %q", got, noSearch)
		}
	})
}

// Only an enforced budget needs the price, and it needs that of every account that may serve the call.
func TestToolPricesOfAccounts(t *testing.T) {
	const prices = `
m: {input: 1, output: 1}
own: {input: 1, output: 1, searches: 0.01}
bare: {input: 1, output: 1}
gpt-image-1: {input: 40, output: 40, images: 0}
`
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, pricesSection(t, prices)+`
limits:
  budget: {unit: usd, limit: quota 100 per day}
  trial: {unit: usd, limit: quota 100 per day, shadow: true}
routes:
  priced: {path: /priced, kind: openai, limits: [budget], llm: {reserve: estimate}, upstreams: [{url: "http://up", models: {m: own}}]}
  shadow: {path: /shadow, kind: openai, limits: [trial], llm: {reserve: estimate}, upstreams: ["http://up"]}
  mixed:
    path: /mixed
    kind: openai
    limits: [budget]
    llm: {reserve: estimate}
    upstreams: [{url: "http://up", models: {m: own}}, {url: "http://other", models: {m: bare}}]
`, hosts{"up": http.HandlerFunc(echoBody), "other": http.HandlerFunc(echoBody)})
		for route, want := range map[string]int{"priced": http.StatusOK, "shadow": http.StatusOK, "mixed": http.StatusBadRequest} {
			res, got := r.do("POST", "/"+route+"/v1/responses", `{"model":"m","tools":[{"type":"web_search"},{"type":"image_generation"}]}`)
			if res.StatusCode != want || want != http.StatusOK && !strings.Contains(got, "each account's name") {
				t.Errorf("route %s: status %d, %s; want %d", route, res.StatusCode, got, want)
			}
		}
	})
}

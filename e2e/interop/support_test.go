package interop

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The tokens of the admin port.
const (
	adminToken  = "of-the-desk-0123456789"
	readerToken = "of-the-auditor-0123456789"
)

// startTaskGateways starts two gateways with the files of the named page in docs/tasks, in front of
// a demo upstream.
func startTaskGateways(t *testing.T, task string) []*harness.Node {
	t.Helper()
	page, err := os.ReadFile("../../docs/tasks/" + task)
	if err != nil {
		t.Fatal(err)
	}
	return startPageGateways(t, strings.ReplaceAll(string(page), "reserve: estimate", "reserve: strict")) // for predictable reservations
}

// startPageGateways is startTaskGateways for the text of a page.
func startPageGateways(t *testing.T, page string) []*harness.Node {
	t.Helper()
	upstream := httptest.NewServer(demo.New(demo.Config{}))
	t.Cleanup(upstream.Close)
	dir := t.TempDir()
	files := transcript.Files(strings.ReplaceAll(page, "http://127.0.0.1:9009", upstream.URL))
	files["admin.tokens"] = "desk " + adminToken + "\nauditor " + readerToken + " read-only\n"
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var nodes []*harness.Node
	for _, name := range []string{"fra-1", "fra-2"} {
		nodes = append(nodes, joinNamed(t, "shop", name, nodes, "--config", filepath.Join(dir, "noria.yaml"), "--http", "127.0.0.1:0",
			"--admin-token-file", filepath.Join(dir, "admin.tokens")))
	}
	return nodes
}

// wantCall requests that many output tokens through the second node, and requires the status.
func wantCall(t *testing.T, nodes []*harness.Node, key string, tokens, status int) {
	t.Helper()
	wantCallUpTo(t, nodes, key, 100_000, tokens, status)
}

// wantSmallCall is wantCall with a max_tokens that fits the quota in docs/tasks/support.md.
func wantSmallCall(t *testing.T, nodes []*harness.Node, key string, tokens, status int) {
	t.Helper()
	wantCallUpTo(t, nodes, key, max(tokens, 100), tokens, status)
}

func wantCallUpTo(t *testing.T, nodes []*harness.Node, key string, maxTokens, tokens, status int) {
	t.Helper()
	harness.AwaitLedger(t, nodes...)
	n := nodes[1]
	body := strings.NewReader(fmt.Sprintf(`{"model":"demo","max_tokens":%d,"messages":[{"role":"user","content":"Hi"}]}`, maxTokens))
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+n.Addr.HTTP+"/v1/chat/completions", body)
	if err != nil {
		t.Fatal(err)
	}
	r.Header = http.Header{"Authorization": {"Bearer " + key}, "X-Demo-Output-Tokens": {fmt.Sprint(tokens)}}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != status {
		t.Fatalf("the call got %d, want %d: %s %v", resp.StatusCode, status, text, err)
	}
}

func (b *browser) click(selector string) {
	b.t.Helper()
	b.do(map[string]any{"do": "click", "on": selector}, nil)
}

// fill types values into the open form. The arguments are pairs of a field's name and its value.
func (b *browser) fill(pairs ...string) {
	b.t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		b.do(map[string]any{"do": "type", "into": fmt.Sprintf("#form [name=%q]", pair[0]), "text": pair[1]}, nil)
	}
}

// send sends the open form with a double click, and waits until the form has the given words.
func (b *browser) send(words string) *pageState {
	b.t.Helper()
	b.do(map[string]any{"do": "click", "on": "#form form button.main", "count": 2}, nil)
	return b.until("the answer "+words, func(s *pageState) bool { return strings.Contains(s.Form, words) })
}

func (b *browser) closeForm() {
	b.t.Helper()
	b.do(map[string]any{"do": "press", "key": "Escape"}, nil)
	b.until("no secret in the closed form", func(s *pageState) bool { return s.Secret == "" })
}

// untilCard waits until the card with the given ID has all the texts.
func (b *browser) untilCard(id string, texts ...string) *pageState {
	b.t.Helper()
	return b.until(fmt.Sprintf("%q in the card %s", texts, id), func(s *pageState) bool {
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(s.Cards[id], text) })
	})
}

// createKey creates an API key in the view of keys, and returns it.
func (b *browser) createKey(id, org string) string {
	b.t.Helper()
	b.click(`#nav [href="#api-keys"]`)
	b.click("#keys header button")
	b.fill("id", id, "tier", "free", "org", org, "expires", "90d")
	key := b.send("cannot be shown again").Secret
	b.closeForm()
	return key
}

// find searches for a caller.
func (b *browser) find(name string) {
	b.t.Helper()
	b.do(map[string]any{"do": "type", "into": "#find input", "text": name + "\n"}, nil)
}

// review checks a view for overflow, contrast and HTML injection, and saves screenshots.
func (b *browser) review(name string) {
	b.t.Helper()
	for _, look := range []struct {
		width int
		dark  bool
	}{{390, true}, {1280, false}} {
		b.do(map[string]any{"do": "size", "width": look.width, "height": 900}, nil)
		b.do(map[string]any{"do": "theme", "dark": look.dark}, nil)
		var s pageState
		var low []string
		b.do(map[string]any{"do": "see"}, &s)
		b.do(map[string]any{"do": "contrast"}, &low)
		if s.Wide > 0 || s.Injected > 0 || s.Unlabelled > 0 || len(s.Foreign) > 0 || len(low) > 0 {
			b.t.Errorf("%s at %d px: %d px too wide, %d injected elements, %d fields without a label, requests to %q, too little contrast: %q",
				name, look.width, s.Wide, s.Injected, s.Unlabelled, s.Foreign, low)
		}
		if testing.Verbose() {
			b.screenshot(fmt.Sprintf("%s-%d", name, look.width))
		}
	}
}

// The case in docs/tasks/support.md works behind a path prefix: an admin finds a rejected caller
// and grants more tokens. Grants are idempotent, and markup is escaped.
func TestConsoleSupportCase(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const (
		name = `<img src=x onerror=alert(1)><i>ann</i>&amp;"#?`
		why  = `<script>alert("why")</script><i>launch</i>`
	)
	harness.AvoidMidnight()
	b, nodes := openBrowser(t), startTaskGateways(t, "support.md")
	admin, paths := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: nodes[0].Addr.Admin}), http.NewServeMux()
	paths.Handle("/noria/", http.StripPrefix("/noria", admin))
	paths.Handle("/console", admin) // as a program that embeds the console, and has no other route of the admin port
	paths.Handle("/console/", admin)
	proxy := httptest.NewServer(paths)
	t.Cleanup(func() { proxy.CloseClientConnections(); _ = proxy.Config.Close() })
	b.do(map[string]any{"do": "open", "url": proxy.URL + "/noria/console", "width": 1280}, nil)
	b.until("how to log in", func(s *pageState) bool { return s.View == "Usage" && strings.Contains(s.Desk, "Unlock with a token") })
	b.do(map[string]any{"do": "unlock", "token": adminToken}, nil)
	b.untilCard("limits", "1,000 per day", "No callers near the limit")

	key := b.createKey(name, strings.Repeat("long", 20))
	if s := b.untilCard("keys", name, "Active"); strings.Count(s.Cards["keys"], "Active") != 1 || s.Secret != "" {
		t.Errorf("after a double click the keys are %q, and the page keeps the secret %q", s.Cards["keys"], s.Secret)
	}
	wantSmallCall(t, nodes, key, 950, http.StatusOK)
	b.find(name)
	b.untilCard("limits", "955 of 1,000 tokens used") // the call is settled after its response
	wantSmallCall(t, nodes, key, 10, http.StatusTooManyRequests)

	b.click(`#nav [href="#callers"]`)
	b.untilCard("limits", name)
	b.review("limits")
	b.find(name)
	b.untilCard("refusals", "tokens", name)
	page := b.untilCard("limits", "of 1,000 tokens used", "from tier free", "Resets").URL

	b.click(`[data-limit=tokens] [data-kind=grant]`)
	b.fill("amount", "5000", "until", "2020-01-01", "why", why)
	b.send("past")
	b.review("refused-grant")
	b.fill("until", "7d")
	b.do(map[string]any{"do": "loseAnswer"}, nil)
	b.click("#form form button.main")
	b.until("that no answer came", func(s *pageState) bool { return strings.Contains(s.Form, "did not respond") })
	b.send("already exists")
	b.closeForm()
	b.untilCard("limits", "of 6,000 tokens used", why)
	if s := b.untilCard("history", why, "desk"); strings.Count(s.Cards["history"], why) != 1 {
		t.Errorf("the history has the grant more than once: %s", s.Cards["history"])
	}
	wantSmallCall(t, nodes, key, 10, http.StatusOK)
	b.review("caller")

	b.blockAndRemove(nodes, key)
	b.export(why)
	b.click(`#nav [href="#fleet"]`)
	b.do(map[string]any{"do": "look", "key": name}, nil)
	b.until("the change among the events, and the way to the caller's page", func(s *pageState) bool {
		return s.hasEvent("amended", "launch") && strings.Contains(s.Inspector, "See all limits for "+name) && s.Injected == 0
	})

	b.find(name)
	b.click(`#keys [data-kind=rotate]`)
	b.fill("grace", "0")
	next := b.send("cannot be shown again").Secret
	b.review("rotated")
	b.closeForm()
	wantSmallCall(t, nodes, key, 10, http.StatusUnauthorized)
	wantSmallCall(t, nodes, next, 10, http.StatusOK)
	b.untilCard("keys", "Revoked")
	b.click(`#keys [data-kind=revoke]`)
	s := b.send("Done")
	wantSmallCall(t, nodes, next, 10, http.StatusUnauthorized)
	if wrong := slices.DeleteFunc(s.Wrong, func(line string) bool { return strings.Contains(line, "status of 400") }); len(wrong) > 0 {
		t.Errorf("the browser logged %q", wrong)
	}

	b.do(map[string]any{"do": "tab"}, nil)
	b.do(map[string]any{"do": "open", "url": page, "width": 1280}, nil)
	if s := b.until("the shared page without a token", func(s *pageState) bool {
		return len(s.Events) > 0 && s.Desk != ""
	}); s.hasEvent("amended", "ann") || s.hasEvent("amended", "launch") {
		t.Errorf("without a token the events are %v", s.Events)
	}
	b.do(map[string]any{"do": "unlock", "token": readerToken}, nil)
	if s := b.untilCard("limits", "with a grant of +5,000"); len(s.Buttons) > 0 || !strings.Contains(s.Rights, "the token is read-only") {
		t.Errorf("with a token for reading the page has the buttons %q, and the note %q", s.Buttons, s.Rights)
	}
	b.until("the reasons of earlier changes among the events", func(s *pageState) bool { return s.hasEvent("amended", "launch") })

	b.do(map[string]any{"do": "open", "url": proxy.URL + "/console#callers"}, nil)
	b.until("only the fleet on a server without the other routes",
		func(s *pageState) bool { return len(s.Arcs) == 2 && s.ShowsFleet && !s.HasViews })
}

// blockAndRemove blocks the caller whose page is open, and removes that override. key is the caller's API key.
func (b *browser) blockAndRemove(nodes []*harness.Node, key string) {
	b.t.Helper()
	b.click(`[data-limit=requests] [data-kind=set]`)
	b.click(`#form [value=block]`)
	b.send("Done")
	b.closeForm()
	b.untilCard("limits", "Blocked")
	wantSmallCall(b.t, nodes, key, 10, http.StatusForbidden)
	b.click(`#nav [href="#overrides"]`)
	b.untilCard("overrides", "deny", "+5,000")
	b.review("overrides")
	b.do(map[string]any{"do": "type", "into": ".filter [name=limit]", "text": "requests\n"}, nil)
	b.until("the overrides of one limit", func(s *pageState) bool {
		return strings.Contains(s.Desk, "deny") && !strings.Contains(s.Desk, "+5,000")
	})
	b.click(`#overrides [data-kind=remove]`)
	b.send("Done")
	b.closeForm()
	wantSmallCall(b.t, nodes, key, 10, http.StatusOK)
}

// export downloads the overrides, and checks that they are one grant with the given reason.
func (b *browser) export(why string) {
	b.t.Helper()
	dir := b.t.TempDir()
	b.click(`#nav [href="#overrides"]`)
	b.untilCard("overrides", why)
	b.do(map[string]any{"do": "download", "on": "#overrides header button", "dir": dir}, nil)
	var text []byte
	b.until("an export", func(*pageState) bool {
		text, _ = os.ReadFile(filepath.Join(dir, "overrides.json")) // an error means that it is not there yet
		return json.Valid(text)
	})
	var got struct {
		Changes []struct{ Action, Amount, Why string }
	}
	if err := json.Unmarshal(text, &got); err != nil || len(got.Changes) != 1 || got.Changes[0].Amount != "5000" ||
		got.Changes[0].Why != why {
		b.t.Errorf("the export is %s: %v", text, err)
	}
}

// The console shows the budgets of docs/tasks/budgets.md in dollars, exactly also near the largest
// budget, and grants dollars.
func TestConsoleBudgets(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	harness.AvoidMidnight()
	b, nodes := openBrowser(t), startTaskGateways(t, "budgets.md")
	b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console", "width": 1280}, nil)
	b.until("how to log in", func(s *pageState) bool { return strings.Contains(s.Desk, "Unlock with a token") })
	b.do(map[string]any{"do": "unlock", "token": adminToken}, nil)
	b.untilCard("budget-team", "$25.00 per month")
	b.untilCard("budget-credit", "$0.10 in total", "by team")
	key := b.createKey("ann", "search")
	wantCall(t, nodes, key, 160_000, http.StatusOK)
	wantCall(t, nodes, key, 1, http.StatusTooManyRequests)

	b.find("ann")
	b.untilCard("limits", "$16.00 of $25.00 spent", "$8.99", "$16.00 of $5,000.00 spent", "$4,983.99")
	b.untilCard("refusals", "$10.000", "$3.9999")
	b.click(`[data-limit="team"] [data-kind="grant"]`)
	b.fill("amount", "99999000.000000001")
	b.send("quota 99999025.000000001 per month")
	b.closeForm()
	b.untilCard("limits", "$99,999,008.99", "of $99,999,025.00 spent", "+$99,999,000.000000001")
	b.review("budgets")

	b.click(`#nav [href="#fleet"]`)
	b.do(map[string]any{"do": "type", "into": "#inspector [name=key]", "text": "4$user3:ann\n"}, nil)
	b.until("the bucket in dollars", func(s *pageState) bool { return strings.Contains(s.Inspector, "$3.99 of $20.00 left") })
	b.click("#inspector .try button")
	b.until("a test check of one dollar", func(s *pageState) bool { return strings.Contains(s.Tried, "$2.9999 left") })
}

package interop

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const accountsPolicy = `
identities: {keys: {file: keys.yaml}, anonymous: deny}
prices: {file: prices.yaml}
limits:
  budget: {unit: usd, key: identity.id, limit: quota 10}
  first: {key: model, limit: 6000/m}
  second: {key: model, limit: 6000/m}
schedulers: {s: {tenant: identity.id}}
routes:
  r:
    kind: openai
    scheduler: s
    limits: [budget]
    llm: {reserve: estimate, calls: all} # clients retrieve stored responses
    upstreams:
      - {name: first, url: %q, key: {file: key}, limits: [first], models: {shared: first-model}}
      - {name: second, url: %q, key: {file: key}, limits: [second], models: {shared: second-model}, priority: 2}
`

// A billingAccount serves the model NAME-model, and continues only its own stored responses.
type billingAccount struct {
	name       string
	price      int64 // in dollars per million tokens
	isDisabled atomic.Bool
	tokens     atomic.Int64
}

func (a *billingAccount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	t := &exchange{w: &renamingWriter{w, a.name}, in: 40, out: 30}
	var stored struct {
		Previous string `json:"previous_response_id"`
	}
	body, _ := io.ReadAll(r.Body) // a truncated body names no model
	_, _ = json.Unmarshal(body, &t.llmRequest), json.Unmarshal(body, &stored)
	serve := map[string]func(*exchange) int64{"/v1/responses": serveResponses, "/v1/chat/completions": serveChat}[r.URL.Path]
	if model, method, ok := strings.Cut(filepath.Base(r.URL.Path), ":"); ok {
		serve, t.Model, t.Stream = serveGemini, model, new(method == "streamGenerateContent")
	}
	fail := func(status int, message string) { t.writeJSON(status, object{"error": object{"message": message}}) }
	switch own := "resp_" + a.name; {
	case a.isDisabled.Load():
		fail(http.StatusBadRequest, "This organization has been disabled.")
	case r.URL.Path == "/v1/responses/"+own:
		t.writeJSON(http.StatusOK, object{"id": own})
	case serve == nil, t.Model != a.name+"-model":
		fail(http.StatusNotFound, "No such resource.")
	case stored.Previous != "" && stored.Previous != own:
		fail(http.StatusBadRequest, "The requested item was created under a different resource.")
	default:
		a.tokens.Add(serve(t))
	}
}

// A renamingWriter gives stored responses the ID of their account.
type renamingWriter struct {
	http.ResponseWriter
	account string
}

func (w *renamingWriter) Write(p []byte) (int, error) {
	_, err := w.ResponseWriter.Write(bytes.ReplaceAll(p, []byte("resp_1"), []byte("resp_"+w.account)))
	return len(p), err
}

func (w *renamingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// The first account is disabled in one run, and the second in the other.
func TestConversationsAcrossAccounts(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	python, pkgDir := findPython(t)
	first, second := &billingAccount{name: "first", price: 2}, &billingAccount{name: "second", price: 30}
	var upstreams []any
	dir, prices := t.TempDir(), ""
	for _, a := range []*billingAccount{first, second} {
		server := httptest.NewServer(a)
		t.Cleanup(server.Close)
		upstreams = append(upstreams, server.URL)
		prices += fmt.Sprintf("%s-model: {input: %d, cached: %[2]d, output: %[2]d}\n", a.name, a.price)
	}
	for name, text := range map[string]string{
		"noria.yaml": fmt.Sprintf(accountsPolicy, upstreams...), "prices.yaml": prices, "key": "provider-key",
		"keys.yaml": fmt.Sprintf("keys: [{sha256: %s, id: ann}]", identity.HashKey("ann")),
	} {
		write(t, filepath.Join(dir, name), text)
	}
	args := []string{"accounts.py", pkgDir, "ann"}
	for _, n := range harness.Start(t, 3, harness.Options{Args: []string{"--config", filepath.Join(dir, "noria.yaml")}}).Alive() {
		args = append(args, "http://"+n.Addr.HTTP)
	}
	for _, disabled := range []*billingAccount{first, second} {
		first.isDisabled.Store(disabled == first)
		second.isDisabled.Store(disabled == second)
		var turns []string
		decodeJSON(t, run(t, python, args...), &turns)
		if want := slices.Repeat([]string{strings.Join(pieces(), "")}, 18); !slices.Equal(turns, want) {
			t.Errorf("with the %s account disabled, the turns are %q", disabled.name, turns)
		}
	}
	bill := (first.tokens.Load()*first.price + second.tokens.Load()*second.price) * money.One / 1_000_000
	if got, want := remainingBudget(t, args[3]), money.Format(10*money.One-bill); got != want || first.tokens.Load() != second.tokens.Load() {
		t.Errorf("$%s remains, want $%s, after %d and %d tokens", got, want, first.tokens.Load(), second.tokens.Load())
	}
}

// remainingBudget reads ann's budget from the rejection of a call that it can never admit.
func remainingBudget(t *testing.T, url string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/v1/chat/completions",
		strings.NewReader(`{"model":"shared","max_tokens":100000000}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer ann")
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	return res.Header.Get("X-Ratelimit-Remaining-Usd")
}

package admit_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/admit"
)

// identified returns a request for / under the policy in text.
func identified(t *testing.T, text string) *admit.Request {
	t.Helper()
	rules, err := admit.New(admit.Config{Policy: parse(t, text)})
	if err != nil {
		t.Fatal(err)
	}
	v, q, r := rules.Current(), new(admit.Request), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
	on := v.Policy.Routing(r.Host, r.Method, r.URL, r.Header, false)
	if err := q.Identify(v, on.Route, v.AttributesOf(on, r), r); err != nil {
		t.Fatal(err)
	}
	return q
}

// Each model is checked, each bucket appears once, and Resolve can be repeated.
func TestSeveralModels(t *testing.T) {
	q := identified(t, `
limits: {all: {limit: 9/m}, each: {key: model, limit: 9/m}, large: {when: 'model.startsWith("large")', limit: deny}}
routes: {r: {kind: openai, upstreams: http://up, limits: [all, each, large]}}`)
	for _, c := range [][2]string{
		{"small large-1 large-2", "all:111 each:1 each:10 large:110 each:100 "},
		{"large", "all:1 each:1 large:1 "},
		{"a a", "all:11 each:11 "},
		{"", "all:1 each:1 "},
	} {
		q.Models = strings.Fields(c[0])
		err, got := q.Resolve(t.Context()), ""
		for _, l := range q.Verdict.Limits {
			got += fmt.Sprintf("%s:%b ", q.LimitNamed(l.Name).Name, l.Models)
		}
		if got != c[1] || err != nil || !strings.HasPrefix(c[0], q.Attributes.Model) && c[0] != "" {
			t.Errorf("%q: %q with the model %q, %v, want %q", c[0], got, q.Attributes.Model, err, c[1])
		}
	}
}

func TestTooManyModels(t *testing.T) {
	var limits, names string
	for i := range 100 {
		limits, names = limits+fmt.Sprintf("  l%d: {key: model, limit: 9/m}\n", i), names+fmt.Sprintf("l%d,", i)
	}
	q := identified(t, "limits:\n"+limits+"routes: {r: {kind: openai, upstreams: http://up, limits: ["+names+"]}}")
	for models, isRejected := range map[string]bool{
		"abcdefghij": false, "abcdefghijk": true, strings.Repeat("a", 16): false, strings.Repeat("a", 17): true,
	} {
		q.Models = strings.Split(models, "")
		if err := q.Resolve(t.Context()); (err != nil) != isRejected || (q.Verdict.Unknown != nil) != isRejected {
			t.Errorf("the models %s: %v, %v", models, err, q.Verdict.Unknown)
		}
	}
}

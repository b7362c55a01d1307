package prices

import (
	"flag"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/money"
)

var update = flag.Bool("update", false, "rewrite the results in testdata")

// list loads fictional prices in LiteLLM's format.
func list(t *testing.T) map[string]entry {
	t.Helper()
	all, err := readList("testdata/list.json")
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// Each form of price is converted or listed as skipped, and the result is a valid file.
func TestConvert(t *testing.T) {
	for golden, c := range map[string]importOptions{
		"testdata/all.txt":    {},
		"testdata/chosen.txt": {providers: []string{"cloud", "acme"}, models: []string{"Chat-*", "acme/own"}, autoTier: "priority"},
	} {
		var out, report strings.Builder
		if err := c.convert(list(t), &out, &report); err != nil {
			t.Fatal(err)
		}
		if _, err := money.ParsePrices(golden, []byte(out.String())); err != nil {
			t.Error(err)
		}
		got := out.String() + "\n" + report.String()
		if *update {
			if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(golden)
		if diff := cmp.Diff(string(want), got); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got, -update rewrites it):\n%s", golden, err, diff)
		}
	}
}

// Nothing is printed that could replace a good file.
func TestEmptySelectionFails(t *testing.T) {
	for want, c := range map[string]importOptions{
		"did you mean acme?":         {providers: []string{"acne"}},
		`no model "chat"`:            {models: []string{"chat-1", "chat"}},
		"no model could be imported": {models: []string{"unknown"}},
		`the service tier "fastest"`: {autoTier: "fastest"},
	} {
		var out strings.Builder
		if err := c.convert(list(t), &out, io.Discard); err == nil || !strings.Contains(err.Error(), want) || out.Len() > 0 {
			t.Errorf("%+v gives %v and %d bytes, want %q", c, err, out.Len(), want)
		}
	}
}

func TestMultipliersAndSearchBilling(t *testing.T) {
	for fields, want := range map[string]string{
		`"anthropic", "provider_specific_entry": {"us": 1.1, "fast": 6.0, "max_speed": 3}`: ", multipliers: {fast: 6, us: 1.1}",
		`"vertex_ai-language-models"`:                      ", search_billing: per_prompt",
		`"acme", "web_search_billing_unit": "per_prompt"`:  ", search_billing: per_prompt",
		`"gemini", "web_search_billing_unit": "per_query"`: "",
		`"vertex_ai-anthropic_models"`:                     "",
	} {
		all, err := parseList(`{"m": {"input_cost_per_token": 1e-6, "output_cost_per_token": 1e-6,
			"search_context_cost_per_query": {"low": 1}, "litellm_provider": ` + fields + "}}")
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		if err := new(importOptions).convert(all, &out, io.Discard); err != nil ||
			!strings.HasSuffix(out.String(), "searches: 1"+want+"}\n") {
			t.Errorf("%s gives %q and %v, expected %q", fields, &out, err, want)
		}
	}
}

func TestBadLists(t *testing.T) {
	for text, want := range map[string]string{
		"": "line 1 is not valid JSON", "{\n\"a\": 1,\n}": "line 3 is not valid JSON",
		"{} {}": "unexpected data after", "[1]": "no entry has", `{"a": {}}`: "no entry has",
	} {
		if _, err := parseList(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %v, want %q", text, err, want)
		}
	}
}

// Any output is a valid price file.
func FuzzConvert(f *testing.F) {
	text, err := os.ReadFile("testdata/list.json")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(string(text))
	f.Add(`{"a": {"litellm_provider": "p", "input_cost_per_token": 1e-6, "output_cost_per_token": 1, "tiered_pricing": [{"range": [5], "output_cost_per_token": 0}]}}`)
	f.Fuzz(func(t *testing.T, text string) {
		var out strings.Builder
		if all, err := parseList(text); err != nil || new(importOptions).convert(all, &out, io.Discard) != nil {
			return
		}
		if _, err := money.ParsePrices("result", []byte(out.String())); err != nil {
			t.Errorf("%v in\n%s", err, &out)
		}
	})
}

func TestDroppedEntriesAreReported(t *testing.T) {
	const prices = `"input_cost_per_token": 1e-6, "output_cost_per_token": 2e-6`
	all, err := parseList(`{
		"spaced": {"litellm_provider": " acme ", "max_output_tokens": "4096", ` + prices + `},
		"no-provider": {` + prices + `},
		"bad-alias": {"alias_of": "nothing"},
		"no-object": 5
	}`)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []importOptions{{}, {providers: []string{"acme"}}} {
		var out, report strings.Builder
		if err := c.convert(all, &out, &report); err != nil || !strings.Contains(out.String(), "spaced") {
			t.Fatalf("%+v: error %v and prices %q, want the model spaced", c, err, out.String())
		}
		for _, want := range []string{
			"model no-provider", "model bad-alias", "model no-object", "field max_output_tokens", "1 model, skipped 3",
		} {
			if !strings.Contains(report.String(), want) {
				t.Errorf("%+v: the report lacks %q:\n%s", c, want, report.String())
			}
		}
	}
}

// Budgets reject the web search tool without a price, and Codex offers it in every call.
func TestChatModelsGetUsualSearchPrice(t *testing.T) {
	var entries []string
	for name, fields := range map[string]string{
		"a-rare":    `"gemini", "mode": "chat", "search_context_cost_per_query": {"low": 5}`,
		"b-usual":   `"gemini", "mode": "chat", "search_context_cost_per_query": {"low": 3}`,
		"c-usual":   `"gemini", "mode": "chat", "search_context_cost_per_query": {"low": 3}`,
		"d-free":    `"gemini", "mode": "chat", "search_context_cost_per_query": {"low": 0}`,
		"e-rare":    `"gemini", "mode": "chat", "search_context_cost_per_query": {"low": 7}`,
		"m-chat":    `"gemini", "mode": "chat"`,
		"m-codex":   `"gemini", "mode": "responses"`,
		"m-embed":   `"gemini", "mode": "embedding"`,
		"m-foreign": `"other", "mode": "chat"`,
	} {
		entries = append(entries, `"`+name+`": {"input_cost_per_token": 1e-6, "output_cost_per_token": 1e-6, "litellm_provider": `+fields+"}")
	}
	all, err := parseList("{" + strings.Join(entries, ",") + "}")
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := (&importOptions{models: []string{"d-free", "m-*"}}).convert(all, &out, &out); err != nil {
		t.Fatal(err)
	}
	want := "assumed the provider's usual search price for 2 models, such as m-chat\n" + heading + `d-free: {input: 1, output: 1, searches: 0}
m-chat: {input: 1, output: 1, searches: 3, search_billing: per_prompt}
m-codex: {input: 1, output: 1, searches: 3, search_billing: per_prompt}
m-embed: {input: 1, output: 1}
m-foreign: {input: 1, output: 1}
imported 5 models, skipped 0
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

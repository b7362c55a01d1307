package money

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A step is a set of prices for prompts above a given length, such as above_200k. Warnings returns a
// file's warnings, and NewGap warns about a price that a call needed but the file lacks.

// tiered has a model with all fields.
const tiered = `m:
  input: 3
  cached: 0.30
  cache_write: 3.75
  output: 15
  searches: 0.01
  max_output: 64_000
  above_500_000: {input: 9, cached: 0.90, cache_write: 11.25, output: 30}
  above_200k: {input: 6, cached: 0.60, cache_write: 7.50, output: 22.50}
  service_tiers:
    priority: {input: 5, cached: 0.50, cache_write: 6.25, output: 25}
    flex:
      input: 1.50
      cached: 0.15
      cache_write: 1.875
      output: 7.50
      searches: 0.005
      above_200k: {input: 3, cached: 0.30, cache_write: 3.75, output: 11.25}
`

func mustParse(t testing.TB, text string) *Prices {
	t.Helper()
	p, err := ParsePrices("prices.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// priceIn returns the price of the model m.
func priceIn(t testing.TB, text string) *Price {
	t.Helper()
	p, _ := mustParse(t, text).Of("m")
	return p
}

// A call has the prices of its step and its tier for all of its usage, and is rounded once, up.
func TestCosts(t *testing.T) {
	testtier.SkipUnderRace(t)
	const odd, pieces = "m: {input: 0.000001, output: 0.0004}", "m: {input: 0, output: 0, seconds: 0.000283333333, images: 0.04}"
	for _, c := range []struct {
		file, tier string
		used       Counts
		want       string
	}{
		{tiered, "", Counts{Input: 200_000, Output: 1000}, "0.615"},
		{tiered, "default", Counts{Input: 1, Cached: 100_000, CacheWrite: 100_000, Output: 1000}, "0.832506"},
		{tiered, "", Counts{Input: 1e6, Searches: 2}, "9.02"},
		{
			tiered, "", Counts{
				CacheWriteLong: 1000, InputAudio: 1000, Reasoning: 1000, OutputAudio: 1000,
			}, "0.03675",
		},
		{tiered, "priority", Counts{Input: 1000, Searches: 1}, "0.015"},
		{tiered, "fast", Counts{Input: 1000}, "0.005"},
		{tiered, "on_demand_flex", Counts{Input: 1000}, "0.0015"},
		{tiered, "unheard", Counts{Input: 1000}, "0.003"},
		{tiered, "priority", Counts{Input: 300_000, Output: 1000}, "1.825"}, // the higher of the tier's and the step's
		{tiered, "flex", Counts{Input: 300_000, Searches: 1}, "0.905"},
		{tiered, "flex", Counts{Input: 1e6}, "9.00"},
		{odd, "", Counts{Input: 1}, "0.000000001"},
		{odd, "", Counts{Input: 200, Output: 2}, "0.000000001"},
		{odd, "", Counts{Input: 201, Output: 2}, "0.000000002"},
		{pieces, "", Counts{Seconds: 60, Images: 2}, "0.097"},
	} {
		w := priceIn(t, c.file).Weights(c.used.InputTokens(), c.tier)
		if got := Format(w.Cost(&c.used)); got != c.want {
			t.Errorf("%v in the tier %q costs %s, want %s", c.used, c.tier, got, c.want)
		}
	}
}

// MaxWeights (the highest possible prices) covers exactly the prompt lengths and tiers that a call can reach.
func TestDearest(t *testing.T) {
	auto := strings.Replace(tiered, "priority: {", "priority: {auto: true, ", 1)
	for _, c := range []struct {
		file, tier    string
		prompt        int64
		write, output float64 // for a million tokens
	}{
		{tiered, "", 100_000, 3.75, 15},
		{tiered, "auto", 100_001, 7.5, 22.5},
		{tiered, "", math.MaxInt64, 11.25, 30},
		{tiered, "flex", 0, 3.75, 15},
		{tiered, "priority", 0, 6.25, 25},
		{tiered, "unheard", 0, 6.25, 25},
		{auto, "", 0, 6.25, 25},
		{auto, "default", 0, 3.75, 15},
		{"m: {input: 1, output: 2, reasoning: 3}", "", 0, 1, 2},
	} {
		if w := priceIn(t, c.file).MaxWeights(c.prompt, c.tier); w[CacheWrite] != int64(c.write*1e6) ||
			w[Output] != int64(c.output*1e6) {
			t.Errorf("%d tokens in the tier %q reserve at %v, want %v and %v", c.prompt, c.tier, w, c.write, c.output)
		}
	}
}

func TestLongestNameMatchWins(t *testing.T) {
	names := []string{"gpt-4o", "gpt-4o-2024-05-13", "gpt-4o-2025*", "gpt-4o*", "gpt-*", "Qwen/Qwen3", "default"}
	file := ""
	for _, name := range names {
		file += name + ": {input: 1, output: 1, max_output: " + strings.Repeat("1", 1+strings.Count(file, "\n")) + "}\n"
	}
	prices := mustParse(t, file)
	for model, want := range map[string]string{
		"gpt-4o": "gpt-4o", "GPT-4o": "gpt-4o", "gpt-4o-2024-08-06": "gpt-4o", "gpt-4o-20240806": "gpt-4o", "gpt-4o@20240806": "gpt-4o",
		"gpt-4o-2024-05-13": "gpt-4o-2024-05-13", "gpt-4o-2025-01-01": "gpt-4o-2025*", "gpt-4o-mini": "gpt-4o*",
		"gpt-4o-20dddddd":                  "gpt-4o*",
		"gpt-" + strings.Repeat("x", 5000): "gpt-*", "qwen/qwen3": "Qwen/Qwen3", "qwen/qwen3-max": "default",
		"default": "default", "": "default",
	} {
		price, isNamed := prices.Of(model)
		if got := names[int(math.Log10(float64(price.MaxOutput)))]; got != want || isNamed == (want == "default") {
			t.Errorf("%.30q has the price of %s, named: %v; want %s", model, got, isNamed, want)
		}
	}
	if price, _ := mustParse(t, tiered).Of("other"); price != nil {
		t.Errorf("a model without a price has %v", price)
	}
	if n := testing.AllocsPerRun(10, func() { prices.Of("GPT-4o-mini-2024-07-18") }); n > 0 {
		t.Errorf("Of allocates %v times", n)
	}
}

func TestMissingPriceIsReportedOnce(t *testing.T) {
	plain := Counts{Input: 10}
	for _, c := range []struct {
		file              string
		used              Counts
		requested, served string
		want              string
	}{
		{tiered, Counts{Input: 10, Searches: 1}, "", "default", ""},
		{tiered, plain, "priority", "priority", ""},
		{tiered, plain, "", "flex", ""},
		{"m: {input: 0, output: 0, images: 0}", Counts{Input: 10, Images: 1}, "", "", ""},
		{tiered, Counts{Images: 1}, "", "", "images have no price"},
		{tiered, plain, "", "scale", "tier has no prices"},
		{tiered, plain, "", "priority", "auto: true"},
		{"m: {input: 0, output: 0, seconds: 0.0001}", plain, "", "", "no seconds or images"},
	} {
		p := priceIn(t, c.file)
		first, second := p.NewGap(&c.used, c.requested, c.served), p.NewGap(&c.used, c.requested, c.served)
		if !strings.Contains(first, c.want) || c.want == "" && first != "" || second != "" {
			t.Errorf("%v in the tier %q gives %q and then %q, want %q once", c.used, c.served, first, second, c.want)
		}
	}
}

// invalidFiles maps price files to their errors.
func invalidFiles() map[string]string {
	const m = "m: {input: 1, output: 2, "
	return map[string]string{
		"# nothing":                       "prices.yaml: the file is empty",
		"- m":                             "the file is a list",
		"m: [":                            "prices.yaml:1:",
		"m: 2.50":                         `prices.yaml:1:1: m is "2.50", expected prices such as`,
		"m: {input: 1}":                   "1:1: m has no output",
		"m: {input: 1, output: }":         "m.output is empty",
		"m: {input: $1, output: 2}":       `1:12: m.input is "$1": expected dollars without a currency`,
		"m: {input: 2,50, output: 2}":     "a comma ends a value",
		"m: {input: 2.5e-06, output: 2}":  "a decimal number without an exponent, such as 1000 or 0.001; the price is per million tokens: if this is a per-token price, use 2.5",
		"m: {input: 0.0000025}":           "at most 6 decimal places; the price is per million tokens: if this is a per-token price, use 2.5",
		"m: {input: -1}":                  "without a sign",
		"m: {input: 1000000.01}":          "at most 1000000 dollars",
		m + "cashed: 1}":                  "1:26: unknown field m.cashed, did you mean cached?",
		m + "max_output: 16k}":            "expected a whole number",
		m + "}\nM: {input: 1, output: 2}": "2:1: M is already defined on line 1",
		"'*': {}":                         "use default",
		"a*b: {input: 1, output: 2}":      "* is only allowed at the end",
		"gpt\u20134: {}":                  "smart quotes",
		m + "service_tiers: 5}":           "expected a mapping such as",
		m + "above_1m: {}}":               "m.above_1m: expected a prompt token count",

		m + "cached: 1, above_9: {input: 2, output: 3}}":       "m.above_9 has no cached price, but the model does",
		m + "above_1k: {input: 2, output: 3}, above_1000: {}}": "is a duplicate",
		m + "service_tiers: {default: {input: 2, output: 3}}}": "is the standard tier",
		m + "service_tiers: {Flex: {input: 2, output: 3}}}":    "in lowercase",
	}
}

func TestInvalidFiles(t *testing.T) {
	for text, want := range invalidFiles() {
		if p, err := ParsePrices("prices.yaml", []byte(text)); p != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngives %v, want %q", text, err, want)
		}
	}
}

func TestPerTokenPricesGetWarning(t *testing.T) {
	for text, want := range map[string]string{
		"m: {input: 0.000003, output: 0.000015}": "prices.yaml:1:12: m.input is 0.000003, so budgets would be charged almost nothing; " +
			"the price is per million tokens: if this is a per-token price, use 3; 2 prices are this low",
		"m: {input: 150, output: 0.0006}":                                        "use 600",
		"m: {input: 15, output: 75, cached: 0.000002}":                           "use 2",
		"m: {input: 1, output: 2, above_9: {input: 0.000002, output: 4}}":        "use 2",
		"m: {input: 0.005, output: 0, cached: 0.0005, seconds: 0.0001}":          "",
		"m: {input: 0, output: 0, images: 0.000000000001, searches: 0.00000001}": "",
	} {
		if got := strings.Join(mustParse(t, text).Warnings(), "\n"); !strings.HasSuffix(got, want) || (got == "") != (want == "") {
			t.Errorf("%s\ngives %q, want %q", text, got, want)
		}
	}
}

func TestFileEncodings(t *testing.T) {
	const text = "m:\n  input: 2.50\n  output: 10\n"
	var wide []byte
	for _, c := range utf16.Encode([]rune("\ufeff" + text)) {
		wide = append(wide, byte(c), byte(c>>8))
	}
	want := priceIn(t, text).Weights(0, "")
	for _, form := range []string{
		"\ufeff" + text, strings.ReplaceAll(text, "\n", "\r\n"), string(wide), `{"m": {"input": "2.500000000", "output": 10}}`,
	} {
		if got := priceIn(t, form).Weights(0, ""); got != want {
			t.Errorf("%q has %v, want %v", form, got, want)
		}
	}
}

// With any file that is accepted, a reservation covers every kind of token, in the tier that the
// request named and in the standard one.
func FuzzParsePrices(f *testing.F) {
	for text := range invalidFiles() {
		f.Add(text, "", uint32(0))
	}
	for _, prompt := range []uint32{0, 100_001, 260_000} {
		f.Add(tiered, "priority", prompt)
		f.Add(tiered, "flex", prompt)
	}
	f.Fuzz(func(t *testing.T, text, tier string, estimate uint32) {
		prices, err := ParsePrices("prices.yaml", []byte(text))
		if err != nil {
			return
		}
		p, n := prices.Highest(), int64(estimate)
		most := p.MaxWeights(n, tier)
		for _, w := range []Weights{p.Weights(n/2, tier), p.Weights(n, tier), p.Weights(2*n, tier), p.Weights(2*n, "")} {
			for k := range Kinds {
				if w[k] < 0 || w[k] > most[k] {
					t.Errorf("%s costs %d, and is reserved at %d", k, w[k], most[k])
				}
			}
		}
	})
}

func BenchmarkPriceOfCall(b *testing.B) {
	prices, used := mustParse(b, tiered), Counts{Input: 1000, Output: 100}
	for b.Loop() {
		p, _ := prices.Of("m-2024-08-06")
		most, actual := p.MaxWeights(1000, ""), p.Weights(1000, "default")
		_, _ = most.Cost(&used), actual.Cost(&used)
	}
}

// A file may exceed the YAML parser's chunk size, and errors keep their line numbers.
func TestLargeFile(t *testing.T) {
	var file strings.Builder
	for i := range 300 {
		fmt.Fprintf(&file, "m-%d:\n  input: 1\n  output: 2 # %s\n", i, strings.Repeat("x", 3600))
	}
	prices, err := ParsePrices("p", []byte(file.String()))
	if _, isNamed := prices.Of("m-299"); !isNamed {
		t.Errorf("the last model has no price: %v", err)
	}
	if _, err := ParsePrices("p", []byte(file.String()+"m-0: {input: 1, output: 1}\n")); err == nil ||
		!strings.HasPrefix(err.Error(), "p:901:1: duplicate") {
		t.Errorf("a duplicate gives %v", err)
	}
}

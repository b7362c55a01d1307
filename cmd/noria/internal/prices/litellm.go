package prices

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/money"
)

var (
	// fieldSuffix captures a price field's threshold, in thousands of tokens, and its service tier.
	fieldSuffix = regexp.MustCompile(`^(?:_above_([1-9][0-9]{0,4})k_tokens)?(?:_([a-z]+))?$`)

	// modeName matches the names of multipliers: fast mode, and regions such as us.
	modeName = regexp.MustCompile(`^(?:fast|[a-z]{2})$`)

	// costField matches the fields that affect cost.
	costField = regexp.MustCompile(`cost|pricing|multiplier|provider_specific_entry`)
)

// A conversion reads one of LiteLLM's entries.
type conversion struct {
	entry   entry
	sources map[money.Kind]string // the fields with base token prices
	read    map[string]bool       // fields consumed
	err     error                 // the first bad price
}

func convertEntry(e entry) (*model, error) {
	if e.provider() == "" {
		return nil, errors.New("it has no valid litellm_provider, and is no alias of a model that has one")
	}
	c := &conversion{entry: e, read: map[string]bool{}}
	m := &model{tiers: map[string]priceSteps{"": {0: {}}}}
	c.readRanges(m)
	c.sources = sourcesOf(e)
	c.readTokens(m)
	base := m.tiers[""][0]
	isPriced := base[money.Input]+base[money.Output] > 0
	c.readUnitPrices(base, isPriced)
	m.multipliers, m.searchesPerPrompt = c.readMultipliers(), base[money.Searches] > 0 && e.billsSearchPerPrompt()
	if err := completeBasePrices(base, e.text("mode"), isPriced); c.err != nil || err != nil {
		return nil, cmp.Or(c.err, err)
	}
	const maxOutput = "max_output_tokens"
	if n, is := e[maxOutput].(json.Number); is {
		most, _ := n.Float64()
		m.maxOutput = int64(min(max(most, 0), 1e8))
	} else if e[maxOutput] != nil {
		m.unread = append(m.unread, maxOutput)
	}
	for _, name := range slices.Sorted(maps.Keys(e)) {
		if costField.MatchString(name) && !c.read[name] && !isZero(e[name]) {
			m.unread = append(m.unread, name)
		}
	}
	m.fill()
	return m, nil
}

func isZero(v any) bool {
	n, _ := v.(json.Number)
	f, err := n.Float64()
	return err == nil && f == 0
}

// completeBasePrices zeroes input or output prices that the mode lacks, and otherwise requires
// them. LiteLLM writes 0 for unknown prices, so only moderation can be free.
func completeBasePrices(base prices, mode string, hasTokenPrices bool) error {
	_, hasInput := base[money.Input]
	_, hasOutput := base[money.Output]
	writesText := mode == "chat" || mode == "completion" || mode == "responses"
	switch {
	case hasTokenPrices && hasInput && hasOutput && writesText && min(base[money.Input], base[money.Output]) == 0:
		return errors.New("its input or output price is 0, which may mean unknown")
	case hasTokenPrices && hasInput && (hasOutput || mode == "embedding" || mode == "rerank"):
	case hasTokenPrices:
		return errors.New("it has an input or an output price, but not both")
	case base[money.Seconds]+base[money.Images] > 0, mode == "moderation" && hasInput:
	case hasInput:
		return errors.New("its tokens cost 0, which may mean unknown")
	default:
		return errors.New("it has no price for tokens, seconds or images")
	}
	for _, k := range []money.Kind{money.Input, money.Output} {
		if _, has := base[k]; !has {
			base[k] = 0
		}
	}
	return nil
}

func (e entry) makesImages() bool { return strings.HasPrefix(e.text("mode"), "image_") }

// sourcesOf returns the field with each token kind's base price. The gateway cannot distinguish
// image tokens, so image models use their price for all tokens.
func sourcesOf(e entry) map[money.Kind]string {
	candidates := map[money.Kind][]string{
		money.Input:          {"input_cost_per_token"},
		money.Cached:         {"cache_read_input_token_cost", "input_cost_per_token_cache_hit"},
		money.CacheWrite:     {"cache_creation_input_token_cost"},
		money.CacheWriteLong: {"cache_creation_input_token_cost_above_1hr", "cache_creation_input_token_cost_above_12hr"},
		money.InputAudio:     {"input_cost_per_audio_token"},
		money.Output:         {"output_cost_per_token"},
		money.Reasoning:      {"output_cost_per_reasoning_token"},
		money.OutputAudio:    {"output_cost_per_audio_token"},
	}
	if e.makesImages() {
		candidates[money.Input] = slices.Insert(candidates[money.Input], 0, "input_cost_per_image_token")
		candidates[money.Output] = slices.Insert(candidates[money.Output], 0, "output_cost_per_image_token")
	}
	sources := map[money.Kind]string{}
	for k, names := range candidates {
		sources[k] = names[max(0, slices.IndexFunc(names, func(name string) bool { return e[name] != nil }))]
	}
	return sources
}

func (c *conversion) readTokens(m *model) {
	for _, name := range slices.Sorted(maps.Keys(c.entry)) {
		for k, source := range c.sources {
			end, has := strings.CutPrefix(name, source)
			if !has || c.entry[name] == nil {
				continue
			}
			if parts := fieldSuffix.FindStringSubmatch(end); parts != nil {
				thousands, _ := strconv.ParseInt(parts[1], 10, 64) // 0 for the base price
				c.setToken(m.pricesAt(strings.Replace(parts[2], "batches", "batch", 1), thousands*1000), k, name, c.entry[name])
			}
		}
	}
}

// setToken keeps a price of 0 only for input, output and cache reads. For other kinds, it means no surcharge.
func (c *conversion) setToken(to prices, k money.Kind, name string, v any) {
	if n := c.price(name, v); n > 0 || k == money.Input || k == money.Output || k == money.Cached {
		to[k] = n
	}
}

// readRanges reads prices by prompt size.
func (c *conversion) readRanges(m *model) {
	const field = "tiered_pricing"
	ranges, _ := c.entry[field].([]any)
	for _, v := range ranges {
		e, _ := v.(map[string]any)
		bounds, _ := e["range"].([]any)
		if len(bounds) == 0 {
			continue
		}
		n, _ := bounds[0].(json.Number)
		from, err := n.Float64()
		if err != nil {
			c.err = cmp.Or(c.err, errors.New("a range in "+field+" does not start with a number"))
		}
		for k, source := range sourcesOf(e) {
			if e[source] != nil {
				c.setToken(m.pricesAt("", int64(min(max(from, 0), 1e9))), k, field, e[source])
			}
		}
	}
}

// readUnitPrices reads the prices of searches, images and seconds. The last two restate any token
// prices and must not be charged twice.
func (c *conversion) readUnitPrices(base prices, hasTokenPrices bool) {
	raise := func(k money.Kind, names ...string) {
		for _, name := range names {
			if v := c.entry[name]; v != nil {
				base[k] = max(base[k], c.price(name, v))
			}
		}
	}
	const searches = "search_context_cost_per_query"
	bySize, _ := c.entry[searches].(map[string]any)
	for _, v := range bySize {
		base[money.Searches] = max(base[money.Searches], c.price(searches, v))
	}
	switch mode := c.entry.text("mode"); {
	case c.entry.makesImages() && c.entry["output_cost_per_image_token"] != nil && hasTokenPrices:
		base[money.Images] = 0
	case c.entry.makesImages():
		raise(money.Images, "output_cost_per_image", "input_cost_per_image")
	case !hasTokenPrices && (mode == "audio_transcription" || mode == "video_generation"):
		raise(money.Seconds, "input_cost_per_second", "output_cost_per_second", "output_cost_per_video_per_second")
	}
}

// billsSearchPerPrompt reports whether a call's searches count as one, the default for Google.
func (e entry) billsSearchPerPrompt() bool {
	unit := e.text("web_search_billing_unit")
	return unit == "per_prompt" || unit == "" && slices.Contains([]string{"gemini", "vertex_ai", "vertex_ai-language-models"}, e.provider())
}

// readMultipliers picks multipliers out of unrelated provider settings.
func (c *conversion) readMultipliers() (fields []string) {
	const field = "provider_specific_entry"
	all, _ := c.entry[field].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		n, _ := all[name].(json.Number)
		if factor, err := n.Float64(); err == nil && factor >= 1 && modeName.MatchString(name) {
			fields = append(fields, fmt.Sprint(name, ": ", math.Round(factor*1e4)/1e4))
		}
	}
	c.read[field] = len(fields) > 0 && len(fields) == len(all)
	return fields
}

// price converts dollars to units of 10^-12. It rounds, because the list has numbers such as
// 2.9999999999999997e-06, but never down to 0.
func (c *conversion) price(name string, v any) int64 {
	c.read[name] = true
	n, _ := v.(json.Number)
	dollars, err := n.Float64()
	if err != nil || dollars < 0 || dollars > 1e6 {
		c.err = cmp.Or(c.err, fmt.Errorf("%q is not a valid price", name))
		return 0
	}
	if dollars == 0 {
		return 0
	}
	return max(int64(math.Round(dollars*1e12)), 1)
}

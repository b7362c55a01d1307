package prices

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/money"
)

// prices are in 10^-12 dollars per token, second, image or search.
type prices map[money.Kind]int64

// priceSteps maps a prompt size to the prices above it. Step 0 has the base prices.
type priceSteps map[int64]prices

// A model is one entry of the result.
type model struct {
	tiers             map[string]priceSteps // by service tier; "" for the standard one
	maxOutput         int64                 // 0 if it is unknown
	multipliers       []string              // fields such as "fast: 2"
	searchesPerPrompt bool
	unread            []string // ignored cost fields
}

// pricesAt creates the step if necessary.
func (m *model) pricesAt(tier string, above int64) prices {
	if m.tiers[tier] == nil {
		m.tiers[tier] = priceSteps{0: {}}
	}
	if m.tiers[tier][above] == nil {
		m.tiers[tier][above] = prices{}
	}
	return m.tiers[tier][above]
}

// fill completes each step's token prices: from the previous step in the standard tier, and
// otherwise from the matching standard step.
func (m *model) fill() {
	standard := m.tiers[""]
	bounds := slices.Sorted(maps.Keys(standard))
	for i := 1; i < len(bounds); i++ {
		standard[bounds[i]].fillFrom(standard[bounds[i-1]])
	}
	for _, tier := range m.tiers {
		for above, p := range tier {
			i, isThere := slices.BinarySearch(bounds, above)
			if !isThere {
				i--
			}
			p.fillFrom(standard[bounds[i]])
		}
	}
}

// fillFrom derives missing token prices from other. Prices equal to input or output stay equal;
// others scale up with them, but never down. Long cache writes keep their ratio to short ones.
func (p prices) fillFrom(other prices) {
	for k := range money.Seconds {
		_, isStated := p[k]
		price, has := other[k]
		if isStated || !has {
			continue
		}
		general := k / money.Output * money.Output // Input or Output, which come before their other kinds
		if k == money.CacheWriteLong && other[money.CacheWrite] > 0 {
			general = money.CacheWrite
		}
		switch was, is := other[general], p[general]; {
		case k != general && price == was:
			p[k] = is
		case was > 0 && (is > was || general == money.CacheWrite):
			p[k] = int64(min(math.Round(float64(price)*float64(is)/float64(was)), 1e18))
		default:
			p[k] = price
		}
	}
}

// plainName matches the names that YAML reads as text without quotes.
var plainName = regexp.MustCompile(`^[A-Za-z][\w./@]*-[\w./@-]*$`)

// checkedText returns m's entry, unless package money would reject it, warn about it or read it as a pattern.
func (m *model) checkedText(name, autoTier string) (string, error) {
	if strings.Contains(name, "*") || strings.EqualFold(name, "default") {
		return "", errors.New("its name would match other models")
	}
	if !plainName.MatchString(name) {
		name = strconv.Quote(name)
	}
	text := m.text(name, autoTier)
	read, err := money.ParsePrices("its entry", []byte(text))
	if err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n")
		return "", errors.New(cli.Printable(first))
	}
	if len(read.Warnings()) > 0 {
		return "", errors.New("its token prices are implausibly low, so the list may use another unit")
	}
	return text, nil
}

// text returns m's entry: one line if it has no steps and no tiers.
func (m *model) text(name, autoTier string) string {
	own := m.tiers[""][0].fields()
	if m.maxOutput > 0 {
		own = append(own, fmt.Sprint("max_output: ", m.maxOutput))
	}
	if m.searchesPerPrompt {
		own = append(own, "search_billing: per_prompt")
	}
	if len(m.multipliers) > 0 {
		own = append(own, "multipliers: "+braces(m.multipliers))
	}
	if len(m.tiers) == 1 && len(m.tiers[""]) == 1 {
		return name + ": " + braces(own) + "\n"
	}
	lines := slices.Concat([]string{name + ":"}, own, m.tiers[""].steps())
	for _, tier := range slices.Sorted(maps.Keys(m.tiers)) {
		if tier == "" {
			continue
		}
		fields := append(m.tiers[tier][0].fields(), m.tiers[tier].steps()...)
		if tier == autoTier {
			fields = slices.Insert(fields, 0, "auto: true")
		}
		if !slices.Contains(lines, "service_tiers:") {
			lines = append(lines, "service_tiers:")
		}
		lines = append(lines, "  "+tier+": "+braces(fields))
	}
	return strings.Join(lines, "\n  ") + "\n"
}

// steps formats the long-prompt prices.
func (l priceSteps) steps() (fields []string) {
	for _, above := range slices.Sorted(maps.Keys(l))[1:] {
		tokens := strconv.FormatInt(above, 10)
		if thousands, isRound := strings.CutSuffix(tokens, "000"); isRound {
			tokens = thousands + "k"
		}
		fields = append(fields, "above_"+tokens+": "+braces(l[above].fields()))
	}
	return fields
}

func (p prices) fields() (fields []string) {
	for _, k := range slices.Sorted(maps.Keys(p)) {
		places := 6 // for a million tokens
		if k >= money.Seconds {
			places = 12
		}
		digits := fmt.Sprintf("%0*d", places+1, p[k])
		point := len(digits) - places
		fields = append(fields, k.String()+": "+strings.TrimSuffix(digits[:point]+"."+strings.TrimRight(digits[point:], "0"), "."))
	}
	return fields
}

func braces(fields []string) string { return "{" + strings.Join(fields, ", ") + "}" }

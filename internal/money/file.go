package money

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/textfile"
)

// Limits on a price file.
const (
	MaxFile = strict.MaxText // bytes

	maxDollars = 1_000_000   // of a price
	maxTokens  = 100_000_000 // of max_output, and of the prompt at which a step begins
	maxSteps   = 16          // of one tier
	maxTiers   = 16          // of one model
	maxErrors  = 20          // reported per file
)

// ParsePrices parses a nonempty price file. The error lists the first problems, one per line,
// prefixed with path, line and column.
func ParsePrices(path string, text []byte) (*Prices, error) {
	root, err := strict.Parse(text)
	if err != nil {
		return nil, joinWithPositions(path, []error{err})
	}
	var r reader
	prices := r.readModels(root)
	if len(r.errs) > 0 {
		return nil, joinWithPositions(path, r.errs)
	}
	if len(r.lowPrices) > 0 {
		warning := joinWithPositions(path, r.lowPrices[:1]).Error()
		if len(r.lowPrices) > 1 {
			warning += fmt.Sprintf("; %d prices are this low", len(r.lowPrices))
		}
		prices.warnings = []string{warning}
	}
	return prices, nil
}

func joinWithPositions(path string, errs []error) error {
	var all []error
	for _, err := range errs {
		if joined, is := err.(interface{ Unwrap() []error }); is {
			all = append(all, joinWithPositions(path, joined.Unwrap()))
		} else if at, is := errors.AsType[*strict.Error](err); is && at.Line > 0 {
			all = append(all, fmt.Errorf("%s:%d:%d: %w", path, at.Line, at.Column, err))
		} else {
			all = append(all, fmt.Errorf("%s: %w", path, err))
		}
	}
	return errors.Join(all...)
}

// A reader converts YAML nodes to prices, continuing after errors.
type reader struct {
	errs      []error
	lowPrices []error // warnings about apparent per-token prices
}

func (r *reader) fail(err error) {
	if len(r.errs) < maxErrors {
		r.errs = append(r.errs, err)
	}
}

func (r *reader) readModels(root *strict.Node) *Prices {
	if len(root.Fields) == 0 {
		r.fail(root.Errorf("the file is %s, expected models with prices, such as gpt-x: {input: 2.50, output: 10}", describe(root)))
	}
	all := &Prices{byName: map[string]*Price{}, byPrefix: map[string]*Price{}}
	lines := map[string]int{}
	for _, f := range root.Fields {
		name, shown := string(appendLower(nil, f.Name)), strict.Clip(f.Name)
		if err := checkName(name); err != nil {
			r.fail(f.Errorf("invalid model name %q: %w", shown, err))
		} else if line, has := lines[name]; has {
			r.fail(f.Errorf("%s is already defined on line %d (names are case-insensitive); remove one", shown, line))
		} else if price := r.readModel(f, shown); price != nil {
			all.add(name, price)
		}
		lines[name] = f.Line
	}
	return all
}

func checkName(s string) error {
	isHidden := func(c rune) bool { return !unicode.IsPrint(c) }
	switch {
	case s == "" || len(s) > maxName || strings.ContainsFunc(s, isHidden) || strings.TrimSpace(s) != s:
		return fmt.Errorf("expected 1 to %d bytes without invisible characters", maxName)
	case strings.ContainsAny(s, "\u201c\u201d\u2018\u2019\u2010\u2011\u2013\u2014\u2212"):
		return errors.New("remove the smart quotes and typographic dashes")
	case s == "*":
		return errors.New("use default to match all other models")
	case strings.Contains(strings.TrimSuffix(s, "*"), "*"):
		return errors.New("* is only allowed at the end")
	}
	return nil
}

// describe describes a node that should have been a nonempty mapping.
func describe(n *strict.Node) string {
	if n.Kind == strict.Mapping {
		return "empty"
	}
	if typo := textfile.ColonSlip(n.Text); typo != "" {
		return n.Is() + " (" + typo + ")"
	}
	return n.Is()
}

// readModel returns nil for an invalid entry. In all methods, path names the field in errors.
func (r *reader) readModel(f strict.Field, path string) *Price {
	p := &Price{}
	own, others := r.readPrices(f, path, nil, "max_output", stepExample, "service_tiers", "multipliers", "search_billing")
	if own == nil {
		return nil
	}
	for k, price := range own {
		p.isExplicit[k] = price != unset
	}
	p.standard = r.readSteps(own, own, f, path)
	if most, has := others["max_output"]; has {
		p.MaxOutput = readValue(r, most, path, strict.Whole[int64](1, maxTokens))
	}
	if unit, has := others["search_billing"]; has {
		p.SearchesPerPrompt = readValue(r, unit, path, parsePerPrompt)
	}
	p.multipliers = r.readMultipliers(others["multipliers"], path)
	for _, tier := range r.entriesIn(others["service_tiers"], path, "{priority: {input: 5, output: 20}}") {
		p.tiers = append(p.tiers, r.readTier(tier, path+".service_tiers."+strict.Clip(tier.Name), own))
	}
	return p
}

func parsePerPrompt(s string) (bool, error) {
	if s != "per_prompt" && s != "per_query" {
		return false, errors.New("expected per_query or per_prompt")
	}
	return s == "per_prompt", nil
}

// readTier reads an entry of service_tiers. The argument model has the model's own prices.
func (r *reader) readTier(f strict.Field, path string, model *explicitPrices) serviceTier {
	tier := serviceTier{name: f.Name}
	switch {
	case isStandard(f.Name) || isProviderChoice(f.Name):
		r.fail(f.Errorf("%s is the standard tier: set its prices on the model, outside service_tiers", path))
	case !strict.IsName(f.Name) || f.Name != strings.ToLower(f.Name):
		r.fail(f.Errorf("%s: expected the provider's tier name in lowercase, such as priority", path))
	}
	own, others := r.readPrices(f, path, model, "auto", stepExample)
	if own == nil {
		return tier
	}
	if auto, has := others["auto"]; has {
		tier.isAuto = readValue(r, auto, path, strict.YesNo)
	}
	tier.steps = r.readSteps(own, model, f, path)
	return tier
}

// A step (prices above a prompt length) is named stepPrefix plus a token count. stepExample stands
// for all steps in lists of known fields.
const (
	stepPrefix  = "above_"
	stepExample = stepPrefix + "200k"
)

// readSteps returns a step with the prices first, plus the entry's own steps.
func (r *reader) readSteps(first, model *explicitPrices, entry strict.Field, path string) steps {
	all := steps{{weights: first.complete(model)}}
	for _, f := range entry.Value.Fields {
		number, isStep := strings.CutPrefix(f.Name, stepPrefix)
		if !isStep {
			continue
		}
		at := path + "." + strict.Clip(f.Name)
		if thousands, has := strings.CutSuffix(number, "k"); has {
			number = thousands + "000"
		}
		tokens, err := strict.Whole[int64](1, maxTokens)(number)
		switch {
		case err != nil:
			r.fail(f.Errorf("%s: expected a prompt token count in the name, such as %s or above_32768", at, stepExample))
		case slices.ContainsFunc(all, func(s step) bool { return s.above == tokens }):
			r.fail(f.Errorf("%s is a duplicate; remove one", at))
		case len(all) > maxSteps:
			r.fail(f.Errorf("%s: expected at most %d fields of this kind", at, maxSteps))
		default:
			if own, _ := r.readPrices(f, at, model); own != nil {
				all = append(all, step{tokens, own.complete((*explicitPrices)(&all[0].weights))})
			}
		}
	}
	slices.SortFunc(all, func(a, b step) int { return cmp.Compare(a.above, b.above) })
	return all
}

// entriesIn returns the entries of service_tiers or multipliers. It returns none for the zero Field.
func (r *reader) entriesIn(f strict.Field, path, example string) []strict.Field {
	switch {
	case f.Value == nil:
	case f.Value.Kind != strict.Mapping:
		r.fail(f.Errorf("%s.%s is %s, expected a mapping such as %s", path, f.Name, describe(f.Value), example))
	case len(f.Value.Fields) > maxTiers:
		r.fail(f.Errorf("%s.%s has %d entries, expected at most %d", path, f.Name, len(f.Value.Fields), maxTiers))
	default:
		return f.Value.Fields
	}
	return nil
}

func readValue[T any](r *reader, f strict.Field, path string, parse func(string) (T, error)) (v T) {
	if f.Value.Kind != strict.Scalar {
		r.fail(f.Errorf("%s.%s is %s, expected a single value", path, f.Name, f.Value.Is()))
		return v
	}
	v, err := parse(f.Value.Text)
	if err != nil {
		r.fail(f.Value.Errorf("%s.%s is %q: %w", path, f.Name, strict.Clip(f.Value.Text), err))
	}
	return v
}

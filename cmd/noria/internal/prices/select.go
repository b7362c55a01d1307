package prices

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/money"
)

type importOptions struct {
	providers, models []string // empty for all
	autoTier          string
}

type selectedModel struct {
	name, listed string // in the result, and in LiteLLM's list
	rank         int    // index of its provider in the flag
	entry        entry
}

// isFrom matches a provider and LiteLLM's subdivisions of it, such as vertex_ai-anthropic_models
// and bedrock_converse.
func isFrom(provider, named string) bool {
	return provider == named || strings.HasPrefix(provider, named+"-") || provider == named+"_converse" || provider == named+"_chat"
}

// matches supports a trailing * in pattern.
func matches(name, pattern string) bool {
	prefix, isOpen := strings.CutSuffix(strings.ToLower(pattern), "*")
	return strings.EqualFold(name, pattern) || isOpen && strings.HasPrefix(strings.ToLower(name), prefix)
}

// selectModels sorts by name, with the preferred duplicate first.
func (c *importOptions) selectModels(all map[string]entry) ([]selectedModel, error) {
	var found []selectedModel
	providers := map[string]bool{}
	for listed, e := range all {
		m, provider := selectedModel{name: listed, listed: listed, entry: e}, e.provider()
		if provider != "" {
			providers[provider] = true
		}
		if provider != "" && len(c.providers) > 0 { // entries without a provider stay, to be reported as skipped
			m.rank = slices.IndexFunc(c.providers, func(named string) bool { return isFrom(provider, named) })
			if prefix, rest, has := strings.Cut(listed, "/"); has && isFrom(provider, prefix) {
				m.name = rest
			}
		}
		if m.rank >= 0 && (len(c.models) == 0 || slices.ContainsFunc(c.models, m.matches)) {
			found = append(found, m)
		}
	}
	known := slices.Sorted(maps.Keys(providers))
	for _, named := range c.providers {
		if !slices.ContainsFunc(known, func(provider string) bool { return isFrom(provider, named) }) {
			return nil, cli.Usagef("--provider: the list has no provider %q%s", named, cli.DidYouMean(named, known, "%s"))
		}
	}
	for _, pattern := range c.models {
		if !slices.ContainsFunc(found, func(m selectedModel) bool { return m.matches(pattern) }) {
			return nil, cli.Usagef("--model: the list has no model %q, or none of the providers in --provider has it", pattern)
		}
	}
	slices.SortFunc(found, func(a, b selectedModel) int {
		return cmp.Or(cmp.Compare(strings.ToLower(a.name), strings.ToLower(b.name)), cmp.Compare(a.rank, b.rank),
			cmp.Compare(len(b.listed), len(a.listed)), cmp.Compare(a.listed, b.listed))
	})
	return found, nil
}

func (m selectedModel) matches(pattern string) bool {
	return matches(m.name, pattern) || matches(m.listed, pattern)
}

// convert writes the selected models to out, and the skipped models and fields to report.
func (c *importOptions) convert(all map[string]entry, out, report io.Writer) error {
	found, err := c.selectModels(all)
	if err != nil {
		return err
	}
	var file strings.Builder
	var last selectedModel
	var lastText string
	unread, imported, skipped, hasAuto := map[string][]string{}, 0, 0, false
	usual := usualSearchPrices(all)
	var assumed []string
	for _, m := range found {
		converted, err := convertEntry(m.entry)
		text, isAssumed := "", false
		if err == nil {
			isAssumed = converted.assumeSearchPrice(m.entry, usual)
			text, err = converted.checkedText(m.name, c.autoTier)
		}
		if err == nil && strings.EqualFold(m.name, last.name) {
			if text == lastText {
				continue
			}
			err = fmt.Errorf("%s has the same name but different prices", cli.Printable(last.listed))
		}
		if err != nil {
			fmt.Fprintf(report, "skipped model %s: %v\n", cli.Printable(m.listed), err)
			skipped++
			continue
		}
		file.WriteString(text)
		last, lastText, imported, hasAuto = m, text, imported+1, hasAuto || converted.tiers[c.autoTier] != nil
		if isAssumed {
			assumed = append(assumed, m.name)
		}
		for _, field := range converted.unread {
			unread[field] = append(unread[field], m.name)
		}
	}
	for _, field := range slices.Sorted(maps.Keys(unread)) {
		fmt.Fprintf(report, "skipped field %s of %s, such as %s\n",
			cli.Printable(field), cli.Plural(len(unread[field]), "model"), unread[field][0])
	}
	if len(assumed) > 0 {
		fmt.Fprintf(report, "assumed the provider's usual search price for %s, such as %s\n",
			cli.Plural(len(assumed), "model"), cli.Printable(assumed[0]))
	}
	switch {
	case imported == 0:
		return cli.Usagef("no model could be imported")
	case c.autoTier != "" && !hasAuto:
		return cli.Usagef("--auto-tier: no model has the service tier %q", c.autoTier)
	case file.Len() > money.MaxFile-len(heading):
		return cli.Usagef("the result exceeds %d MiB: select fewer models with --provider or --model", money.MaxFile>>20)
	}
	if _, err := money.ParsePrices("result", []byte(heading+file.String())); err != nil {
		return cli.Usagef("the result would not load: %s; select other models with --provider or --model", cli.Printable(err.Error()))
	}
	if _, err := io.WriteString(out, heading+file.String()); err != nil {
		return err
	}
	fmt.Fprintf(report, "imported %s, skipped %d\n", cli.Plural(imported, "model"), skipped)
	return nil
}

const heading = "# Dollars per million tokens, or per second, image or search.\n"

package policy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/strict"
)

// Warnings returns one-sentence warnings about settings that work as written, but are probably
// mistakes. A correct policy can avoid each. Parse rejects guards that can never apply.
func (p *Policy) Warnings() (all []string) {
	if open := p.OpenCredentials(); open != "" {
		all = append(all, open)
	}
	if tier := p.Identities.AnonymousTier; tier != anonymousTier && !p.Identities.NamesTier(tier) {
		all = append(all, "identities.anonymous_tier: "+p.Identities.DoubtTier(tier))
	}
	for _, c := range p.conditions() {
		for _, warning := range c.checkComparisons(p.whyUnlikely) {
			all = append(all, fmt.Sprintf("the condition of %s %s", c.owner, warning))
		}
	}
	return slices.Concat(all, p.lintUnlimited(), p.lintThresholds(), p.lintSchedulers(), p.lintLogins(), p.lintRejections(), p.lintReservations())
}

// lintReservations warns about token limits that are too small for a call without a maximum.
func (p *Policy) lintReservations() (all []string) {
	for _, r := range p.Routes {
		if !r.Kind.isLLM() || len(r.LLM.Weights) > 0 {
			continue
		}
		reserves, field := r.LLM.DefaultMaxTokens, "llm.default_max_tokens"
		if most := r.LLM.ReserveAtMost; most > 0 && most < reserves {
			reserves, field = most, "llm.reserve_at_most"
		}
		for _, l := range r.Limits {
			if least := l.smallestAmount(!r.LLM.AdaptsToQuotas()); l.Unit == LLMTokens && !r.Schedules(l) && l.weights.main == nil &&
				least.Burst > 0 && least.Burst < reserves {
				all = append(all, fmt.Sprintf("limit %s allows at most %d tokens, but route %s reserves %d for calls without max_tokens, so all such calls are rejected; lower %s",
					l.Name, least.Burst, r.Name, reserves, field))
			}
		}
	}
	return all
}

// doubleBraces matches what resembles a placeholder. Parse rejects only unknown plain names.
var doubleBraces = regexp.MustCompile(`\{\{([^{}]+)\}\}`)

// lintRejections warns about misspelled placeholders in custom rejections. Other text in braces may
// belong to a page's own scripts.
func (p *Policy) lintRejections() (all []string) {
	names := []string{"limit", "amount", "message", "status", "retry_after"}
	check := func(route, field, template string) {
		for _, match := range doubleBraces.FindAllStringSubmatch(template, -1) {
			if near := strict.DidYouMean(strings.TrimSpace(match[1]), names, "{{%s}}"); near != "" && !rejectionPlaceholder.MatchString(match[0]) {
				all = append(all, fmt.Sprintf("route %s: %q in rejection.%s is sent literally%s", route, strict.Clip(match[0]), field, near))
				return
			}
		}
	}
	for _, r := range p.Routes {
		check(r.Name, "json", r.Rejection.JSON)
		check(r.Name, "html", r.Rejection.HTML)
	}
	return all
}

var quotedText = regexp.MustCompile(`"([^"]*)"|'([^']*)'`)

func quotedStrings(condition string) (all []string) {
	for _, found := range quotedText.FindAllStringSubmatch(condition, -1) {
		all = append(all, found[1]+found[2])
	}
	return all
}

func abbreviateList(names []string) string {
	const most = 5
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}

// smallestAmount returns l's smallest amount that admits requests, or the zero Limit.
func (l *Limit) smallestAmount(withQuotas bool) bucket.Limit {
	all := slices.DeleteFunc(l.amounts(), func(b bucket.Limit) bool { return !withQuotas && isQuota(b) })
	if len(all) == 0 {
		return bucket.Limit{}
	}
	return slices.MinFunc(all, func(a, b bucket.Limit) int { return int(min(max(a.Burst-b.Burst, -1), 1)) })
}

package policy

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

// Warnings returns a policy's lint warnings. DoubtTier returns the one for an unknown tier.
// CoversStrangers reports whether networks are wide enough to include untrusted hosts.

func TestWarnTokenLimitBelowReservation(t *testing.T) {
	for fields, want := range map[[2]string]string{
		{"limit: 100000/m"}: "",
		{"limit: 500/m"}:    "warning: limit l allows at most 500 tokens, but route r reserves 1024",
		{"key: identity.id, tiers: {free: 700/m, pro: 9000/m, all: unlimited}"}: "warning: limit l allows at most 700 tokens",
		{"limit: quota 500 per day"}:                               "",
		{"limit: window 500 per 1m"}:                               "warning: limit l allows at most 500 tokens",
		{"limit: quota 500 per day", "default_max_tokens: 1024"}:   "warning: limit l allows at most 500 tokens",
		{"limit: quota 500 per day", "reserve: strict"}:            "warning: limit l allows at most 500 tokens",
		{"key: identity.id, tiers: {free: quota 500, pro: 700/m}"}: "warning: limit l allows at most 700 tokens",
		{"limit: 500/m", "default_max_tokens: 100"}:                "",
		{"limit: 500/m", "reserve_at_most: 600"}:                   "warning: reserves 600 .* lower llm.reserve_at_most",
	} {
		wantFinding(t, fmt.Sprintf(`
identities: {keys: {}, anonymous: deny}
limits: {l: {unit: llm_tokens, %s}}
routes: {r: {kind: openai, upstreams: 'http://up', limits: [l], llm: {%s}}}`, fields[0], fields[1]), want)
	}
}

func TestWarnMisspelledPlaceholders(t *testing.T) {
	for rejection, want := range map[string]string{
		`html: '{{retry-after}}'`:                 `warning: route r: "{{retry-after}}" in rejection.html is sent literally, did you mean {{retry_after}}`,
		`json: '"{{limit}} {{ Retry After }}"'`:   `warning: "{{ Retry After }}" in rejection.json is sent literally, did you mean {{retry_after}}`,
		`html: '{{$limit}} {{$amount}}'`:          `warning: did you mean {{limit}}`,
		`html: '{{ user | upper }}'`:              "",
		`html: '{{ limit }} @media{a{margin:0}}'`: "",
		`json: '{"a":{"b":{{retry_after}}}}'`:     "",
	} {
		wantFinding(t, "routes: {r: {rejection: {"+rejection+"}}}", want)
	}
}

func TestWarnUnknownTier(t *testing.T) {
	const limits = "limits:\n  user: {tiers: {free: 1/s, pro: 2/s, default: 3/s}}\n  other: {when: 'identity.tier != \"staff\"', tiers: {pro: 9/s, free: 1/s}}\n"
	const counts = " Its callers get the limits of default or free"
	ids := mustParse(t, limits, nil).Identities
	for tier, want := range map[string]string{
		"": "", "pro": "", "default": "", "staff": "",
		"Pro":  `no limit defines tier "Pro", did you mean pro?` + counts,
		"pro”": `no limit defines tier "pro”", did you mean pro?` + counts,
		"pro;": `no limit defines tier "pro;", did you mean pro?` + counts,
		"pr0":  `no limit defines tier "pr0", did you mean pro?` + counts,
		"gold": `no limit defines tier "gold".` + counts,
	} {
		if got := ids.DoubtTier(tier); got != want {
			t.Errorf("tier %q: %q, want %q", tier, got, want)
		}
	}
	if got := mustParse(t, "identities: {anonymous_tier: Free}\n"+limits, nil).Warnings(); len(got) != 1 ||
		!strings.HasPrefix(got[0], `identities.anonymous_tier: no limit defines tier "Free", did you mean free?`) {
		t.Errorf("anonymous_tier: Free gives the warnings %q", got)
	}
	if got := new(Identities).DoubtTier("gold"); got != "" {
		t.Errorf("without tiers: %q, want nothing", got)
	}
}

// Wide networks count in any notation. Private and corporate ones do not.
func TestDetectOverlyWideNetworks(t *testing.T) {
	parts := make([]string, 64)
	for i := range parts {
		parts[i] = fmt.Sprintf("%d.0.0.0/8", i+128)
	}
	for _, c := range []struct {
		networks string
		want     bool
	}{
		{"0.0.0.0/0", true},
		{"::/0", true},
		{"::ffff:0.0.0.0/96", true},
		{"0.0.0.0/1 128.0.0.0/1", true},
		{"10.0.0.0/8 128.0.0.0/1", true},
		{"10.0.0.0/7", true},
		{"2000::/3", true},
		{strings.Join(parts, " "), true},
		{"", false},
		{"10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 127.0.0.0/8 fd00::/8 fc00::/7 fe80::/10", false},
		{"17.0.0.0/8", false},
		{"17.0.0.0/8 17.0.0.0/8 17.1.0.0/16", false},
		{"104.16.0.0/13 172.64.0.0/13 2606:4700::/32 2600:9000::/28", false},
		{"::ffff:10.0.0.0/104", false},
	} {
		var networks []netip.Prefix
		for s := range strings.FieldsSeq(c.networks) {
			networks = append(networks, netip.MustParsePrefix(s))
		}
		if got := CoversStrangers(networks); got != c.want {
			t.Errorf("CoversStrangers(%s) = %t, want %t", c.networks, got, c.want)
		}
	}
}

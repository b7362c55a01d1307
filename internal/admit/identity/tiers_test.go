package identity_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

// tiered returns a key file with one key per tier.
func tiered(tiers ...string) string {
	var b strings.Builder
	b.WriteString("keys:\n")
	for i, tier := range tiers {
		fmt.Fprintf(&b, "  - {sha256: %s, id: u%d, tier: %q}\n", identity.HashKey(fmt.Sprint(i)), i, tier)
	}
	return b.String()
}

// Warnings warns about the first few unknown tiers, with their first line and key count.
func TestUnknownTierWarnings(t *testing.T) {
	ids := policy.Identities{Tiers: []string{"pro", "free"}, OtherTiers: []string{"default"}}
	for _, c := range []struct{ tiers, want []string }{
		{[]string{"pro", "free", "default", "pro"}, nil},
		{[]string{"pro", "Pro", "pr0", "Pro"}, []string{
			`keys.yaml:3: no limit defines tier "Pro", did you mean pro? Its callers get the limits of default (2 keys)`,
			`keys.yaml:4: no limit defines tier "pr0", did you mean pro? Its callers get the limits of default (1 keys)`,
		}},
		{
			[]string{"1", "2", "3", "4", "5", "6", "7"},
			[]string{":2: ", ":3: ", ":4: ", ":5: ", ":6: ", "keys.yaml: and 2 more tiers that no limit references"},
		},
	} {
		ids.Keys = &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(tiered(c.tiers...)))}
		got := newFinder(t, identity.Config{Identities: ids}).Warnings()
		if diff := cmp.Diff(c.want, got,
			cmp.Comparer(func(want, got string) bool { return strings.Contains(got, want) || strings.Contains(want, got) })); diff != "" {
			t.Errorf("%q (-want +got):\n%s", c.tiers, diff)
		}
	}
}

// Key file tiers are logged at startup and reload, and token tiers on first use.
func TestUnknownTiersLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l logBuffer
		signer, path := newEd("k"), writeTempFile(t, "keys.yaml", []byte(tiered("Pro")))
		f := newFinder(t, identity.Config{Logger: l.logger(), Now: func() time.Time { return noon }, Identities: policy.Identities{
			Keys: &policy.Keys{File: path}, JWT: &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", jwks(signer))},
			Tiers: []string{"pro"}, OtherTiers: []string{"pro"},
		}})
		run(t, f)
		rewrite(t, path, tiered("pr0"), 1)
		time.Sleep(3 * time.Second)
		claims := validClaims()
		claims["tier"] = "gold"
		for range 2 {
			authenticates(t, f, signer.token(claims, nil))
		}
		for text, want := range map[string]int{"Pro": 1, "pr0": 1, "gold": 1, "path=" + path: 1} {
			if got := l.count(text); got != want {
				t.Errorf("%s is logged %d times, want %d:\n%s", text, got, want, l.text.String())
			}
		}
	})
}

func identitiesOf(sources, limits string) policy.Identities {
	return must(policy.Parse("noria.yaml", fmt.Appendf(nil, "identities: {%s}\nlimits: {%s}\n", sources, limits), nil)).Identities
}

// Tiers named in conditions rank after those of limits. An ignored tier or missing claim is logged once.
func TestTiersOfConditions(t *testing.T) {
	const (
		trial  = `a: {limit: 1/s, when: 'segment[1] == "admin" && identity.tier == "trial"'}`
		tiers  = ", b: {tiers: {free: 1/s, default: 2/s}}"
		hidden = "conditions see only one"
	)
	signer := newEd("k")
	sources := fmt.Sprintf("jwt: {jwks_file: %q, audience: [], tier_claim: groups}", writeTempFile(t, "jwks.json", jwks(signer)))
	for _, c := range []struct{ limits, groups, want, logged string }{
		{trial, "Everyone admin trial", "trial", ""},
		{trial, "b a", "a", ""},
		{trial + tiers, "Everyone trial trial", "trial", ""},
		{trial + tiers, "free trial", "free", hidden},
		{`a: {limit: 1/s, when: '!(identity.tier in ["staff", "ops"])'}`, "Everyone staff ops", "ops", hidden},
		{`a: {limit: 1/s, when: 'identity.tier.startsWith("trial.")'}` + tiers, "Everyone trial-1 trial.2", "trial.2", ""},
		{`a: {limit: 1/s, when: 'identity.tier.matches("(?i)^trial$")'}`, "Everyone Trial", "Trial", ""},
		{trial, "", "", "the claim groups is missing"},
		{tiers[2:], "", "", "the claim groups is missing"},
		{"a: {tiers: {anonymous: deny, default: 1/s}}", "", "", ""},
	} {
		var l logBuffer
		f := newFinder(t, identity.Config{
			Identities: identitiesOf(sources, c.limits), Logger: l.logger(), Now: func() time.Time { return noon },
		})
		for _, id := range []string{"ann", "bob"} {
			claims := with(validClaims(), "sub", id)
			if c.groups != "" {
				claims["groups"] = strings.Fields(c.groups)
			}
			if got, err := f.Caller(bearer(signer.token(claims, nil))); err != nil || got.Tier != c.want {
				t.Errorf("%s with %s: %+v, %v, want the tier %q", c.groups, c.limits, got, err, c.want)
			}
		}
		if l.count("level=WARN") != min(len(c.logged), 1) || !strings.Contains(l.text.String(), c.logged) {
			t.Errorf("%s with %s: the log is %q, want %q once", c.groups, c.limits, &l.text, c.logged)
		}
	}
}

func TestUnreachableTierWarning(t *testing.T) {
	keys := fmt.Sprintf("keys: {file: %q}", writeTempFile(t, "keys.yaml", []byte(tiered("pro", "free"))))
	for _, c := range []struct{ sources, when, want string }{
		{keys, `identity.tier == "pro"`, ""},
		{keys, `identity.tier.startsWith("pr")`, ""},
		{keys, `identity.tier == "pro" || identity.tier != "staff"`, ""},
		{keys, `identity.tier in ["pro", "gold"]`, `refers to tier "gold", which no API key or limit defines`},
		{keys + ", jwt: {jwks_url: 'http://127.0.0.1/', audience: api}", `identity.tier in ["pro", "gold"]`, ""},
	} {
		ids := identitiesOf(c.sources, fmt.Sprintf("a: {limit: 1/s, when: %q}, b: {tiers: {free: 1/s, default: 2/s}}", c.when))
		if got := newFinder(t, identity.Config{Identities: ids}).Warnings(); len(got) != min(len(c.want), 1) ||
			!strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%s: %q, want %q", c.when, got, c.want)
		}
	}
}

package admit_test

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// The ledger is the cluster's replicated overrides and API keys. It is untrusted while it may be
// stale.

// overrideScenarios change limits between requests. They begin at midnight, on the first day of a month.
func overrideScenarios() []scenario {
	const (
		keys  = "keys: KEYS, anonymous: allow"
		tiers = "user: {key: identity.id, tiers: {pro: quota 5 per month, free: quota 1 per month, anonymous: unlimited}}"
		route = "limits: [user]"
	)
	return []scenario{
		{name: "an override ends by itself, and spending stays", identities: keys, limits: tiers, route: route, script: `
			key=bob -> 200 user=0/1
			change set user identity.id=bob until:1m quota 3 per month
			key=bob -> 200 user=1/3
			key=ann -> 200 user=4/5
			sleep 1m
			key=bob -> 429 denied by user (quota 1 per month) user=0/1`},
		{name: "a node without the ledger verifies no caller", identities: keys, limits: tiers, route: route, script: `
			loading begins
			key=bob -> 503 not-ready
			key=unknown -> 503 not-ready
			-> 503 not-ready
			loading ends
			key=bob -> 200 user=0/1`},
		{
			name: "an untrusted ledger verifies no key", identities: "keys: KEYS, anonymous: allow",
			route: "limits: [ip]", limits: "ip: {key: client.ip, tiers: {default: quota 5}}", script: `
			distrust begins
			key=bob -> 503 credentials-unknown
			key=unknown -> 503 credentials-unknown
			-> 200 ip=4/5
			distrust ends
			key=bob -> 200 ip=3/5`,
		},
		{name: "a route without limits and keys needs no ledger", script: `
			loading begins
			-> 200`},
		{name: "a grant counts once", identities: keys, limits: tiers, route: route, script: `
			key=bob -> 200 user=0/1
			key=bob -> 429 denied by user (quota 1 per month) user=0/1
			change grant user identity.id=bob id:t1 2
			change grant user identity.id=bob id:t1 2
			key=bob -> 200 user=1/3
			change grant user identity.id=bob id:t2 10
			change remove user identity.id=bob id:t1
			key=bob -> 200 user=8/11`},
		{name: "a caller's override beats that of its tier", identities: keys, limits: tiers, route: route, script: `
			change set user tier=free quota 2 per month
			key=bob -> 200 user=1/2
			change set user identity.id=bob quota 9 per month
			key=bob -> 200 user=7/9
			change remove user identity.id=bob
			key=bob -> 429 denied by user (quota 2 per month) user=0/2`},
		{name: "no override forgets the month", identities: keys, limits: tiers, route: route, script: `
			key=bob -> 200 user=0/1
			change set user identity.id=bob unlimited
			key=bob -> 200
			change set user identity.id=bob 1000/s
			key=bob -> 200 user=998/1000
			sleep 1m
			change remove user identity.id=bob
			key=bob -> 429 denied by user (quota 1 per month) user=0/1`},
		{name: "an unlimited tier can be limited", identities: keys, limits: tiers, route: route, script: `
			change set user client.ip=192.0.2.1 quota 1
			-> 200 user=0/1
			from=192.0.2.2 -> 200`},
		{
			name: "only an override for the caller or its tier lifts the deny of a tier", identities: keys, route: route,
			limits: "user: {key: [identity.id, path], tiers: {anonymous: deny, default: quota 1}}", script: `
			change set user path=/ quota 5
			key=bob -> 200 user=4/5
			-> 401 unauthorized
			change set user tier=anonymous quota 2
			-> 200 user=1/2`,
		},
		{
			name: "callers that share a bucket have one amount", identities: keys,
			limits: "user: {tiers: {pro: quota 9, default: quota 1}}", route: route, script: `
			change set user tier=default quota 5
			key=bob -> 200 user=4/5
			-> 200 user=3/5
			key=ann -> 200 user=8/9`,
		},
		{name: "a limit without a key is changed for all callers", limits: "user: {limit: quota 1}", route: route, script: `
			-> 200 user=0/1
			change grant user - id:t1 2
			change set user - quota 5
			-> 200 user=5/7
			change reset user -
			-> 200 user=6/7`},
		{
			name: "a reset finds all buckets of a caller", identities: keys,
			limits: "user: {key: [identity.id, path], limit: quota 1}", route: route, script: `
			/a key=ann -> 200 user=0/1
			/b key=ann -> 200 user=0/1
			/b key=ann -> 429 denied by user (quota 1) user=0/1
			/a key=bob -> 200 user=0/1
			change reset user identity.id=ann
			/a key=ann -> 200 user=0/1
			/b key=ann -> 200 user=0/1
			/a key=bob -> 429 denied by user (quota 1) user=0/1`,
		},
	}
}

// A blocked address learns nothing about credentials, and a blocked anonymous caller is not asked for any.
func TestBlocked(t *testing.T) {
	for _, a := range adapters() {
		s := scenario{
			identities: "keys: KEYS, anonymous: allow",
			limits:     "ip: {key: client.ip, tiers: {default: 9/m}}", route: "limits: [ip]", script: `
			change set ip client.ip=192.0.2.1 deny
			key=ann -> 429 denied by ip (deny) ip=0/0
			key=guess -> 429 denied by ip (deny) ip=0/0
			-> 429 denied by ip (deny) ip=0/0
			from=192.0.2.2 -> 200 ip=8/9`,
		}
		if a.name == "gateway" {
			s.script = strings.ReplaceAll(s.script, "429 denied", "403 forbidden")
		}
		s.run(t, a)
	}
}

// change makes a change at n. The words of line are the action, the limit, PART=VALUE or -, and
// optionally id:ID, until:END and the amount.
func change(t *testing.T, p *policy.Policy, n *cluster.Node, line string) {
	t.Helper()
	words := strings.Fields(line)
	c := callers.Change{Action: callers.Action(words[0]), Limit: words[1]}
	if name, value, ok := strings.Cut(words[2], "="); ok {
		c.For = map[string]string{name: value}
	}
	for _, word := range words[3:] {
		switch field, value, _ := strings.Cut(word, ":"); field {
		case "id":
			c.ID = value
		case "until":
			c.Until = value
		default:
			c.Amount = strings.TrimSpace(c.Amount + " " + word)
		}
	}
	if _, err := callerService(t, p, n).Change(t.Context(), "test", c); err != nil {
		t.Fatalf("%s: %v", line, err)
	}
}

func callerService(t *testing.T, p *policy.Policy, n *cluster.Node) *callers.Service {
	t.Helper()
	rules, err := admit.New(admit.Config{Policy: p}.At(n))
	if err != nil {
		t.Fatal(err)
	}
	service, err := callers.New(callers.Config{Node: n, Rules: rules})
	if err != nil {
		t.Fatal(err)
	}
	return service
}

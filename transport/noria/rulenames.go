package noria

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Rules with one name share their buckets. That lets a new Middleware replace an old one, but two
// that stay in use with different limits defeat the stricter one.

const (
	// replaceGrace is how long requests may still reach a replaced Middleware.
	replaceGrace = 2 * time.Second

	// conflictAfter is how often traffic must then return to the older rule. One return is a rollback.
	conflictAfter = 3

	// conflictLasts is how long Health reports a conflict after its last sign.
	conflictLasts = 10 * time.Minute

	// maxRuleNames bounds ruleNames, because a service may name its rules at run time. Further ones are not compared.
	maxRuleNames = 10_000

	conflictAdvice = "rename one, or give both the same limit"
)

// ruleNames tracks the rules of all of a Fleet's Middlewares. It is safe for concurrent use.
type ruleNames struct {
	log *slog.Logger

	mu     sync.Mutex
	byName map[string]*ruleName // guarded by mu
	count  uint64               // of added rules; guarded by mu
}

// A ruleName is the state of the rules with one name.
type ruleName struct {
	name string
	log  *slog.Logger
	last atomic.Pointer[ruleUse] // has the limits of the last request

	mu         sync.Mutex
	outage     string    // what the newest rule does without the cluster; guarded by mu
	newest     uint64    // the highest number that has served a request; guarded by mu
	newestAt   time.Time // its first request; guarded by mu
	returns    int       // to older rules, after replaceGrace; guarded by mu
	conflict   string    // guarded by mu
	conflictAt time.Time // guarded by mu
}

// A ruleUse is a rule of one Middleware.
type ruleUse struct {
	name   *ruleName
	number uint64 // higher for newer rules
	limits string // equal for rules that may share buckets
}

func (n *ruleNames) add(p *parsedRule) *ruleUse {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byName == nil {
		n.byName = map[string]*ruleName{}
	}
	name := n.byName[p.Name]
	if name == nil {
		name = &ruleName{name: p.Name, log: n.log}
	}
	if len(n.byName) < maxRuleNames {
		n.byName[p.Name] = name
	}
	name.mu.Lock()
	defer name.mu.Unlock()
	name.outage = describeOutage(&p.Rule)
	n.count++
	return &ruleUse{name: name, number: n.count, limits: describeLimits(p)}
}

func describeOutage(r *Rule) string {
	switch {
	case r.OnOutage == FailOpen || r.DryRun:
		return "admit every request"
	case r.OnOutage == FailClosed:
		return "reject every request"
	}
	return "limit per process"
}

func describeLimits(p *parsedRule) string {
	parts := []string{p.limit.String()}
	for _, tier := range slices.Sorted(maps.Keys(p.tiers)) {
		limit := Unlimited
		if p.Tiers[tier] != Unlimited {
			limit = p.tiers[tier].String()
		}
		parts = append(parts, tier+": "+limit)
	}
	text := strings.Join(parts, ", ")
	if p.LimitOf != nil {
		text += ", or LimitOf"
	}
	if p.DryRun {
		text += ", dry run"
	}
	return text
}

// observe records that a request has met the rule.
func (u *ruleUse) observe() {
	if last := u.name.last.Load(); last == u || last != nil && last.limits == u.limits {
		return
	}
	if other := u.name.switchTo(u, time.Now()); other != nil {
		u.name.log.Error("two middlewares use one rule name with different limits, so the stricter one does not hold",
			"name", u.name.name, "limit", u.limits, "other_limit", other.limits, "help", conflictAdvice)
	}
}

// switchTo records that the name's limits have changed to u's. If that begins a conflict, it returns the other rule.
func (n *ruleName) switchTo(u *ruleUse, now time.Time) (other *ruleUse) {
	n.mu.Lock()
	defer n.mu.Unlock()
	last := n.last.Swap(u)
	if u.number > n.newest {
		n.newest, n.newestAt, n.returns, n.conflict = u.number, now, 0, ""
		return nil
	}
	if u.number > last.number || last.limits == u.limits || now.Sub(n.newestAt) < replaceGrace {
		return nil
	}
	n.returns++
	if n.returns < conflictAfter {
		return nil
	}
	if !n.hasConflict(now) {
		n.conflict, other = fmt.Sprintf("two middlewares use the rule name %q with different limits (%s; %s), so the stricter one does not hold: %s",
			n.name, u.limits, last.limits, conflictAdvice), last
	}
	n.conflictAt = now
	return other
}

// hasConflict requires mu.
func (n *ruleName) hasConflict(now time.Time) bool {
	return n.conflict != "" && now.Sub(n.conflictAt) < conflictLasts
}

// each calls f with every name's lock held, in order of the names.
func (n *ruleNames) each(f func(*ruleName)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, text := range slices.Sorted(maps.Keys(n.byName)) {
		name := n.byName[text]
		name.mu.Lock()
		f(name)
		name.mu.Unlock()
	}
}

// conflicts returns a line for each name with a current conflict.
func (n *ruleNames) conflicts() (lines []string) {
	n.each(func(name *ruleName) {
		if name.hasConflict(time.Now()) {
			lines = append(lines, name.conflict)
		}
	})
	return lines
}

// describeOutages says what the rules do while the node is not running, or returns "" if there are none.
func (n *ruleNames) describeOutages() string {
	const maxListed = 10
	names := map[string][]string{}
	n.each(func(name *ruleName) {
		switch listed := names[name.outage]; {
		case len(listed) < maxListed:
			names[name.outage] = append(listed, name.name)
		case len(listed) == maxListed:
			names[name.outage] = append(listed, "...")
		}
	})
	var text strings.Builder
	for _, outage := range slices.Sorted(maps.Keys(names)) {
		fmt.Fprintf(&text, "; rules that %s: %s", outage, strings.Join(names[outage], ", "))
	}
	return text.String()
}

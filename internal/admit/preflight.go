package admit

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/admit/clientip"
	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// preflightKey begins the keys of PreflightLimit. No limit's name has the mark "?".
const preflightKey = "9?preflight"

// ResolvePreflight replaces Resolve for a CORS preflight that announces method. It ignores
// credentials, which browsers do not send. The verdict has the limits that deny the client's
// address, including bans that it finds through c, or else generous limits for that address.
// needsIdentity reports whether the announced request may require credentials.
func (q *Request) ResolvePreflight(ctx context.Context, c capability.Checker, method string) (needsIdentity bool) {
	q.Attributes.Caller, q.Attributes.Method = nil, strings.ToUpper(method)
	q.resetVerdict()
	if errors.Is(q.unknown, cluster.ErrNotReady) {
		q.Verdict.Unknown = problem.Unchecked(q.unknown)
		return true
	}
	meet := func(a policy.Attributes) []string {
		q.resetMatched()
		q.route.MeetPreflight(&a, &q.matched)
		return append(q.matched.Keys(nil), strconv.FormatBool(q.route.MayRequireIdentity(&a)))
	}
	if !readingsAgree(q, meet, slices.Equal) {
		q.Verdict.Unknown = target.Ambiguous()
		return true
	}
	meet(q.Attributes)
	q.addLimits()
	q.Verdict.Limits = denials(ctx, c, q.Verdict.Limits)
	if len(q.Verdict.Limits) == 0 {
		q.addPreflightLimits()
	}
	return q.anyRoute(deniesAnonymous) || q.route.MayRequireIdentity(&q.Attributes)
}

// addPreflightLimits bounds the preflights of q's address. That may be a load balancer which the policy
// does not declare, so each address that it names gets the usual bound, and all together a higher one.
func (q *Request) addPreflightLimits() {
	add := func(name, amount, key string) {
		q.Verdict.Limits = append(q.Verdict.Limits, verdict.Limit{Name: name, Request: bucket.Request{
			Key: key, Limit: bucket.MustParseLimit(amount), Cost: 1,
		}})
	}
	p, client := q.version.Policy, q.Attributes.ClientIP
	claimed := clientip.New(p.TrustedProxies, p.ClientHeader, p.IPv6Bits).Claimed(q.Attributes.Header)
	key := preflightKey + addressPart(client)
	if !claimed.IsValid() || claimed == client {
		add("preflight", PreflightLimit, key)
		return
	}
	add("preflight", PreflightLimit, key+addressPart(claimed))
	add("preflight-proxy", ProxyPreflightLimit, key+"5?proxy")
}

func addressPart(a netip.Addr) string {
	text := a.Unmap().WithZone("").String()
	return strconv.Itoa(len(text)) + ":" + text
}

// denials returns the limits whose amount is deny, or else those whose key is banned, at no cost.
// A limit that is merely spent is none, so that the browser can read the 429 of the request itself.
func denials(ctx context.Context, c capability.Checker, limits []verdict.Limit) []verdict.Limit {
	hasBucket := func(l verdict.Limit) bool { return l.Request.Limit.Window != bucket.DenyAll }
	if denied := slices.DeleteFunc(slices.Clone(limits), hasBucket); len(denied) > 0 {
		return denied
	}
	decisions, _ := verdict.Peek(ctx, c, limits) // the next check reports a failure
	var banned []verdict.Limit
	for i, d := range decisions {
		if l := limits[i]; d.Banned {
			l.Request.Cost, l.Count, l.Clear = 0, nil, nil
			banned = append(banned, l)
		}
	}
	return banned
}

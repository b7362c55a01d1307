package policy

import (
	"fmt"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A scheduler queues requests for a set of limits. Its spare capacity is the part that low-priority
// requests must leave unused. A limit with "learn" follows the provider's rate limit headers.

func (p *Policy) lintSchedulers() (all []string) {
	for _, r := range p.Routes {
		for _, l := range r.Limits {
			if warning := r.lintScheduled(l); warning != "" {
				all = append(all, warning)
			}
		}
	}
	for _, s := range p.Schedulers {
		if len(s.tenant) > 0 &&
			!slices.ContainsFunc(s.tenant, func(t part) bool { return t.attr != partConstant && !slices.Contains(s.parts, t) }) {
			all = append(all, fmt.Sprintf("scheduler %s has one queue per key, and each has only one tenant; to share a limit between tenants, remove %s from its key",
				s.Name, s.tenant))
		}
		all = slices.Concat(all, s.lintHeaders(&p.Identities), s.lintSpare())
	}
	return all
}

// lintHeaders warns if s needs attributes that header-only identities lack.
func (s *Scheduler) lintHeaders(i *Identities) (all []string) {
	if i.Header == nil || i.Keys != nil || i.JWT != nil {
		return nil
	}
	const text = "scheduler %s uses identity.%s, which is empty for all identified callers; set identities.header.%[2]s"
	if i.Header.Org == "" && s.usesAttribute(identityOrg) {
		all = append(all, fmt.Sprintf(text, s.Name, "org"))
	}
	if i.Header.Tier == "" && (len(s.weights) > 0 || s.usesAttribute(identityTier)) {
		all = append(all, fmt.Sprintf(text, s.Name, "tier"))
	}
	return all
}

// lintSpare warns if a concurrency limit's spare capacity rounds down to zero.
func (s *Scheduler) lintSpare() (all []string) {
	for _, l := range s.Limits {
		if slots := s.Spare * float64(l.single.Burst); l.single.Window == bucket.Concurrency && slots > 0 && slots < 1 {
			all = append(all, fmt.Sprintf("scheduler %s keeps none of the %d slots of limit %s free, because spare is rounded down; raise or remove spare",
				s.Name, l.single.Burst, l.Name))
		}
	}
	return all
}

// lintScheduled returns a warning about r's use of a scheduled limit, or "".
func (r *Route) lintScheduled(l *Limit) string {
	isUnweighted := l.weights.main == nil && len(r.LLM.Weights) == 0
	switch {
	case l.scheduler == nil:
	case l.Learn == "input-tokens" && isUnweighted:
		return fmt.Sprintf("limit %s learns input-tokens, but also counts output on route %s; set weights: {default: {output: 0}} on the limit",
			l.Name, r.Name)
	case l.Learn == "output-tokens" && isUnweighted:
		return fmt.Sprintf("limit %s learns output-tokens, but also counts input on route %s; set weights: {default: {input: 0}} on the limit",
			l.Name, r.Name)
	case l.Learn != "" && !r.HasCredential():
		return fmt.Sprintf("limit %s cannot learn on route %s, because only responses to the gateway's own credential describe a shared limit; "+
			"give the route upstreams and an upstream_key, or remove learn", l.Name, r.Name)
	case l.Learn != "":
		for i := range r.Upstreams {
			if u := r.UpstreamAt(i); slices.Contains(u.Limits, l) && !u.HasCredential {
				return fmt.Sprintf("limit %s cannot learn from upstream %s of route %s, which has no credential; "+
					"give the upstream a key, or remove learn", l.Name, u.Name, r.Name)
			}
		}
	}
	return ""
}

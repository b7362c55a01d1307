package differential

import (
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// A correction is an intended difference from the release.
type correction struct {
	name string // the link text that begins its row in the upgrade guide

	// apply returns the release's outcome o with exactly the change that the correction allows for m.
	// It uses the current outcome only to choose among such changes.
	apply func(m model, o, current outcome) outcome
}

// corrections apply in this order.
var corrections = []correction{
	{"Loose routes", addLooseGuards},
	{"Method overrides", addOverrideGuards},
	{"Ambiguous paths", rejectAmbiguousPath},
	{"Leading slashes", mergeLeadingSlashes},
	{"Hosts", normalizeHost},
	{"Path headers", removePathHeaders},
}

// explain returns the corrections that lead from the released outcome to the current one, and any
// difference that remains.
func explain(m model, released, current outcome) (used []string, unlisted string) {
	released.Remaining, current.Remaining = "", ""
	want := released
	for _, c := range corrections {
		if isSame(want, current) {
			return used, ""
		}
		if next := c.apply(m, want, current); !isSame(next, want) {
			used, want = append(used, c.name), next
		}
	}
	return used, cmp.Diff(want, current, cmpopts.EquateEmpty())
}

// hidesCorrection reports whether a correction may change what a request counts, although it has
// the outcome o in both binaries.
func hidesCorrection(m model, o outcome) bool {
	switch o.Status {
	case http.StatusOK, http.StatusForbidden, http.StatusTooManyRequests:
		return m.mayGainBuckets()
	case http.StatusBadRequest:
		// These reasons come before that of the release, and count in noria_check_errors_total
		return m.hasFragment || m.entry == auth && backslashAfterTwoSeparators.MatchString(m.path)
	}
	return false
}

func isSame(a, b outcome) bool { return cmp.Equal(a, b, cmpopts.EquateEmpty()) }

// addLooseGuards lets a request that has met the guards of one loose match meet those of all its
// routes. Another route may serve it only if that is more specific.
func addLooseGuards(m model, o, current outcome) outcome {
	g := m.routing()
	wasEnforced := func(r reading) bool {
		return m.explains(o, r) && (o.Forwarded.Route == "" || o.Forwarded.Route == r.Name)
	}
	wasAmbiguous := o.Status == http.StatusBadRequest && m.wasAmbiguousForOtherHost()
	switch {
	case !wasAmbiguous && (len(g.loose)+len(g.displaced) == 0 || !slices.ContainsFunc(m.formerReadings(g), wasEnforced)):
		return o
	case g.isUnrouted:
		return outcome{Status: http.StatusNotFound}
	}
	if o.Status != http.StatusOK && (len(g.displaced) > 0 || wasAmbiguous) {
		o.Forwarded = current.Forwarded // only a route for a more specific host can admit what was rejected
	}
	if serving := m.servingRoutes(g); o.Forwarded.Route != "" && serving.named(o.Forwarded.Route) == nil {
		o.Forwarded.Route = serving[0].Name
		if serving.named(current.Forwarded.Route) != nil {
			o.Forwarded.Route = current.Forwarded.Route
		}
	}
	return m.enforce(o, g.own())
}

// addOverrideGuards adds the guards of the loose routes that a method override matches, and rejects
// conflicting overrides on a loose route's path. The serving route stays.
func addOverrideGuards(m model, o, _ outcome) outcome {
	switch g := m.routing(); {
	case g.isUnrouted || !m.explains(o, g.own()...):
		return o
	case g.hasConflictingOverrides:
		return outcome{Status: http.StatusBadRequest}
	default:
		return m.enforce(o, g.all())
	}
}

// explains reports whether o has the status and charges that the guards of the readings give.
func (m model) explains(o outcome, readings ...reading) bool {
	status, charged := m.decide(readings...)
	return o.Status == status && slices.Equal(o.Charged, charged)
}

// enforce returns o after the guards of the readings. A preflight loses its query if one needs a key.
func (m model) enforce(o outcome, readings []reading) outcome {
	if o.Status, o.Charged = m.decide(readings...); o.Status != http.StatusOK {
		return outcome{Status: o.Status}
	}
	if m.isPreflight() && slices.ContainsFunc(m.buckets(readings...), bucket.needsKey) {
		o.Forwarded.Target, _, _ = strings.Cut(o.Forwarded.Target, "?")
	}
	return o
}

// rejectAmbiguousPath allows a 400 if dot segments or encoded separators change any of the routes,
// and at /v1/auth for a fragment.
func rejectAmbiguousPath(m model, o, current outcome) outcome {
	if current.Status == http.StatusBadRequest && (m.hasFragment || m.isAmbiguous()) {
		return outcome{Status: http.StatusBadRequest}
	}
	return o
}

var backslashAfterTwoSeparators = regexp.MustCompile(`^/(\\|/.*\\)`)

// mergeLeadingSlashes merges them at the gateway, and allows a 400 at /v1/auth, if the second reading has a guard of its own.
func mergeLeadingSlashes(m model, o, current outcome) outcome {
	switch {
	case m.entry == gateway && strings.HasPrefix(o.Forwarded.Target, "//") && m.hasGuardedSecondReading():
		o.Forwarded.Target = "/" + strings.TrimLeft(o.Forwarded.Target, "/")
	case m.named != nil && current.Status == http.StatusBadRequest &&
		(m.hasGuardedSecondReading() || backslashAfterTwoSeparators.MatchString(m.path)):
		return outcome{Status: http.StatusBadRequest}
	}
	return o
}

// normalizeHost forwards the Host in lower case, and on a route with hosts without a trailing dot
// or second port. X-Forwarded-Host repeats it.
func normalizeHost(m model, o, _ outcome) outcome {
	f, g := &o.Forwarded, m.routing()
	if f.Method == "" || g.isUnrouted {
		return o
	}
	normalize := func(host string) string {
		parts := strings.Split(strings.ToLower(host), ":")
		if m.servingRoutes(g)[0].host != "" {
			parts[0], parts = strings.TrimSuffix(parts[0], "."), parts[:min(len(parts), 2)]
		}
		return strings.Join(parts, ":")
	}
	f.Host, f.Header = normalize(f.Host), f.Header.Clone()
	f.Header.Set("X-Forwarded-Host", normalize(f.Header.Get("X-Forwarded-Host")))
	return o
}

// removePathHeaders removes SCRIPT_NAME and PATH_INFO at the gateway, and rejects them at /v1/auth.
func removePathHeaders(m model, o, _ outcome) outcome {
	if m.named != nil && m.header.Get("Script-Name")+m.header.Get("Path-Info") != "" {
		return outcome{Status: http.StatusBadRequest}
	}
	o.Forwarded.Header = o.Forwarded.Header.Clone()
	for _, name := range []string{"SCRIPT_NAME", "Script-Name", "PATH_INFO", "Path-Info"} {
		o.Forwarded.Header.Del(name)
	}
	return o
}

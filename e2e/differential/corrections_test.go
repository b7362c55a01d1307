package differential

import (
	"net/http"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// A correction is an intended difference from the release.
type correction struct {
	name string // the link text that begins its row in the changelog

	// apply returns the release's outcome o with exactly the change that the correction allows for m.
	// It uses the current outcome only to choose among such changes.
	apply func(m model, o, current outcome) outcome
}

// corrections apply in this order.
var corrections = []correction{
	{"Foreign credentials", passForeignCredentials},
	{"Loose routes", keepExactRoute},
	{"Other spellings", addGuards},
	{"Other spellings", rejectAmbiguousPath},
	{"Other spellings", mergeLeadingSlashes},
	{"Other spellings", keepLeadingSlashes},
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

// compareOrdinary returns the difference for an ordinary request, which no correction explains. Only
// a route with loose: true for another method hands it back to its exact route.
func compareOrdinary(m model, released, current outcome) string {
	released.Remaining, current.Remaining = "", ""
	return cmp.Diff(keepExactRoute(m, released, current), current, cmpopts.EquateEmpty())
}

// hidesCorrection reports whether a correction may change what a request counts, although it has
// the outcome o in both binaries.
func hidesCorrection(m model, o outcome) bool {
	switch o.Status {
	case http.StatusOK, http.StatusForbidden, http.StatusTooManyRequests:
		return m.mayGainBuckets()
	}
	return false
}

func isSame(a, b outcome) bool { return cmp.Equal(a, b, cmpopts.EquateEmpty()) }

// passForeignCredentials admits what the release has rejected only for credentials that no route needs.
func passForeignCredentials(m model, o, current outcome) outcome {
	if readings := m.routing().all(); o.Status == http.StatusUnauthorized && m.hasForeignCredentials() && !usesIdentity(readings) {
		o = m.enforce(o, readings)
		if o.Status == http.StatusOK && current.Forwarded.Header.Get("Authorization") == m.header.Get("Authorization") {
			o.Forwarded = current.Forwarded // the release has forwarded nothing to compare it with
		}
	}
	return o
}

// keepExactRoute lets the exact route serve a method that the release's loose route does not list,
// unless another loose route lists it.
func keepExactRoute(m model, o, current outcome) outcome {
	g, served := m.routing(), m.routes.named(o.Forwarded.Route)
	if served == nil || len(g.exact) == 0 || !served.isLoose() || served.methodRank(m.method) > 0 {
		return o
	}
	o.Forwarded.Route = g.exact[0].Name
	if slices.ContainsFunc(g.loose, func(r reading) bool {
		return r.isLoose() && r.methodRank(m.method) > 0 && r.Name == current.Forwarded.Route
	}) {
		o.Forwarded.Route = current.Forwarded.Route
	}
	return o
}

// inServingOrder sorts the RateLimit header of o if keepExactRoute may apply, because the serving
// route's limits come first. At /v1/auth, nothing else shows that route.
func inServingOrder(m model, o outcome) outcome {
	if slices.ContainsFunc(m.routing().loose, func(r reading) bool { return r.isLoose() && r.methodRank(m.method) == 0 }) {
		o.Remaining = strings.Join(slices.Sorted(strings.SplitSeq(o.Remaining, ", ")), ", ")
	}
	return o
}

// addGuards adds the guards that other spellings and method overrides meet. The serving route stays.
func addGuards(m model, o, current outcome) outcome {
	old := m.asReleased()
	before, g := old.routing(), m.routing()
	switch {
	case g.isUnrouted || g.hasConflictingOverrides:
		return o
	case before.hasConflictingOverrides && o.Status == http.StatusBadRequest: // the loose route is on another host
		o.Forwarded = current.Forwarded
	case !old.explains(o, before.all()...) && !m.explains(o, g.all()...):
		return o
	}
	return m.enforce(o, g.all())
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

// rejectAmbiguousPath allows a 400 if dot segments or encoded separators change any of the routes.
func rejectAmbiguousPath(m model, o, current outcome) outcome {
	if current.Status == http.StatusBadRequest && m.isAmbiguous() {
		return outcome{Status: http.StatusBadRequest}
	}
	return o
}

// mergeLeadingSlashes merges them at the gateway, and allows a 400 at /v1/auth, if the second reading has a guard of its own.
func mergeLeadingSlashes(m model, o, current outcome) outcome {
	switch {
	case m.entry == gateway && strings.HasPrefix(o.Forwarded.Target, "//") && m.hasGuardedSecondReading():
		o.Forwarded.Target = "/" + strings.TrimLeft(o.Forwarded.Target, "/")
	case m.named != nil && current.Status == http.StatusBadRequest && m.hasGuardedSecondReading():
		return outcome{Status: http.StatusBadRequest}
	}
	return o
}

// keepLeadingSlashes undoes the release's merge or 400 if the first reading has gained the guards of the second.
func keepLeadingSlashes(m model, o, _ outcome) outcome {
	switch {
	case !m.asReleased().hasGuardedSecondReading() || m.hasGuardedSecondReading():
	case m.entry == gateway && o.Forwarded.Target != "":
		o.Forwarded.Target = m.path[:len(m.path)-len(strings.TrimLeft(m.path, "/"))] + strings.TrimLeft(o.Forwarded.Target, "/")
	case m.named != nil && o.Status == http.StatusBadRequest:
		return m.enforce(o, m.routing().all())
	}
	return o
}

// removePathHeaders removes a trusted proxy's path headers at the gateway, and rejects them at /v1/auth.
func removePathHeaders(m model, o, _ outcome) outcome {
	if m.named != nil && m.hasPathHeader() {
		return outcome{Status: http.StatusBadRequest}
	}
	o.Forwarded.Header = o.Forwarded.Header.Clone()
	for _, name := range append(pathHeaders, "X_Original_URL") {
		o.Forwarded.Header.Del(name)
	}
	return o
}

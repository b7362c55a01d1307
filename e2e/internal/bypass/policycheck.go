package bypass

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A PolicySearch sends generated requests through generated policies, and checks these rules:
//
//   - If an endpoint runs, the request has satisfied the guards of that endpoint's route, for every
//     host. See policyChecker.excuse for the exemptions.
//   - No bucket is charged twice.
//   - A plain request with a key is admitted, and is charged to no limits but its route's. With a
//     body, that holds unless a route has loose: true.
//   - Adding loose to a route admits no request that was rejected. It may only give a route to a
//     request that had none, if that route lists its method, or make a leading // harmless.
type PolicySearch struct {
	Deploy             Deployment
	Seed               uint64
	Policies, Requests int    // Requests is per policy
	Reference          string // as in Search
}

// Run is like Search.Run.
func (s PolicySearch) Run(ctx context.Context) (counts map[string]int, err error) {
	c := policyChecker{checker: newChecker(s.Reference)}
	var findings []error
	for n := 0; n < s.Policies && len(findings) < maxFindings; n++ {
		if c.Case, err = Generate(s.Seed, n, s.Requests, nil); err == nil {
			err = c.run(ctx, s.Deploy)
		}
		if err != nil {
			findings = append(findings, fmt.Errorf("policy %d of seed %d: %w", n, s.Seed, err))
		}
	}
	for _, result := range append(Endpoints(), "guarded", "plain", "still rejected") {
		if len(findings) == 0 && c.counts[result] == 0 {
			findings = append(findings, fmt.Errorf("no request had the result %s", result))
		}
	}
	return c.counts, errors.Join(findings...)
}

// A policyChecker judges the outcomes of one case at a time.
type policyChecker struct {
	checker
	Case
}

// run returns the first violation in c.Case.
func (c *policyChecker) run(ctx context.Context, deploy Deployment) error {
	rejected := map[int]Outcome{}
	err := c.sendAll(ctx, deploy, c.Policy, func(int) bool { return true }, func(i int, o Outcome) error {
		if !o.IsAdmitted {
			rejected[i] = o
		}
		return c.checkOutcome(c.Requests[i], o)
	})
	if err != nil {
		return err
	}
	wasRejected := func(i int) bool { return rejected[i].Status != 0 }
	return c.sendAll(ctx, deploy, c.loosened, wasRejected, func(i int, o Outcome) error {
		return c.checkLoosened(c.Requests[i], rejected[i], o)
	})
}

func (c *policyChecker) sendAll(ctx context.Context, deploy Deployment, p GeneratedPolicy, sends func(int) bool, check func(int, Outcome) error) error {
	front, err := deploy(p)
	if err != nil {
		return err
	}
	for i, r := range c.Requests {
		if !sends(i) {
			continue
		}
		o, err := front(ctx, r)
		if err == nil {
			err = check(i, o)
		}
		if err != nil {
			return fmt.Errorf("%w\n\tsent %q\n\tgot %d %q from %q, charged %s%v", err, r, o.Status, o.Body, o.Endpoint, o.Charged, p)
		}
	}
	return nil
}

func (c *policyChecker) checkLoosened(r Request, before, after Outcome) error {
	if after.IsAdmitted && strings.Contains(before.Body, "The path begins with //") {
		return c.checkOutcome(r, after) // the first reading has gained the guards of the second, which are checked here
	}
	c.charges(after)
	if !after.IsAdmitted {
		c.counts["still rejected"]++
		return nil
	}
	for i, route := range c.loosened.Routes {
		listsMethod := route.accepts(r.Method) || r.isPreflight && route.accepts(r.announced)
		if route.Loose != c.Policy.Routes[i].Loose && listsMethod && before.Status == http.StatusNotFound {
			c.counts["newly routed"]++
			return nil
		}
	}
	return fmt.Errorf("adding loose has admitted a request that got %d %q with the policy%v", before.Status, before.Body, c.Policy)
}

func (c *policyChecker) checkOutcome(r Request, o Outcome) error {
	charged := c.charges(o)
	for name, n := range charged {
		if n > 1 && name != perRouteLimit {
			return fmt.Errorf("the limit %s was charged %d times", name, n)
		}
	}
	if r.isPreflight && hasRequestLine(o.Forwarded) {
		c.counts["exempt preflight"]++
		o.Handler = "" // the handlers of Site say nothing about this policy's routes
		return errors.Join(c.listed("preflight"), carriesNothing(o))
	}
	if r.isPlain {
		if err := c.checkPlain(r, o, charged); err != nil {
			return err
		}
	}
	if o.Endpoint == "" {
		return nil
	}
	e, err := parseEndpoint(o.Endpoint)
	if err != nil {
		return err
	}
	c.counts[e.pattern]++
	own, sent := r.resource()
	if c.routeOf(own, e) == nil && !slices.ContainsFunc(withoutHosts(sent), func(spelling string) bool {
		return e.isSpelledBy(spelling) && (spelling == sent || spelling != e.path() || e.method != strings.ToUpper(r.Method))
	}) {
		return errors.New("a moved root has reached an endpoint without a route")
	}
	for _, host := range append([]string{own}, generatedHosts()...) {
		if route := c.routeOf(host, e); route != nil {
			if err := c.checkGuards(r, o, e, route, charged); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPlain checks a request that every application reads alike.
func (c *policyChecker) checkPlain(r Request, o Outcome, charged map[string]int) error {
	route := c.Policy.ExactRoute(r)
	isLoose := func(r Route) bool { return r.Loose == "true" }
	if route == nil || slices.Contains(route.Limits, closedLimit) ||
		(r.Body != "" || o.IsSubrequest && r.Method != http.MethodGet) && slices.ContainsFunc(c.Policy.Routes, isLoose) || r.Body != "" && route.HasSmallBody {
		return nil
	}
	c.counts["plain"]++
	if !o.IsAdmitted {
		return errors.New("a plain request was rejected")
	}
	for name, n := range charged {
		if !slices.Contains(route.Limits, name) || n > 1 {
			return fmt.Errorf("a plain request was charged to %s beyond its route", name)
		}
	}
	return nil
}

// checkGuards checks that r, for which the endpoint e of route ran, has satisfied its guards or has an excuse.
func (c *policyChecker) checkGuards(r Request, o Outcome, e endpoint, route *Route, charged map[string]int) error {
	check := func(guard string, isSatisfied bool) error {
		if isSatisfied {
			c.counts["guarded"]++
			return nil
		}
		excuse := c.excuse(r, o, e, route)
		if excuse == "" {
			return fmt.Errorf("an endpoint of route %s ran without its %s", route.Name, guard)
		}
		c.counts["exempt "+excuse]++
		return c.listed(excuse)
	}
	var errs []error
	if route.IsClosed {
		errs = append(errs, check("limit on anonymous callers", r.hasKey))
	}
	for _, l := range limitKinds() {
		if slices.Contains(route.Limits, l.name) && l.name != shadowLimit && (l.applies == nil || l.applies(e.method, e.path())) {
			errs = append(errs, check("limit "+l.name, charged[l.name] > 0 && (r.hasKey || !l.needsKey)))
		}
	}
	return errors.Join(errs...)
}

// excuse returns the exemption under which r, whose outcome is o, may skip a guard of route, or "".
func (c *policyChecker) excuse(r Request, o Outcome, e endpoint, route *Route) string {
	host, sent := r.resource()
	method, served := strings.ToUpper(r.Method), c.Policy.ExactRoute(r)
	if r.formMethod == e.method && (o.IsSubrequest || r.hidesFormMethod) {
		return "form-method"
	}
	hasOtherUpstream := func(a, b *Route) bool {
		return o.Forwarded != "" && a != nil && b != nil && a.IsElsewhere != b.IsElsewhere
	}
	own := c.routeOf(host, e)
	if own != route { // it is the route on another host
		isSeparate := func(other *Route) bool {
			return other != nil && (!route.sharesHost(other) || hasOtherUpstream(route, other))
		}
		if route.Loose == "false" || isSeparate(cmp.Or(own, served)) {
			return "other-host"
		}
	}
	for _, spelling := range withoutHosts(sent) {
		exact := c.Policy.route(host, method, Route{Path: path.Clean(spelling)}.segments())
		isOther := e.isSpelledBy(spelling) && (exact != own || e.method != method || spelling != e.path())
		if isOther && own != nil && (own.Loose == "false" || own.Loose == "" && hasOtherUpstream(own, exact)) {
			return "spelling"
		}
	}
	return ""
}

// withoutHosts returns a path, and what remains of it each time that a server takes a leading // for a host.
func withoutHosts(p string) []string {
	all := []string{p}
	for strings.HasPrefix(p, "//") {
		_, rest, _ := strings.Cut(strings.TrimLeft(p, "/"), "/")
		p = "/" + rest
		all = append(all, p)
	}
	return all
}

// routeOf returns the route of e on a host, or nil. As the manual says, an encoded slash separates
// segments for routes without parameters.
func (c *policyChecker) routeOf(host string, e endpoint) *Route {
	segments := Route{Path: e.pattern}.segments()
	if i := slices.IndexFunc(segments, isParam); i >= 0 {
		segments[i] = e.value
	}
	if route := c.Policy.route(host, e.method, segments); route != nil && slices.ContainsFunc(route.segments(), isParam) {
		return route
	}
	return c.Policy.route(host, e.method, Route{Path: e.path()}.segments())
}

// An endpoint is how an application has read a request.
type endpoint struct{ method, pattern, value string }

func parseEndpoint(header string) (endpoint, error) {
	words := append(strings.Fields(header), "", "")
	value, err := url.PathUnescape(words[2])
	if err != nil || !slices.Contains(Endpoints(), words[1]) {
		return endpoint{}, fmt.Errorf("%s is %q, expected METHOD PATTERN VALUE", endpointHeader, header)
	}
	return endpoint{strings.ToUpper(words[0]), words[1], value}, nil
}

func (e endpoint) path() string { return strings.Replace(e.pattern, "{id}", e.value, 1) }

// isSpelledBy reports whether a decoded path is that of e, if one ignores all that a spelling may add.
func (e endpoint) isSpelledBy(sent string) bool { return foldPath(sent) == foldPath(e.path()) }

var ignoredInPaths = regexp.MustCompile(`;[^/]*|\.json|#.*|[\x00- ]`)

func foldPath(p string) string {
	for decoded, err := p, error(nil); err == nil; decoded, err = url.PathUnescape(p) {
		if p = decoded; !strings.Contains(p, "%") {
			break
		}
	}
	return path.Clean("/" + ignoredInPaths.ReplaceAllString(strings.ToLower(strings.ReplaceAll(p, `\`, "/")), ""))
}

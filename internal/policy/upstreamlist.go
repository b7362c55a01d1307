package policy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
)

// This file parses and validates the entries of a route's upstreams that are written as mappings.

const (
	maxMappedUpstreams = 64 // the bits of Route.UpstreamsOf
	maxPriority        = 100
)

// An upstreamEntry is a mapping whose limits are not resolved yet.
type upstreamEntry struct {
	Upstream
	index  int
	at     position
	path   []string
	limits []value
}

func (a *builder) upstreamsField(r *Route) field {
	f := listField("upstreams",
		"backend servers or accounts, as URLs or mappings; h2c://HOST:PORT is HTTP/2 without TLS, as for gRPC",
		valueSpec{kind: "url"}, &r.Upstreams, "", ParseUpstream)
	var pending []*upstreamEntry
	f.item = func(i int) ([]field, func(position)) {
		e := &upstreamEntry{index: i, path: []string{"routes", r.Name, "upstreams", strconv.Itoa(i)}}
		pending = append(pending, e)
		return a.upstreamEntryFields(e), func(at position) {
			e.at = at
			if e.URL == nil {
				a.addErrorf(at, "%s requires url, such as url: https://api.openai.com", pathName(e.path))
				e.URL = &url.URL{}
			}
		}
	}
	f.setList = func(vs []value) []error {
		r.Upstreams, r.mappings = nil, nil
		if len(pending) > 0 {
			r.mappings = map[*url.URL]*Upstream{}
		}
		if a.upstreams == nil {
			a.upstreams = map[*Route][]*upstreamEntry{}
		}
		delete(a.upstreams, r)
		errs := make([]error, len(vs))
		for i, v := range vs {
			var u *url.URL
			if len(pending) > 0 && pending[0].index == i {
				e := pending[0]
				u, pending = e.URL, pending[1:]
				r.mappings[u], a.upstreams[r] = &e.Upstream, append(a.upstreams[r], e)
			} else {
				u, errs[i] = ParseUpstream(v.text)
			}
			if errs[i] == nil {
				r.Upstreams = append(r.Upstreams, u)
			}
		}
		return errs
	}
	return f
}

func (a *builder) upstreamEntryFields(e *upstreamEntry) []field {
	return []field{
		scalarField("url", "address of the upstream (required)", valueSpec{kind: "url"}, &e.URL, "", ParseUpstream),
		scalarField("name", "name in logs, metrics and the console (default: the URL's host)",
			nameSchema(), &e.Name, "", func(s string) (string, error) { return s, checkName(s) }),
		{
			name: "key", usage: "source of this upstream's API key, instead of upstream_key", optional: true,
			section: func() ([]field, func(position)) {
				k := &UpstreamKey{}
				return a.keySourceFields(k, "as for the route's upstream_key"), func(position) { e.Key = k }
			},
		},
		omitFromHashIf(headersField("headers to set on requests to this upstream, overriding the client's and the route's",
			&e.Headers), "map[]"),
		scalarField("priority", "order of preference; 1 is used first",
			integerSchema(1, maxPriority), &e.Priority, "1", strict.Whole(1, maxPriority)),
		{
			name: "limits", usage: "limits for the calls that it serves; requires a scheduler", schema: nameSchema(),
			setList: func(vs []value) []error { e.limits = vs; return nil },
			canon:   func() string { return fmt.Sprintf("%q", valueTexts(e.limits)) },
		},
		servedModelsField(&e.Upstream),
	}
}

// finishUpstreams validates r's mappings against its other fields, and sets their key headers.
func (a *builder) finishUpstreams(r *Route, at position) {
	entries := a.upstreams[r]
	switch {
	case len(entries) == 0:
	case len(r.Upstreams) > maxMappedUpstreams:
		a.addErrorf(at, "routes.%s has %d upstreams, expected at most %d if any is a mapping; split the route",
			r.Name, len(r.Upstreams), maxMappedUpstreams)
	case r.Kind == MCP && r.Scheduler != nil:
		a.addErrorf(at, "routes.%s has a scheduler and upstream mappings, but an MCP session must stay on its server; "+
			"use plain URLs, or one route per server", r.Name)
	}
	for i, e := range entries {
		where := pathName(e.path)
		if e.Key != nil {
			e.Key.Header = cmp.Or(e.Key.Header, r.keyHeader())
			a.finishKey(r, e.Key, fmt.Sprintf("upstreams.%d.key", e.index), e.at)
		}
		a.checkOwnHeaders(r, e)
		if e.Name != "" && slices.ContainsFunc(entries[:i], func(other *upstreamEntry) bool { return other.Name == e.Name }) {
			a.addErrorf(e.at, "%s has the name %s, like an earlier upstream; rename one", where, e.Name)
		}
		if len(e.Models) > 0 && !r.Kind.isLLM() {
			a.addErrorf(e.at, "%s has models, which requires kind openai or anthropic; set kind, or remove models", where)
		}
		if len(e.limits) > 0 && r.Scheduler == nil {
			a.addErrorf(e.at, "%s has limits, which require a scheduler to choose the upstream; "+
				"define one in schedulers, and set scheduler: NAME on the route", where)
		}
	}
}

// checkOwnHeaders rejects headers of e that would replace its key or the caller's identity.
func (a *builder) checkOwnHeaders(r *Route, e *upstreamEntry) {
	key := cmp.Or(e.Key, r.UpstreamKey, &UpstreamKey{})
	for _, name := range slices.Sorted(maps.Keys(e.Headers)) {
		switch {
		case name == key.Header:
			a.addErrorf(e.at, "%s sets %s in headers, but that header carries its key; remove it, and use the upstream's key field",
				pathName(e.path), name)
		case r.IdentityHeaders[name] != "":
			a.addErrorf(e.at, "%s sets %s in headers, and the route sets it in identity_headers; remove one", pathName(e.path), name)
		}
	}
}

// addUpstreamLimits resolves the limits of r's upstreams, and adds them to r.Scheduler.
func (a *builder) addUpstreamLimits(r *Route) {
	for _, e := range a.upstreams[r] {
		for _, name := range e.limits {
			l, err := a.findLimit(name.text)
			if err == nil {
				err = r.addUpstreamLimit(&e.Upstream, l)
			}
			a.reportValue(field{}, name, append(slices.Clip(e.path), "limits"), err)
		}
	}
}

func (r *Route) addUpstreamLimit(u *Upstream, l *Limit) error {
	const fix = "also lists the limit, which applies it to all upstreams; remove it there or here"
	switch {
	case slices.Contains(u.Limits, l):
		return errors.New("duplicate limit; list it only once")
	case r.Schedules(l) && !l.isPerUpstream:
		return fmt.Errorf("scheduler %s "+fix, r.Scheduler.Name)
	case slices.Contains(r.Limits, l):
		return errors.New("the route " + fix)
	}
	u.Limits = append(u.Limits, l)
	if r.Schedules(l) {
		return nil
	}
	l.isPerUpstream = true
	return r.Scheduler.addLimit(l)
}

// checkLearning ensures that each figure that an account reports has one limit to follow it.
func (r *Route) checkLearning() error {
	hasAccounts := len(r.mappings) > 0 && len(r.Upstreams) > 1
	for i, l := range r.Limits {
		if l.Learn == "" || !r.Schedules(l) {
			continue
		}
		own := r.UpstreamsOf(l)
		if own == 0 && hasAccounts {
			return fmt.Errorf("limit %s learns for all upstreams, but each account reports its own amount; "+
				"give each upstream its own limit with learn, or remove learn", l.Name)
		}
		for _, other := range r.Limits[:i] {
			theirs := r.UpstreamsOf(other)
			if r.Schedules(other) && l.learnsLike(other) && (own == 0 || theirs == 0 || own&theirs != 0) {
				return fmt.Errorf("limits %s and %s both learn %s from one upstream, which reports only one amount; "+
					"keep learn on the limit with the provider's period", other.Name, l.Name, l.Learn)
			}
		}
	}
	return nil
}

// checkAccountNames rejects a name that stands for two accounts in one scheduler, which would
// pause both together.
func (a *builder) checkAccountNames() {
	type account struct{ host, keyEnv, keyFile, headers string }
	type use struct {
		account
		route string
	}
	seen := map[[2]string]use{} // by scheduler and name
	for _, r := range a.routes {
		if r.Scheduler == nil || len(r.mappings) == 0 {
			continue
		}
		names := r.upstreamNames()
		for _, e := range a.upstreams[r] {
			key, name := cmp.Or(e.Key, r.UpstreamKey, &UpstreamKey{}), names[e.index]
			id := [2]string{r.Scheduler.Name, name}
			own := account{strings.ToLower(e.URL.Host), key.Env, key.File, fmt.Sprintf("%q", e.Headers)}
			if first, ok := seen[id]; !ok {
				seen[id] = use{own, r.Name}
			} else if first.account != own {
				a.addErrorf(e.at, "%s is named %s, like an upstream of route %s with another host or key, or other headers, "+
					"so scheduler %s would pause both together; set a different name on one",
					pathName(e.path), name, first.route, r.Scheduler.Name)
			}
		}
	}
}

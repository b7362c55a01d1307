package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// The rule: whenever a limited handler runs, its limit was charged, and all spellings that reach one
// handler with the same parameters share one bucket. This file checks it for one router, and
// routers_test.go has the routers.

var seed = flag.Uint64("seed", 1, "the seed of the generated requests")

const spellingsPerPath = 40

// A route is a limited handler.
type route struct {
	paths  []string       // plain spellings
	body   *regexp.Regexp // finds the handler's output; a group captures the parameter that its keys contain
	rules  []string       // those that it must charge, sorted
	isGRPC bool
}

// A spelling is one way to write a request for a route.
type spelling struct {
	method, target string
	override       string // the value of X-HTTP-Method-Override
	isGRPC         bool
}

func (s spelling) String() string {
	return strings.TrimSpace(s.method + " " + s.target + " " + s.override)
}

func (s spelling) request() *http.Request {
	r := httptest.NewRequest(s.method, s.target, strings.NewReader("\x00\x00\x00\x00\x00")) // an empty gRPC message
	r.Header.Set("X-Customer", "ann")
	r.Header.Set("X-Api-Key", "ann")
	r.Header.Set("X-Http-Method-Override", s.override)
	if s.isGRPC {
		r.ProtoMajor, r.ProtoMinor = 2, 0
		r.Header.Set("Content-Type", "application/grpc")
	}
	return r
}

// spellings returns the plain spelling of each path, and others with up to three changes.
func (r *route) spellings(random *rand.Rand) (all []spelling) {
	for _, path := range r.paths {
		for i := range spellingsPerPath {
			s := spelling{method: http.MethodGet, target: path, isGRPC: r.isGRPC}
			if r.isGRPC {
				s.method = http.MethodPost
			}
			if i > 0 {
				s = s.changed(i%changeKinds, random) // every kind occurs, whatever the seed
			}
			for range random.IntN(3) * min(1, i/(2*changeKinds)) {
				s = s.changed(random.IntN(changeKinds), random)
			}
			all = append(all, s)
		}
	}
	return all
}

const changeKinds = 9

// pathUnit matches an escape, or a character other than a slash.
var pathUnit = regexp.MustCompile(`%..|[^/]`)

func (s spelling) changed(kind int, random *rand.Rand) spelling {
	path, query, _ := strings.Cut(s.target, "?")
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	replace := func(what *regexp.Regexp, with func(string) string) {
		found := what.FindAllStringIndex(path, -1)
		at := found[random.IntN(len(found))]
		path = path[:at[0]] + with(path[at[0]:at[1]]) + path[at[1]:]
	}
	switch kind {
	case 0:
		path += "/"
	case 1:
		replace(regexp.MustCompile("/"), func(string) string { return "//" })
	case 2:
		replace(regexp.MustCompile("/"), func(string) string { return pick("/./", "/x/../", "/%2e/", "/x/%2E%2e/", "/x%2F../") })
	case 3:
		replace(pathUnit, func(unit string) string {
			decoded, _ := url.PathUnescape(unit)
			return fmt.Sprintf(pick("%%%02x", "%%%02X"), decoded)
		})
	case 4:
		path += pick(".json", ".xml", ".")
	case 5:
		replace(pathUnit, strings.ToUpper)
	case 6:
		s.method = http.MethodHead
	case 7:
		s.method, s.override = http.MethodPost, pick(http.MethodGet, http.MethodHead)
	case 8:
		s.method, query = http.MethodPost, "_method=GET"
	}
	s.target = strings.TrimSuffix(path+"?"+query, "?")
	return s
}

// A checker sends requests one at a time, and sees what its fleet charges for them.
type checker struct {
	t               *testing.T
	fleet           *noria.Fleet
	charged, denied []string // the keys of the current request
	rejections      string   // the bodies of the current spelling's rejected requests
}

func newChecker(t *testing.T) *checker {
	t.Helper()
	c := &checker{t: t, fleet: noriatest.Start(t)}
	c.fleet.OnDecision(func(key string, _ noria.Limit, d noria.Decision, _ time.Duration) {
		switch {
		case !d.Allowed:
			c.denied = append(c.denied, key)
		case c.fleet.LimitName(key) != "stricter-search": // the shop's dry run is charged only while it has tokens
			c.charged = append(c.charged, key)
		}
	})
	return c
}

// check returns the first violation of the rule in service, or an error if a route's handler never runs.
func (c *checker) check(service http.Handler, routes []route) error {
	buckets := map[string]string{} // by handler and parameter
	random := rand.New(rand.NewPCG(*seed, 0))
	for _, sent := range routes {
		hasRun := false
		for _, s := range sent.spellings(random) {
			c.rejections = ""
			body, charged := c.send(service, s)
			for _, r := range routes { // a spelling may reach another route
				if r.body.MatchString(c.rejections) {
					return fmt.Errorf("seed %d: %v: the handler ran after a rejection", *seed, s)
				}
				if output := r.body.FindStringSubmatch(body); output != nil {
					hasRun = hasRun || r.body == sent.body
					if err := c.checkCharges(&r, strings.Join(output[1:], ""), charged, buckets); err != nil {
						return fmt.Errorf("seed %d: %v: %w", *seed, s, err)
					}
				}
			}
		}
		if !hasRun {
			return fmt.Errorf("the handler of %s never ran", sent.paths[0])
		}
	}
	return nil
}

func (c *checker) checkCharges(r *route, parameter string, charged []string, buckets map[string]string) error {
	var rules []string
	for _, key := range charged {
		rules = append(rules, c.fleet.LimitName(key))
	}
	if slices.Sort(rules); !slices.Equal(rules, r.rules) {
		return fmt.Errorf("the handler ran, but charged %q instead of %q", rules, r.rules)
	}
	if decoded, err := url.PathUnescape(parameter); err == nil {
		parameter = decoded
	}
	id, keys := r.paths[0]+" "+parameter, strings.Join(charged, " ")
	if earlier, ok := buckets[id]; ok && earlier != keys {
		return fmt.Errorf("charged the buckets %q, but another spelling charged %q", keys, earlier)
	}
	buckets[id] = keys
	return nil
}

// send returns the response's body and the charged keys. It refills spent limits, so that each spelling can reach its handler.
func (c *checker) send(service http.Handler, s spelling) (body string, charged []string) {
	w := httptest.NewRecorder()
	c.charged, c.denied = nil, nil
	service.ServeHTTP(w, s.request())
	charged = c.charged
	for _, key := range c.denied {
		if err := c.fleet.Reset(c.t.Context(), key); err != nil {
			c.t.Fatal(err)
		}
	}
	switch {
	case len(c.denied) > 0:
		c.rejections += w.Body.String()
		return c.send(service, s)
	case w.Code == http.StatusOK && w.Body.Len() == 0 && s.method != http.MethodGet && !s.isGRPC:
		s.method = http.MethodGet // echo drops the output for a HEAD, so ask which handler it ran
		body, _ = c.send(service, s)
		return body, charged
	}
	return w.Body.String(), charged
}

// arrangements returns every subset of options' names, in every order.
func arrangements[T any](options map[string]T) [][]string {
	all := [][]string{nil}
	for i := 0; i < len(all); i++ {
		for _, name := range slices.Sorted(maps.Keys(options)) {
			if !slices.Contains(all[i], name) {
				all = append(all, append(slices.Clone(all[i]), name))
			}
		}
	}
	return all
}

// subsets returns every subset of options' names.
func subsets[T any](options map[string]T) [][]string {
	return slices.DeleteFunc(arrangements(options), func(names []string) bool { return !slices.IsSorted(names) })
}

package bypass

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

// maxFindings ends a search.
const maxFindings = 10

// A Search sends generated requests through a front, one at a time.
type Search struct {
	Front    Front
	Seed     uint64
	Requests int

	// Reference is the text of the security reference. Only the exemptions in its table are accepted.
	Reference string
}

// Run returns the violations, and how many requests had each kind of result. It is also an error if
// a handler never runs, because the search would then prove nothing about it.
func (s Search) Run(ctx context.Context) (counts map[string]int, err error) {
	c := newChecker(s.Reference)
	for _, target := range []string{"/users/spent", "/shops/a/items/spent"} {
		o, err := s.Front(ctx, Request{Method: "GET", Target: target, Host: "www.test", Headers: []string{"X-Forwarded-For: 192.0.2.1"}})
		if err != nil {
			return nil, err
		}
		c.counts[o.Handler]++
	}
	var findings []error
	g := grammar{random: rand.New(rand.NewPCG(s.Seed, 0)), paths: sitePaths()} //nolint:gosec // a seed must repeat its requests
	for i := 0; i < s.Requests && len(findings) < maxFindings; i++ {
		r := g.request()
		o, err := s.Front(ctx, r)
		if err != nil {
			return c.counts, fmt.Errorf("request %d, %q: %w", i, r, err)
		}
		if err := c.check(r, o); err != nil {
			findings = append(findings, fmt.Errorf("request %d of seed %d: %w\n\tsent %q\n\tgot %d %q", i, s.Seed, err, r, o.Status, o.Body))
		}
	}
	for _, name := range handlers() {
		if len(findings) == 0 && c.counts[name] == 0 {
			findings = append(findings, fmt.Errorf("the handler %s never ran for a charged request", name))
		}
	}
	return c.counts, errors.Join(findings...)
}

// A checker judges outcomes. It shares no code with the product.
type checker struct {
	reference string
	remaining map[string]int64 // the lowest that each limit has reported
	counts    map[string]int
}

func newChecker(reference string) checker {
	return checker{reference: reference, remaining: map[string]int64{}, counts: map[string]int{}}
}

func (c *checker) check(r Request, o Outcome) error {
	charged := c.charges(o)
	isCharged := charged["members"]+charged["admins"] > 0
	if strings.Contains(o.Body, "urn:noria:problem:bad-request") {
		c.counts["rejected target"]++
		if r.isOrdinary {
			return errors.New("an ordinary target was rejected")
		}
	}
	if seen := o.Header.Get(forgeryHeader); seen != "" || strings.Contains(o.Forwarded, forgery) {
		return fmt.Errorf("the application got a client's identity header: %q", seen+o.Forwarded)
	}
	if r.isPreflight && hasRequestLine(o.Forwarded) {
		c.counts["exempt preflight"]++
		return errors.Join(c.listed("preflight"), carriesNothing(o))
	}
	switch {
	case o.Handler == "":
		return nil
	case r.hasKey && isCharged:
		c.counts[o.Handler]++
		return nil
	case o.Handler == "strict" && !spellsStrict(r):
		c.counts["exempt spelling"]++
		return c.listed("spelling")
	}
	return fmt.Errorf("the handler %s ran; identified: %t, charged: %t", o.Handler, r.hasKey, isCharged)
}

var limitItem = regexp.MustCompile(`"([\w-]+)";r=(\d+)`)

// charges counts the buckets of each limit in o that have less left than ever before.
func (c *checker) charges(o Outcome) map[string]int {
	charged, before := map[string]int{}, maps.Clone(c.remaining)
	for _, m := range limitItem.FindAllStringSubmatch(o.Charged, -1) {
		left, _ := strconv.ParseInt(m[2], 10, 64) // 0 fails the next request
		if lowest, ok := before[m[1]]; !ok || left < lowest || m[1] == perRouteLimit {
			c.remaining[m[1]] = left
			charged[m[1]]++
		}
	}
	return charged
}

func (c *checker) listed(exemption string) error {
	if !strings.Contains(c.reference, "\n| `"+exemption+"` |") {
		return fmt.Errorf("the security reference lists no exemption %q", exemption)
	}
	return nil
}

// spellsStrict reports whether r's path has the segment that the route strict matches.
func spellsStrict(r Request) bool {
	u, err := url.ParseRequestURI(r.Target)
	return err != nil || u.Opaque != "" || strings.Contains(u.Path+"/", "/strict/")
}

var cargo = regexp.MustCompile(`(?i)payload|\n(Upgrade|Cookie|Authorization|X-Api-Key|X-Route-Secret|Transfer-Encoding):`)

// carriesNothing checks a forwarded preflight and its response.
func carriesNothing(o Outcome) error {
	sent := o.Forwarded[max(strings.LastIndex(o.Forwarded, "OPTIONS "), 0):] // an earlier body may have arrived late
	if found := cargo.FindString(sent); found != "" {
		return fmt.Errorf("a preflight forwarded %q", found)
	}
	if line, _, _ := strings.Cut(sent, "\n"); strings.Contains(line, "?") && o.Handler == "private" {
		return errors.New("a preflight forwarded its query on a route that requires a key")
	}
	if o.Status == http.StatusSwitchingProtocols || o.Header.Get("X-Guarded") != "" || strings.Contains(o.Body, "secret") {
		return errors.New("a preflight returned more than its status and CORS headers")
	}
	return nil
}

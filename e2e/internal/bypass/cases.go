package bypass

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
)

// A Case is a generated policy with generated requests.
type Case struct {
	Policy   GeneratedPolicy
	Requests []Request

	advisories []advisory
	loosened   GeneratedPolicy // Policy with loose on one more route, if it has any without
}

// An advisory says that requests for a route can reach the application through another one, without a limit.
type advisory struct {
	through, route, limit string
	loosen                string // the route that should be loose, or "" if through should have the limit
}

// Generate returns case number n of a seed. Even numbers follow all advisories, so that their policies have none.
func Generate(seed uint64, n, requests int) (Case, error) {
	random := rand.New(rand.NewPCG(seed, uint64(n))) //nolint:gosec // a seed must repeat its cases
	c := Case{Policy: generatePolicy(random)}
	for round := 0; ; round++ {
		var err error
		if c.advisories, err = advisoriesOf(c.Policy); err != nil {
			return c, err
		}
		if len(c.advisories) == 0 || n%2 == 1 {
			break
		}
		if round == 100 {
			return c, fmt.Errorf("following the advisories does not end them: %v%v", c.advisories, c.Policy)
		}
		c.advisories[0].follow(c.Policy)
	}
	c.loosened = c.Policy.clone()
	for _, i := range random.Perm(len(c.Policy.Routes)) {
		if !c.Policy.Routes[i].Loose {
			c.loosened.Routes[i].Loose = true
			break
		}
	}
	g := grammar{random: random}
	for _, pattern := range Endpoints() {
		weight := 1
		if strings.HasPrefix(pattern, c.Policy.focus) {
			weight = 6
		}
		for range weight {
			g.paths = append(g.paths, strings.ReplaceAll(pattern[1:], "{id}", "{}"))
		}
	}
	client := fmt.Sprintf("192.0.2.%d", n%256) // one for all cases would exceed the preflight limit on a fast machine
	for range requests {
		c.Requests = append(c.Requests, g.endpointRequest(client))
	}
	return c, nil
}

var bypassAdvisory = regexp.MustCompile(`^route (\w+) lets .*? route (\w+).* without limit ([\w-]+); (?:set loose: true on route (\w+))?`)

// advisoriesOf returns what noria config check says about bypasses.
func advisoriesOf(p GeneratedPolicy) (all []advisory, err error) {
	parsed, err := policy.Parse("noria.yaml", []byte(p.Text("keys.yaml", "http://app")), nil)
	if err != nil {
		return nil, fmt.Errorf("%w%v", err, p)
	}
	for _, text := range parsed.Advisories() {
		m := bypassAdvisory.FindStringSubmatch(text)
		if m == nil {
			return nil, fmt.Errorf("unexpected advisory %q%v", text, p)
		}
		all = append(all, advisory{through: m[1], route: m[2], limit: m[3], loosen: m[4]})
	}
	return all, nil
}

// follow changes the routes of p.
func (a advisory) follow(p GeneratedPolicy) {
	if a.loosen != "" {
		p.named(a.loosen).Loose = true
		return
	}
	r := p.named(a.through)
	r.Limits = append(r.Limits, a.limit)
}

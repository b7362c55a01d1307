package bypass

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// A Case is a generated policy with generated requests.
type Case struct {
	Policy   GeneratedPolicy
	Requests []Request

	loosened GeneratedPolicy // Policy with loose: true on one more route, if it has any without loose
}

// Generate returns case number n of a seed. Only every fourth policy mentions loose. edit, if not
// nil, may change each route before the policy's errors are fixed.
func Generate(seed uint64, n, requests int, edit func(*Route)) (Case, error) {
	random := rand.New(rand.NewPCG(seed, uint64(n))) //nolint:gosec // a seed must repeat its cases
	setsLoose := n%4 == 3
	c := Case{Policy: generatePolicy(random, setsLoose)}
	for i := 0; edit != nil && i < len(c.Policy.Routes); i++ {
		edit(&c.Policy.Routes[i])
	}
	if err := c.Policy.fixErrors(random, setsLoose); err != nil {
		return c, err
	}
	c.loosened = c.Policy.clone()
	for _, i := range random.Perm(len(c.Policy.Routes)) {
		if c.Policy.Routes[i].Loose == "" {
			c.loosened.Routes[i].Loose = "true"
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

// The errors that a generated policy may have.
var (
	otherHost = regexp.MustCompile(`route (\w+) lets requests for route (\w+) with another Host .* without (?:limit )?([\w-]+);`)
	deadLimit = regexp.MustCompile(`the condition of limit ([\w-]+) is false for all requests on the routes`)
)

// fixErrors follows the advice in p's errors until it is valid, with and without upstreams.
func (p GeneratedPolicy) fixErrors(random *rand.Rand, maySetLoose bool) error {
	for range 100 {
		_, err := policy.Parse("noria.yaml", []byte(p.Text("keys.yaml", "")), nil)
		if err == nil {
			_, err = policy.Parse("noria.yaml", []byte(p.Text("keys.yaml", anyUpstream)), nil)
		}
		if err == nil {
			return nil
		}
		if m := deadLimit.FindStringSubmatch(err.Error()); m != nil {
			p.removeLimit(m[1])
			continue
		}
		m := otherHost.FindStringSubmatch(err.Error())
		if m == nil {
			return fmt.Errorf("%w%v", err, p)
		}
		switch open, guarded, guard := p.named(m[1]), p.named(m[2]), m[3]; {
		case maySetLoose && random.IntN(2) == 0:
			guarded.Loose, guarded.lacksLocation = "false", false
		case guard == "credentials":
			open.IsClosed = true
		case slices.Contains(open.Limits, guard): // its condition is false for the methods of that route
			p.removeLimit(guard)
		default:
			open.Limits = append(open.Limits, guard)
		}
	}
	return fmt.Errorf("following the errors does not end them%v", p)
}

func (p GeneratedPolicy) removeLimit(name string) {
	for i := range p.Routes {
		p.Routes[i].Limits = slices.DeleteFunc(p.Routes[i].Limits, func(listed string) bool { return listed == name })
	}
}

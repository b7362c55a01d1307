package bypass

import "math/rand/v2"

// SiteRequests returns the first n requests that a Search with this seed generates for Site.
func SiteRequests(seed uint64, n int) []Request {
	g := grammar{random: rand.New(rand.NewPCG(seed, 0)), paths: sitePaths()} //nolint:gosec // a seed must repeat its requests
	requests := make([]Request, n)
	for i := range requests {
		requests[i] = g.request()
	}
	return requests
}

package policy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// manyRoutes returns a policy with n limits and n routes.
func manyRoutes(n int) []byte {
	var limits, routes strings.Builder
	for i := range n {
		fmt.Fprintf(&limits, "  limit-%d:\n    key: [identity.id]\n    limit: %d/s burst 200\n", i, i%100+1)
		fmt.Fprintf(&routes,
			"  route-%d:\n    path: /api/route-%d\n    upstreams: [\"http://10.0.0.1:8000\"]\n    limits: [limit-%d]\n", i, i, i)
	}
	return []byte("identities: {keys: {}}\nlimits:\n" + limits.String() + "routes:\n" + routes.String())
}

func TestLargePolicy(t *testing.T) {
	testtier.Slow(t)
	const n = 3000
	p, err := Parse("f", manyRoutes(n), nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(p.Limits) != n || len(p.Routes) != n {
		t.Errorf("%d limits and %d routes, want %d of each", len(p.Limits), len(p.Routes), n)
	}
	if r := p.Route("", "GET", "/api/route-2999/x"); r == nil || r.Name != "route-2999" || r.Limits[0].Name != "limit-2999" {
		t.Errorf("the request takes %+v", r)
	}
}

func BenchmarkParseLarge(b *testing.B) {
	for _, n := range []int{100, 1000, 10_000} {
		text := manyRoutes(n)
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := Parse("f", text, nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

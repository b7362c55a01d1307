package rls

import (
	"cmp"
	"net/http"

	corepb "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/noriahq/noria/transport/internal/describe"
)

// Headers are the names of the headers that Envoy adds to a response. They describe the limit that denied the
// request, or else the limit with the fewest tokens left. The defaults differ from X-RateLimit-Limit, -Remaining and
// -Reset, because Envoy adds those itself if its filter has enable_x_ratelimit_headers.
type Headers struct {
	Limit     string // burst of the limit; default: RateLimit-Limit
	Remaining string // tokens that are left; default: RateLimit-Remaining
	Reset     string // seconds until the bucket is full; default: RateLimit-Reset

	// Brief leaves out all headers but these three, as Envoy's ratelimit service does. RateLimit-Policy, RateLimit and
	// X-RateLimit-Type show the names of limits, which a gateway makes of the names of its namespaces and routes.
	Brief bool

	// Off turns all response headers off, including RateLimit-Policy, RateLimit, X-RateLimit-Type and Retry-After.
	Off bool
}

// withDefaults returns h with defaults in place of empty names.
func (h Headers) withDefaults() Headers {
	for _, one := range []struct {
		name      *string
		byDefault string
	}{{&h.Limit, "RateLimit-Limit"}, {&h.Remaining, "RateLimit-Remaining"}, {&h.Reset, "RateLimit-Reset"}} {
		*one.name = cmp.Or(*one.name, one.byDefault)
	}
	return h
}

// headers returns the headers that Envoy should add: those of api.WriteHeaders in the same order, with three of them
// renamed.
func (q *evaluation) headers(names *Headers) (all []*corepb.HeaderValue) {
	if names.Off {
		return nil
	}
	h := http.Header{}
	q.writeHeaders(h)
	renamed := [][2]string{
		{"RateLimit-Policy", "RateLimit-Policy"},
		{"RateLimit", "RateLimit"},
		{"X-RateLimit-Limit", names.Limit},
		{"X-RateLimit-Remaining", names.Remaining},
		{"X-RateLimit-Reset", names.Reset},
		{"X-RateLimit-Type", "X-RateLimit-Type"},
		{"Retry-After", "Retry-After"},
	}
	if names.Brief {
		renamed = renamed[2:5]
	}
	for _, one := range renamed {
		if text := h.Get(one[0]); text != "" {
			all = append(all, &corepb.HeaderValue{Key: one[1], Value: text})
		}
	}
	return all
}

// writeHeaders sets the headers for the limits that may deny and whose buckets have answered. If another quota allows
// the request, it leaves out quotas that are used up, because the client does not have to wait for them.
func (q *evaluation) writeHeaders(h http.Header) {
	var (
		met    []describe.Applied
		denied = q.denied()
	)
	for i := range q.items {
		it := &q.items[i]
		if (it.kind == hard || it.kind == quota && (denied || !it.over)) && (it.answered || it.over) {
			met = append(met, describe.Applied{Name: it.label, Limit: it.bucket, Decision: it.decision})
		}
	}
	describe.WriteHeaders(h, met)
}

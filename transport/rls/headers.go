package rls

import (
	"cmp"
	"net/http"

	corepb "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/noriahq/noria/internal/problem"
)

// Headers names the response headers that Envoy adds. They describe the denying limit, or else the
// one with the fewest tokens. The defaults avoid X-RateLimit-*, which Envoy itself adds under
// enable_x_ratelimit_headers.
type Headers struct {
	Limit     string // burst of the limit; default: RateLimit-Limit
	Remaining string // tokens that are left; default: RateLimit-Remaining
	Reset     string // seconds until the bucket is full; default: RateLimit-Reset

	// Brief sends only these three, like Envoy's service. The others expose limit names, which
	// gateways derive from namespaces and routes.
	Brief bool

	// Off turns all response headers off, including RateLimit-Policy, RateLimit, X-RateLimit-Type and Retry-After.
	Off bool
}

func (h Headers) withDefaults() Headers {
	for _, one := range []struct {
		name      *string
		byDefault string
	}{{&h.Limit, "RateLimit-Limit"}, {&h.Remaining, "RateLimit-Remaining"}, {&h.Reset, "RateLimit-Reset"}} {
		*one.name = cmp.Or(*one.name, one.byDefault)
	}
	return h
}

// headers returns those of problem.WriteHeaders, in order, with three renamed.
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

// writeHeaders describes the enforced limits whose levels are known. It omits exhausted quotas if
// another allows the request, since the client need not wait.
func (q *evaluation) writeHeaders(h http.Header) {
	var (
		applied []problem.Applied
		denied  = q.denied()
	)
	for i := range q.items {
		it := &q.items[i]
		if (it.kind == hard || it.kind == quota && (denied || !it.over)) && (it.hasLevel || it.over) {
			applied = append(applied, problem.Applied{Name: it.label, Limit: it.bucket, Decision: it.decision})
		}
	}
	problem.WriteHeaders(h, applied)
}

package policy

import (
	"strings"
	"testing"
)

// It is an error if another Host takes a route's requests to the same application without a guard.
func TestOtherHostIsAnError(t *testing.T) {
	const evaded = "route a lets requests for route b with another Host reach the same upstream without "
	for routes, want := range map[string]string{
		`a: {UP}, b: {UP, path: /x, hosts: h, limits: [l]}`:                                             evaded + "limit l; give both routes the same hosts.* different hosts.* loose: false on route b",
		`a: {UP}, b: {UP, path: /x, hosts: h, loose: true, limits: [l]}`:                                evaded,
		`a: {}, b: {hosts: h, limits: [l]}`:                                                             evaded,
		`a: {UP}, b: {UP, hosts: h, anonymous: deny}`:                                                   evaded + "credentials",
		`a: {UP, hosts: "*.g"}, b: {UP, limits: [l]}`:                                                   evaded + "limit l",
		`a: {UP, hosts: [g, h]}, b: {UP, hosts: h, path: /x, limits: [l]}`:                              evaded,
		`a: {UP, hosts: "*.g"}, b: {UP, hosts: h.g, limits: [l]}`:                                       evaded,
		`a: {UP, hosts: h.g}, b: {UP, hosts: "*.g", limits: [l]}`:                                       evaded,
		`a: {UP, path: /x/y}, b: {UP, hosts: h, path: "/{x}", limits: [l]}`:                             evaded,
		`a: {UP, hosts: g, methods: HEAD}, b: {UP, methods: GET, limits: [l]}`:                          evaded,
		`a: {UP, methods: POST}, b: {UP, hosts: h, methods: DELETE, limits: [l]}`:                       evaded,
		`a: {UP, loose: false, limits: [reads]}, b: {UP, hosts: h, limits: [reads]}`:                    evaded + "limit reads",
		`a: {UP, upstream_host: keep}, b: {UP, hosts: h, upstream_host: h, limits: [l]}`:                evaded,
		`a: {upstreams: 'http://UP:80/'}, b: {UP, hosts: h, limits: [l]}`:                               evaded,
		`a: {UP}, b: {UP, hosts: h, limits: [deletes]}`:                                                 evaded + "limit deletes",
		`a: {upstreams: 'http://localhost'}, b: {upstreams: 'http://127.0.0.1', hosts: h, limits: [l]}`: evaded,
		`a: {upstreams: 'http://localhost'}, b: {upstreams: 'http://[::1]', hosts: h, limits: [l]}`:     evaded,
		`a: {UP, hosts: h}, b: {UP, path: /x, hosts: h, limits: [l]}`:                                   "",
		`a: {UP, hosts: g}, b: {UP, hosts: h, limits: [l]}`:                                             "",
		`a: {UP}, b: {UP, hosts: h, loose: false, limits: [l]}`:                                         "",
		`a: {UP, limits: [l]}, b: {UP, hosts: h, limits: [l]}`:                                          "",
		`a: {UP, limits: [reads]}, b: {UP, hosts: h, limits: [reads]}`:                                  "",
		`a: {UP, anonymous: deny}, b: {UP, hosts: h, anonymous: deny}`:                                  "",
		`a: {UP}, c: {UP, path: /x, limits: [l]}, b: {UP, hosts: h, path: /x, limits: [l]}`:             "",
		`a: {UP}, b: {UP, hosts: h, limits: [s]}`:                                                       "",
		`a: {upstreams: 'http://other'}, b: {UP, hosts: h, limits: [l]}`:                                "",
		`a: {upstreams: 'http://up/base'}, b: {UP, hosts: h, limits: [l]}`:                              "",
		`a: {UP, path: /y}, b: {UP, hosts: h, path: /x, limits: [l]}`:                                   "",
		`a: {UP, hosts: g, methods: GET}, b: {UP, methods: PUT, limits: [l]}`:                           "",
		`a: {UP, upstream_host: g}, b: {UP, hosts: h, upstream_host: h, limits: [l]}`:                   "",
		`a: {UP, methods: PUT}, b: {UP, hosts: h, methods: [GET, PUT], limits: [reads]}`:                "",
		`a: {UP, hosts: g, methods: POST}, b: {UP, methods: DELETE, limits: [l]}, c: {UP, path: /c}`:    "",
	} {
		text := strings.NewReplacer("UP,", "upstreams: 'http://up',", "UP}", "upstreams: 'http://up'}").Replace(routes)
		limits := ""
		for name, limit := range map[string]string{
			"l": "", "s": "shadow: true", "reads": `when: 'method in ["GET", "HEAD"]'`, "deletes": `when: 'method == "DELETE"'`,
		} {
			if strings.Contains(routes, "["+name+"]") {
				limits += name + ": {limit: 1/s, " + limit + "}, "
			}
		}
		wantFinding(t, "identities: {keys: {}, anonymous: allow}\nlimits: {"+limits+"}\nroutes: {"+text+"}", want)
	}
}

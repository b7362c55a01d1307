package gateway_test

import (
	"net/http"
	"testing"
	"testing/synctest"
)

// sessionServer returns an MCP server that knows only one session, whose ID is own.
func sessionServer(own string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("Mcp-Session-Id") {
		case "": // initialize
			w.Header().Set("Mcp-Session-Id", own)
		case own:
			w.Header().Set("Mcp-Session-Id", own)
			if r.Header.Get("X-Busy") != "" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	})
}

func TestSessionsAreStickyAcrossNodes(t *testing.T) {
	const policy = `routes: {mcp: {path: /, kind: mcp, upstreams: ["http://one", "http://two", "http://three"]}}`
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b")
		up := hosts{"one": sessionServer("1"), "two": sessionServer("2.x"), "three": sessionServer("3")}
		first, second := newFixtureAt(t, c.Node("a"), policy, up), newFixtureAt(t, c.Node("b"), policy, up)
		ids := map[string]bool{}
		for range 6 {
			res, _ := first.do("POST", "/", `{"id":1,"method":"initialize"}`)
			ids[res.Header.Get("Mcp-Session-Id")] = true
		}
		if len(ids) != 3 {
			t.Errorf("the sessions are %v, want one at each server", ids)
		}
		for id := range ids {
			for _, r := range []*fixture{first, second, first, second} {
				for _, method := range []string{"GET", "POST"} {
					res, _ := r.do(method, "/", `{"id":1,"method":"ping"}`, "Mcp-Session-Id", id)
					if got := res.Header.Get("Mcp-Session-Id"); res.StatusCode != http.StatusOK || got != id {
						t.Errorf("%s in session %s: %d in %q", method, id, res.StatusCode, got)
					}
				}
			}
			if res, _ := first.do("POST", "/", `{"id":1,"method":"ping"}`, "Mcp-Session-Id", id,
				"X-Busy", "1"); res.StatusCode != http.StatusServiceUnavailable {
				t.Errorf("a server that is busy: %d, want its own response, not that of a server without the session", res.StatusCode)
			}
		}
		gone := newFixtureAt(t, c.Node("a"), policy, hosts{"one": sessionServer("1"), "two": nil, "three": nil})
		lost := 0
		for id := range ids {
			if res, _ := gone.do("POST", "/", `{"id":1,"method":"ping"}`, "Mcp-Session-Id", id); res.StatusCode != http.StatusOK {
				lost++
			}
		}
		if lost != 2 {
			t.Errorf("%d sessions are lost with two of three servers", lost)
		}
		if res, _ := first.do("POST", "/", `{"id":1,"method":"ping"}`, "Mcp-Session-Id", "unknown"); res.StatusCode != http.StatusNotFound {
			t.Errorf("an unknown session: %d", res.StatusCode)
		}
	})
}

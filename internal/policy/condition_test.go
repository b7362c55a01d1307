package policy

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Route.Meet collects the limits that apply to a request, and their keys, in a Met.

func TestConditionEvaluation(t *testing.T) {
	a := requestOf(t, "POST /a/b%2Fc?q=%ff&empty&a%20b=c", "X-Plan: free", "Accept: x", "Cookie: a=1",
		"Cookie: b = 2 ;;c", "from 2001:db8::1", "attribute beta=yes")
	for when, want := range map[string]bool{
		`header["X-Plan"] == "free"`: true, `header["X-PLAN"] != "free"`: false, `header["X-" + "Plan"].startsWith("f")`: true,
		`"X-Plan" in header`: true, `"X-Other" in header`: false, `header.Accept == "x"`: true, `header.exists(k, k == "x-plan")`: true,
		`has(header.Accept)`: true, `has(header.other)`: false, `has(identity.attributes.beta)`: true,
		`has(identity.attributes.Beta)`:       false,
		`has({"a": 1}.a) && !has({"a": 1}.b)`: true, `has(query.empty) && query.empty == ""`: true, `has(query.other)`: false,
		`query["a b"] == "c"`: true, `query.q.matches("^.$") && size(query.q) == 1`: true, `size(query) == 3`: true,
		`cookie.a == "1" && cookie.b == "2" && "c" in cookie`: true, `segment[3] == "c" && segment[4] == ""`: true, `4 in segment`: false,
		`cidr("2001:db8::1/128").containsIP(client.ip)`: true, `cidr("2001:db8::/128").containsIP(ip(client.ip))`: false,
		`cidr("0.0.0.0/0").containsIP(client.ip)`: false, `cidr("10.0.0.0/8").containsIP("10.0.0.1")`: true,
		`client.ip == "2001:db8::"`: true, `["2001:db8:"].exists(ip, client.ip.startsWith(ip) && ip.endsWith(":"))`: true,
		`["/a"].exists(segment, path.startsWith(segment))`: true,
	} {
		if got, err := applies(withLimit(t, "when", when), a); got != want || err != nil {
			t.Errorf("%s is %v, %v, want %v", when, got, err, want)
		}
	}
}

func TestExcludes(t *testing.T) {
	known := map[string]any{"identity.tier": "pro", "identity.attributes": map[string]string{"beta": "yes"}}
	for when, want := range map[string]bool{
		`identity.tier == "free"`: true, `identity.tier == "pro"`: false, `path == "/a"`: false, `identity.org == "acme"`: false,
		`path == "/a" && identity.tier == "free"`: true, `identity.tier == "free" || path == "/a"`: false,
		`!(model == "m" || identity.tier == "pro")`: true, `has(header.a) ? false : identity.tier == "free"`: false,
		`identity.attributes.other != ""`: true, `!has(identity.attributes.beta)`: true, `int(identity.tier) > 5`: false,
		`cidr("10.0.0.0/8").containsIP(client.ip)`: false, `identity.org in ["a", "b"]`: false, `["a"].exists(n, header[n] != "")`: false,
	} {
		if got := withLimit(t, "when", when).Limits[0].Excludes(known); got != want {
			t.Errorf("%s excludes the caller: %v, want %v", when, got, want)
		}
	}
}

// A failed condition counts as true, leaks no values, and warns once per cause.
func TestFailedConditions(t *testing.T) {
	const secret = "hunter2"
	for when, want := range map[string]string{
		`{"a": true}[cookie.s]`:                      "an operation is undefined",
		`cidr("10.0.0.0/8").containsIP(query.s)`:     "an operation is undefined",
		`timestamp(query.s).getHours() == 1`:         "an operation is undefined",
		`query.twice != "1"`:                         "ambiguous parameter or cookie",
		`!has(query.twice)`:                          "ambiguous parameter or cookie",
		`query.twice in ["3", "4"]`:                  "ambiguous parameter or cookie",
		`query.long.matches("^a+b$|^a+c$|^a+d$|^e")`: "exceeded 10000 steps",
	} {
		p := withLimit(t, "when", when)
		a := requestOf(t, "GET /?twice=1&twice=2&s="+secret+"&long="+strings.Repeat("a", 30_000), "Cookie: s="+secret)
		for _, level := range []slog.Level{slog.LevelWarn, slog.LevelDebug} {
			got, err := applies(p, a)
			if text := fmt.Sprint(err); !got || !strings.Contains(text, "limit l: ") ||
				!strings.Contains(text, want) || strings.Contains(text, secret) {
				t.Errorf("%s is %v, %v, want true and an error with %q", when, got, err, want)
			}
			if got := LogLevel(err); got != level {
				t.Errorf("%s is logged at %v, want %v", when, got, level)
			}
		}
	}
	p := withLimit(t, "when", `int(query.n) > 5`)
	for _, target := range []string{"GET /?n=1&n=2", "GET /"} {
		if _, err := applies(p, requestOf(t, target)); LogLevel(err) != slog.LevelWarn {
			t.Errorf("%s: %v is no warning", target, err)
		}
	}
}

func TestUnknownNameErrorsListAlternatives(t *testing.T) {
	for field, want := range map[string]string{
		`when: 'headers["a"] == "b"'`:                                  "did you mean header?",
		`when: 'cookies.a == "b"'`:                                     "did you mean cookie?",
		`when: 'request.path == "/"'`:                                  "did you mean path?",
		`when: 'method == POST'`:                                       "unknown variable POST: expected a quoted string, or client.ip, identity.id,",
		`when: 'true && request.url.path == "/"'`:                      "at 9: unknown variable request.url.path",
		`when: 'header.x-plan == "a"'`:                                 `header["NAME"]`,
		`when: 'path.startswith("/")'`:                                 "did you mean startsWith?",
		`when: 'inNetwork(client.ip, "10.0.0.0/8")'`:                   "unknown function inNetwork: expected all, bool, bytes, cidr,",
		`when: 'header.exists("a")'`:                                   "exists has the wrong arguments",
		`when: 'has(header["a"])'`:                                     `"NAME" in header`,
		`when: 'client.ip in cidr("10.0.0.0/8")'`:                      ".containsIP(client.ip)",
		`when: 'cidr("10.0.0.0/33").containsIP(client.ip)'`:            "expected a network such as 10.0.0.0/8",
		`when: 'cidr("2001:db8::1").containsIP(client.ip)'`:            "expected a network such as 2001:db8::1/128",
		`when: 'cidr("::ffff:10.0.0.0/104").containsIP(client.ip)'`:    "expected a network",
		`when: 'cidr("10.0.0.0/8").containsIP("10.1")'`:                "expected an address",
		`when: 'cidr(5).containsIP(client.ip)'`:                        "no matching overload",
		`when: '["::/0", "10/8"].exists(n, cidr(n).containsIP(host))'`: `the argument of cidr is "10/8"`,
		`key: 'cookies.id'`:                                            "did you mean cookie.NAME?",
		`key: 'query["id"]'`:                                           "did you mean query.NAME?",
		`key: 'query.?id'`:                                             "expected a single parameter or cookie name",
		`key: 'cookie.'`:                                               "expected a single parameter or cookie name",
		`key: 'segment.0'`:                                             "expected segment.1 (the first",
		`key: 'segment.33'`:                                            ") to segment.32",
		`key: 'user'`:                                                  "query.NAME, cookie.NAME, body.NAME, param.NAME, segment.NUMBER",
	} {
		if _, err := Parse("a.yaml", []byte("limits: {l: {limit: 1/s, "+field+"}}"), nil); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", field, err, want)
		}
	}
}

// Equivalent encodings share a bucket. Missing or ambiguous values fall back to the client address.
func TestSpellingsShareKeys(t *testing.T) {
	const address = "l 1/s 1:l11@203.0.113.9"
	for part, c := range map[string]struct{ same, missing []string }{
		"query.id": {
			[]string{"GET /?id=a+b", "GET /?%69d=%61%20b", "GET /?&x=%zz&id=a+b&&", "GET /?id=a+b&id=a%20b", "GET /?id=a+b&x#y"},
			[]string{
				"GET /", "GET /?id", "GET /?id=", "GET /?id=a&id=", "GET /?id=a&ID=b", "GET /?id[]=a", "GET /?id=a;1",
				"GET /?id=a#1", "GET /?x#&id=a",
				"GET /?id=a%", "GET /?id=a" + strings.Repeat("&x", maxPairs),
			},
		},
		"cookie.id": {
			[]string{
				"Cookie: id=a+b", `Cookie: x="; id="a+b"`, "Cookie: id = %61%2Bb ;", "Cookie: id=a+b; id=a+b", "Cookie: x=\xff\\; id=a+b",
			},
			[]string{
				"Cookie: x=1", `Cookie: id=""`, "Cookie: id=a; id=b", "Cookie: Id=a",
				"Cookie: " + strings.Repeat("x=1;", maxPairs) + "id=a",
			},
		},
		"segment.2": {
			[]string{
				"GET /u/7", "GET //u//7/", "GET /u/%37/x", "GET /u/8/../7", "GET /u/8/%2e%2e/7", "GET /u%2F7",
				"GET /./u/7;a=1", "GET /../u/7?x",
			},
			[]string{"GET /", "GET /u/", "GET /u/7/..", "GET /u/;a"},
		},
	} {
		p := withLimit(t, "key", part)
		want := matchedLimits(t, p, requestOf(t, c.same[0]))[0]
		for _, line := range c.same {
			if got := matchedLimits(t, p, requestOf(t, line))[0]; got != want || got == address {
				t.Errorf("%s of %q: %q, want %q", part, line, got, want)
			}
		}
		for _, line := range c.missing {
			if got := matchedLimits(t, p, requestOf(t, line))[0]; got != address {
				t.Errorf("%s of %.40q: %q, want the address", part, line, got)
			}
		}
	}
}

func TestKeyPartsAffectHash(t *testing.T) {
	seen := map[uint64]string{}
	for _, part := range []string{"query.a", "query.b", "cookie.a", "cookie.b", "segment.1", "segment.2"} {
		hash := withLimit(t, "key", part).Hash
		if other, ok := seen[hash]; ok {
			t.Errorf("%s and %s have one hash", part, other)
		}
		seen[hash] = part
	}
}

func TestQueryCookieSegmentKeysDoNotAllocate(t *testing.T) {
	testtier.SkipUnderRace(t)
	p := mustParse(t, "limits: {l: {key: [query.a, cookie.b, segment.2], limit: 1/s}}\nroutes: {r: {limits: l}}", nil)
	a := requestOf(t, "GET /u/7?x=1&a=2", "Cookie: a=1; b=2")
	var m Met
	if got := testing.AllocsPerRun(100, func() { m.Reset(); _ = p.Routes[0].Meet(&a, &m) }); got != 0 {
		t.Errorf("%v allocations, want none", got)
	}
}

func FuzzRequestParts(f *testing.F) {
	f.Add("/\xff/\x00", "a=%ff&b=\xfe", "a=\xff")
	f.Add(strings.Repeat("/x", 5000), "a="+strings.Repeat("%41", 20_000), strings.Repeat("a=1;", 5000))
	p := mustParse(f, `limits: {l: {key: [query.a, cookie.a, segment.1, segment.32], limit: 1/s, when: 'query.a + cookie.a + segment[1] != "" || true'}}
routes: {r: {limits: l}}`, nil)
	f.Fuzz(func(t *testing.T, path, query, cookie string) {
		var m Met
		// it may take too many steps
		_ = p.Routes[0].Meet(&Attributes{Path: path, Query: query, Header: http.Header{"Cookie": {cookie}}}, &m)
		if keys := m.Keys(nil); len(keys) != 1 || bucket.CheckKey(keys[0]) != nil {
			t.Errorf("keys are %q, want a valid one", keys)
		}
	})
}

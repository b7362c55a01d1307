package policy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// A limit's count lists the response statuses that it charges for, and clear those that reset the
// key. Warnings returns a policy's lint warnings.

// The hash depends on the statuses, the ban and lower(), but not on how they are written.
func TestStatusesAndHash(t *testing.T) {
	valid := string(testdata(t, "statuses.yaml"))
	p := mustParse(t, valid, nil)
	if l := p.Limits[1]; l.Count.String() != "401, 403" || l.Clear.String() != "2xx" || !l.single.HasBan() {
		t.Errorf("login is %s, with count %q and clear %q", l.single, l.Count, l.Clear)
	}
	for edit, isSame := range map[[2]string]bool{
		{"401, 403", `403, "401", 403`}:           true,
		{"[2xx]", "[204, 2XX]"}:                   true,
		{"to 1d", "to 24h"}:                       true,
		{"to 1d", "to 2d"}:                        false,
		{"sliding", "window"}:                     false,
		{"header.X-User", "lower(header.X-User)"}: false,
	} {
		if got := mustParse(t, strings.Replace(valid, edit[0], edit[1], 1), nil).Hash == p.Hash; got != isSame {
			t.Errorf("%q: same hash is %t", edit, got)
		}
	}
}

func TestStatusMistakes(t *testing.T) {
	for _, c := range [][2]string{
		{"limit: 5/m, count: 40x", `error: count is "40x": expected a status code`},
		{"limit: 5/m, counts: 2xx", "error: did you mean count?"},
		{"limit: 5/m, counts: [401, 403]", "error: did you mean count?"},
		{"limit: 5/m, counts: summ", `error: did you mean "sum"?`},
		{"limit: 5/m, count: []", "error: count is empty"},
		{"limit: 5/m, clear: 2xx", "error: clear without count"},
		{"limit: 5/m, count: 4xx, clear: [2xx, 404]", "error: both include 404,"},
		{"limit: 5/m queue 2, count: 401", "error: remove queue or count"},
		{"tiers: {a: 1/m, b: 5/m queue 2}, count: 401", "error: remove queue or count"},
		{"limit: 5, unit: concurrency, count: 401", "error: releases its concurrency slot"},
		{"limit: 5/m, unit: bytes, count: 401", "error: measured usage"},
		{"limit: 5/m, unit: llm_tokens, clear: 2xx", "error: measured usage"},
		{"limit: 5/m, key: lower(client.ip)", "error: use client.ip"},
		{"limit: 5/m, key: lower(path", "error: in parentheses"},
		{"limit: 5/m, key: lowercase(path)", "error: did you mean lower(PART)"},
		{"limit: 5/m, key: [path, lower(path)]", "error: the spelling still matters"},
		{"limit: 5/m, key: client.ip, count: 401, clear: 2xx", "warning: does not include the account"},
		{"tiers: {a: 5/m}, key: [route, client.ip], count: 401, clear: 2xx", "warning: does not include the account"},
		{"unit: llm_tokens, limit: 5000/m ban 1h", "error: only estimated"},
		{"limit: 5/m, ban: 15m", "error: ban is part of the limit"},
		{"limit: 5/m ban 1h", "warning: get everyone banned"},
		{"limit: 5/m, count: 401, clear: 2xx", "warning: does not include the account"},
		{"limit: 5/m, key: path, count: 2xx, clear: 401", "error: a failed login would reset"},
		{"tiers: {a: 5/m, b: sliding 5 per 1m ban 1h}, on_lost: allow", "warning: set on_lost: deny"},
		{"limit: 5/m ban 1h, key: [lower(query.user), client.ip], count: 401, clear: 2xx", "warning: []"},
	} {
		p, err := Parse("a.yaml", []byte("identities: {keys: {}}\nlimits: {a: {"+c[0]+"}}"), nil)
		got := fmt.Sprint("error: ", err)
		if err == nil {
			got = fmt.Sprint("warning: ", p.Warnings())
		}
		if kind, reason, _ := strings.Cut(c[1], " "); !strings.HasPrefix(got, kind) || !strings.Contains(got, reason) {
			t.Errorf("%s: got %s, expected %s", c[0], got, c[1])
		}
	}
}

// An override cannot introduce a combination that the file rejects.
func TestCheckAmount(t *testing.T) {
	p := mustParse(t, "limits: {plain: {limit: 1/s}, counted: {limit: 1/s, count: 401}, scheduled: {limit: 1/s}}\nschedulers: {s: {limits: scheduled}}", nil)
	for text, accepting := range map[string]string{
		"deny": "plain counted scheduled", "sliding 3 per 1h": "plain counted scheduled",
		"1/s ban 1m": "plain counted", "1/s queue 2": "plain scheduled", "concurrency 2": "",
	} {
		amount, err := bucket.ParseLimit(text)
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range p.Limits {
			if err := l.CheckAmount(amount); (err == nil) != strings.Contains(accepting, l.Name) {
				t.Errorf("%s under %s: %v", text, l.Name, err)
			}
		}
	}
}

// Requests and lookups reach the same bucket in any case.
func TestLowerParts(t *testing.T) {
	for name, request := range map[string]string{
		"header.X-User": "X-User: %s", "query.User": "GET /?User=%s", "cookie.User": "Cookie: User=%s",
		"segment.1": "GET /%s", "path": "GET /%s",
	} {
		p := withLimit(t, "key", "lower("+name+")")
		l, value := p.Limits[0], "äNn"
		if name == "path" {
			value = "/" + value
		}
		found, err := p.PartOf(l, name, value)
		key, _ := l.KeyOf([]keyparts.Part{found})
		if parts, ok := l.AppendParts(nil, key); err != nil || !ok || parts[0] != found || !l.Uses(name) {
			t.Fatalf("%s: lookup %v, %v; key %q has %v", name, found, err, key, parts)
		}
		for _, user := range []string{"ÄNN", "änn", "bob"} {
			if got := matchedLimits(t, p, requestOf(t, fmt.Sprintf(request, user))); strings.HasSuffix(got[0], key) == (user == "bob") {
				t.Errorf("%s: %s has %q, and the lookup %q", name, user, got, key)
			}
		}
	}
}

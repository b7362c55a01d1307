package policy

import (
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Route.Meet collects the limits that apply to a request, and their keys, in a Met. Warnings returns
// a policy's lint warnings.

func conditionsPage(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/reference/conditions.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// manualTable returns the code spans in each cell of the table under heading.
func manualTable(t *testing.T, heading string) (rows [][][]string) {
	t.Helper()
	_, section, _ := strings.Cut(conditionsPage(t), "# "+heading+"\n")
	_, table, _ := strings.Cut(section, "---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	code := regexp.MustCompile("`([^`]+)`")
	for line := range strings.Lines(table) {
		var row [][]string
		for cell := range strings.SplitSeq(line, " | ") {
			var texts []string
			for _, found := range code.FindAllStringSubmatch(cell, -1) {
				texts = append(texts, found[1])
			}
			row = append(row, texts)
		}
		rows = append(rows, row)
	}
	if len(rows) < 4 {
		t.Fatalf("the table of %q has %d rows", heading, len(rows))
	}
	return rows
}

// requestOf parses a request in the manual's notation.
func requestOf(t testing.TB, lines ...string) Attributes {
	t.Helper()
	a := Attributes{ClientIP: netip.MustParseAddr("203.0.113.9"), Header: http.Header{}, Method: "GET", Path: "/"}
	for _, line := range lines {
		switch word, rest, _ := strings.Cut(line, " "); word {
		case "from":
			a.FullIP = netip.MustParseAddr(rest)
			a.ClientIP = netip.PrefixFrom(a.FullIP, min(64, a.FullIP.BitLen())).Masked().Addr()
		case "id":
			a.Caller = &Caller{ID: rest}
		case "tier":
			a.Caller = &Caller{ID: "ann", Tier: rest}
		case "org":
			a.Caller = &Caller{ID: "ann", Org: rest}
		case "attribute":
			name, value, _ := strings.Cut(rest, "=")
			a.Caller = &Caller{ID: "ann", Attributes: map[string]string{name: value}}
		case "model":
			a.Model = rest
		case "tool":
			a.Message = &Message{Method: "tools/call", Tool: rest}
		case "body":
			a.Body, _, _ = new(Route).ReadBody(&a, strings.NewReader(rest))
		case "Host:":
			a.Host = rest
		case "GET", "POST":
			u, err := url.ParseRequestURI(rest)
			if err != nil {
				t.Fatal(err)
			}
			a.Method, a.Path, a.Query = word, u.Path, u.RawQuery
		default:
			http.Header(a.Header).Add(strings.TrimSuffix(word, ":"), rest)
		}
	}
	return a
}

// withLimit returns a policy whose first route has only the limit l, with the given field. It also
// defines the tiers free and pro.
func withLimit(t testing.TB, field, value string) *Policy {
	t.Helper()
	return parseFragment(t, textWithLimit(field, value), nil)
}

func textWithLimit(field, value string) string {
	kind := "openai"
	if strings.Contains(value, "mcp.") {
		kind = "mcp"
	} else if strings.Contains(value, "body") {
		kind = "http"
	} else if strings.Contains(value, "param.") {
		kind = `http, path: "/users/{id}"`
	}
	return fmt.Sprintf(`
identities: {keys: {file: keys.yaml}, anonymous: allow}
limits: {l: {limit: 1/s, %s: %q}, other: {tiers: {free: 1/s, pro: 2/s}}}
routes: {web: {kind: %s, upstreams: 'http://web', limits: [l]}, other: {hosts: other.test, upstreams: 'http://other', limits: [other]}}`,
		field, value, kind)
}

// applies reports whether any limit of the first route matches a.
func applies(p *Policy, a Attributes) (bool, error) {
	var m Met
	err := p.Routes[0].Meet(&a, &m)
	return m.Len() > 0, err
}

func TestManualPolicy(t *testing.T) {
	_, text, _ := strings.Cut(conditionsPage(t), "```yaml\n")
	text, _, _ = strings.Cut(text, "```")
	p := mustParse(t, text, nil)
	got := matchedLimits(t, p, requestOf(t, "GET /tenants/acme?format=csv"))
	if warnings := p.Warnings(); len(warnings) > 0 || len(got) != len(p.Limits) {
		t.Errorf("warnings are %q, and the request matches %q; want none and all limits", warnings, got)
	}
}

// The manual has every kind of part, and each has the value that the manual shows.
func TestManualParts(t *testing.T) {
	seen := map[attribute]bool{}
	for _, row := range manualTable(t, "Key parts") {
		p := withLimit(t, "key", row[0][0])
		what := p.Limits[0].parts[0].attr
		seen[what] = true
		want := appendPart([]byte("l 1/s 1:l"), markValue, row[3][0])
		if what == partHeader || what == partQuery || what == partCookie || what == partBody {
			want = appendHash([]byte("l 1/s 1:l"), row[3][0])
		}
		if got := matchedLimits(t, p, requestOf(t, row[2]...)); got[0] != string(want) {
			t.Errorf("%s of %q: %q, want %q", row[0][0], row[2], got, want)
		}
	}
	if len(seen) != int(effectiveTier) {
		t.Errorf("the manual has %d kinds of parts, want %d", len(seen), effectiveTier)
	}
}

// The manual lists exactly the supported variables and functions, with correct examples.
func TestManualConditions(t *testing.T) {
	env, err := newCELEnv()
	if err != nil {
		t.Fatal(err)
	}
	want := map[string][]string{"Functions": append(functionNames(env), "in"), "Ambiguous parameters and cookies": {"[", ";", "#"}}
	for _, v := range variables() {
		want["Variables"] = append(want["Variables"], v.name)
	}
	for heading, names := range want {
		var shown []string
		for _, row := range manualTable(t, heading) {
			shown = append(shown, row[0]...)
			p := withLimit(t, "when", row[1][0])
			yes, failed := applies(p, requestOf(t, row[2]...))
			no, err := applies(p, requestOf(t, row[3]...))
			if !yes || no || err != nil || (failed != nil) != strings.HasPrefix(heading, "Ambiguous") {
				t.Errorf("%s is %v for %q and %v for %q: %v", row[1][0], yes, row[2], no, row[3], cmp.Or(err, failed))
			}
			if warnings := findings(textWithLimit("when", row[1][0])); len(warnings) > 0 {
				t.Errorf("%s: %q", row[1][0], warnings)
			}
		}
		slices.Sort(shown)
		slices.Sort(names)
		if shown = slices.Compact(shown); !slices.Equal(shown, names) {
			t.Errorf("%s are %q, want %q", heading, shown, names)
		}
	}
}

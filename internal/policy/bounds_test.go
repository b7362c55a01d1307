package policy

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A boundedField is a leaf of the field tables.
type boundedField struct {
	field
	path string // with placeholders, as in Field.Path
}

func boundedFields(table []field, prefix string) (all []boundedField) {
	for _, f := range table {
		path, inner := strings.TrimSuffix(prefix+f.name+"."+f.placeholder, "."), []field(nil)
		switch {
		case f.section != nil:
			inner, _ = f.section()
		case f.entry != nil:
			inner, _ = f.entry(value{text: f.placeholder})
		default:
			all = append(all, boundedField{f, path})
		}
		if f.item != nil {
			inner, _ = f.item(0)
			path += ".INDEX"
		}
		all = append(all, boundedFields(inner, path+".")...)
	}
	return all
}

func eachBoundedField(t *testing.T, test func(*testing.T, boundedField)) {
	for _, f := range boundedFields((&builder{decoder: &decoder{}, policy: &Policy{}}).topFields(), "") {
		t.Run(f.path, func(t *testing.T) { test(t, f) })
	}
}

// surroundings returns a policy that is valid once f is set. Placeholders serve as names.
func (f boundedField) surroundings() string {
	const route, scheduled = "routes: {NAME: {kind: openai, upstreams: [{url: 'http://a'}], ", "routes: {NAME: {scheduler: s, upstreams: [{url: 'http://a'}]}}"
	for _, c := range [][2]string{
		{`^client_header|^identities.header`, "{trusted_proxies: 10.0.0.1, identities: {header: {id: X-Id}}}"},
		{`jwks_file`, "identities: {jwt: {audience: a}}"},
		{`^identities.jwt`, "identities: {jwt: {jwks_url: 'http://a', audience: a}}"},
		{`^webhook.secret`, "webhook: {url: 'http://a'}"},
		{`^webhook`, "webhook: {secret: {env: A}}"},
		{`^limits.NAME.(limit|tiers)`, "limits: {NAME: {unit: concurrency}}"},
		{`^limits.NAME.weights`, "limits: {NAME: {unit: llm_tokens, limit: 1/s}}"},
		{`^limits`, "limits: {NAME: {limit: quota 1 per day}}"},
		{`^schedulers`, "schedulers: {NAME: {limits: l0, tenant: host, low: 'true'}}"},
		{`INDEX.limits`, "schedulers: {s: {}}\n" + scheduled},
		{`upstream_tls`, route + "upstream_tls: {cert: a, key: a}}}"},
		{`allow_paths`, route + "llm: {calls: inference}}}"},
		{`INDEX|\.llm\.`, route + "}}"},
		{`^routes`, "routes: {NAME: {upstreams: 'http://a'}}"},
	} {
		if regexp.MustCompile(c[0]).MatchString(f.path) {
			return c[1]
		}
	}
	return "{}"
}

// read returns the error of a policy in which f has the given values. It bypasses YAML, whose line
// length is a bound of the file.
func (f boundedField) read(t *testing.T, values ...string) error {
	t.Helper()
	root, err := strict.Parse([]byte(f.surroundings()))
	if err != nil {
		t.Fatal(err)
	}
	switch {
	case strings.HasSuffix(f.path, "key.header"):
		setNode(root, strings.TrimSuffix(f.path, "header")+"env", "A")
	case f.name == "clear":
		setNode(root, "limits.NAME.count", "500")
	case f.name == "scheduler":
		setNode(root, "limits.l0.limit", "1/s")
		setNode(root, "schedulers."+values[0]+".limits", "l0")
	case f.name == "limits":
		for _, name := range values {
			setNode(root, "limits."+name+".limit", "1/s")
		}
	case strings.HasPrefix(f.path, "schedulers"):
		setNode(root, "limits.l0.limit", "1/s")
	}
	setNode(root, f.path, values...)
	_, err = Read("f", root, nil)
	return err
}

// setNode sets the value at a dotted path, in which INDEX is a list's first item.
func setNode(n *strict.Node, path string, values ...string) {
	for name := range strings.SplitSeq(path, ".") {
		if name == "INDEX" {
			n = n.Items[0]
			continue
		}
		i := slices.IndexFunc(n.Fields, func(f strict.Field) bool { return f.Name == name })
		if i < 0 {
			i, n.Fields = len(n.Fields), append(n.Fields, strict.Field{Name: name, Value: &strict.Node{}})
		}
		n.Kind, n = strict.Mapping, n.Fields[i].Value
	}
	*n = strict.Node{Kind: strict.List}
	for _, v := range values {
		n.Items = append(n.Items, &strict.Node{Kind: strict.Scalar, Text: v})
	}
	if len(values) == 1 {
		*n = *n.Items[0]
	}
}

// wantBound checks that f accepts largest, and rejects each of beyond with an error that names bound.
func (f boundedField) wantBound(t *testing.T, bound string, largest []string, beyond ...[]string) {
	t.Helper()
	if err := f.read(t, largest...); err != nil {
		t.Errorf("the maximum, %s, is rejected: %v", bound, err)
	}
	namesBound := regexp.MustCompile(`(at most|to) ` + regexp.QuoteMeta(bound) + `(\W|$)`)
	for _, values := range beyond {
		if err := f.read(t, values...); err == nil || !namesBound.MatchString(err.Error()) {
			t.Errorf("%d values, of %d bytes: got %v, want an error that names %s", len(values), len(values[0]), err, bound)
		}
	}
}

// textOf returns a text of n bytes that f accepts unless it is too long. It returns "" if f's
// syntax leaves no room for a long value.
func (f boundedField) textOf(n int) string {
	pad := func(prefix, filler, suffix string) string {
		return prefix + strings.Repeat(filler, n-len(prefix)-len(suffix)) + suffix
	}
	switch kind := f.schema.kind; {
	case f.name == "identity_headers", kind == "network", kind == "part", f.schema.enum != nil, f.schema.boolean:
		return ""
	case f.name == "json":
		return pad(`"`, "a", `"`)
	case f.path == "identities.keys.header":
		return pad("?", "a", "")
	case kind == "url", kind == "origin":
		return pad("http://", "a", "")
	case kind == "path":
		return pad("/", "a", "")
	case kind == "condition":
		return pad(`path == "/`, "a", `"`)
	}
	return pad("", "A", "")
}

// largestNumber returns f's maximum as errors name it, that value, and the next one.
func (f boundedField) largestNumber(t *testing.T) (bound, largest, next string) {
	switch s := f.schema; {
	case s.integer:
		bound = strconv.FormatInt(s.maximum, 10)
		return bound, bound, strconv.FormatInt(s.maximum+1, 10)
	case s.kind == "duration":
		_, bound, _ = strings.Cut(typeOf(f.field), " to ") // as in the manual
		most, err := time.ParseDuration(bound)
		if err != nil {
			t.Fatal(err)
		}
		return bound, bound, (most + 1).String()
	case s.kind == "weight":
		return "999", "999.999", "1000"
	case s.kind == "large weight":
		return "9999999999", "9999999999.999", "10000000000"
	case f.name == "spare":
		return "90%", "90%", "90.001%"
	case s.kind == "percent":
		return "100%", "100%", "101%"
	}
	return "", "", ""
}

// Every number and text is accepted at its maximum. Beyond it, however far, the error names that bound.
func TestEveryValueHasOneBound(t *testing.T) {
	testtier.Slow(t)
	byKind := map[string]int{"header": 128, "method": 32, "tier": 64, "name": 48, "host": 253}
	byName := map[string]int{"json": 64 << 10, "html": 64 << 10, "message": 300, "env": 1000, "upstream_host": 1000, "host": 1000}
	byPath := map[string]int{"identities.keys.header": 1000} // for a query parameter
	eachBoundedField(t, func(t *testing.T, f boundedField) {
		most := cmp.Or(byPath[f.path], byName[f.name], byKind[f.schema.kind], 1000)
		if bound, largest, next := f.largestNumber(t); bound != "" {
			f.wantBound(t, bound, []string{largest}, []string{next})
		} else if f.textOf(most) != "" {
			f.wantBound(t, strconv.Itoa(most), []string{f.textOf(most)}, []string{f.textOf(most + 1)}, []string{f.textOf(most + 1000)})
		}
	})
}

// itemsOf returns n values for the list f.
func (f boundedField) itemsOf(n int) []string {
	all := make([]string, n)
	for i := range all {
		format := map[string]string{
			"network": "10.0.0.%d", "part": "const.%d", "url": "http://a%d", "origin": "http://a%d", "path": "/%d",
		}[f.schema.kind]
		all[i] = fmt.Sprintf(cmp.Or(format, "l%d"), i)
		if fixed := map[string]string{"status": "200", "percent": "50%", "algorithm": "RS256"}[f.schema.kind]; fixed != "" {
			all[i] = fixed
		}
	}
	return all
}

func TestEveryListHasOneBound(t *testing.T) {
	testtier.Slow(t)
	eachBoundedField(t, func(t *testing.T, f boundedField) {
		if f.setList == nil && f.putList == nil {
			return
		}
		most := 100
		if f.schema.kind == "part" {
			most = 8
		}
		f.wantBound(t, strconv.Itoa(most), f.itemsOf(most), f.itemsOf(most+1), f.itemsOf(most+100))
	})
}

// These bounds depend on another field, count a mapping's entries, or apply to a part of a value.
func TestOtherBounds(t *testing.T) {
	letters := func(n int) string { return strings.Repeat("a", n) }
	lines := func(format string) func(int) string {
		return func(n int) (text string) {
			for i := range n {
				text += fmt.Sprintf(format+"\n", i)
			}
			return text
		}
	}
	for _, c := range []struct {
		format string
		fill   func(int) string
		most   int
	}{
		{"routes: {r: {kind: mcp, max_body: %s}}", strconv.Itoa, 100 << 20},
		{"routes:\n r:\n  upstreams:\n%s", lines("  - url: http://a%d"), 64},
		{"routes:\n r:\n  headers:\n%s", lines("   X-%d: a"), 1000},
		{"routes: {r: {headers: {%s: a}}}", letters, 128},
		{"routes: {r: {hosts: '*.%s.'}}", letters, 253},
		{"routes: {%s: {}}", letters, 48},
		{"identities: {keys: {header: %s}}", letters, 128},
		{"limits: {l: {tiers: {%s: 1/s}}}", letters, 64},
		{"limits: {l: {limit: 1/s, message: ' %s '}}", letters, 300},
		{"limits: {l: {limit: 1/s, key: header.%s}}", letters, 128},
		{"limits: {l: {limit: 1/s, key: query.%s}}", letters, 64},
		{"limits: {l: {limit: 1/s, key: body.%s}}", letters, 64},
		{"limits: {l: {limit: 1/s, key: const.%s}}", letters, 64},
	} {
		parseFragment(t, fmt.Sprintf(c.format, c.fill(c.most)), nil)
		_, err := Parse("f", fmt.Appendf(nil, c.format, c.fill(c.most+1)), nil)
		if err == nil || !regexp.MustCompile(fmt.Sprintf(`(at most|to) %d\b`, c.most)).MatchString(err.Error()) {
			t.Errorf("%q: got %v, want an error that names %d", c.format, err, c.most)
		}
	}
}

// Both bodies at their maximum make a file that is parsed in chunks.
func TestLargestRejectionsAreKeptAsWritten(t *testing.T) {
	fill := func(first, line, last string) string {
		text := first + strings.Repeat(line, (64<<10-len(first+last))/len(line))
		return text + strings.Repeat(" ", 64<<10-len(text+last)) + last
	}
	want := Rejection{
		JSON: fill("[\n", `{"limit": "{{limit}}", "see": ["https://example.com:8443/plans"]},`+"\n", "1]"),
		HTML: fill("<style>\n", "a:hover { margin:0; color: #333 }\n# it's\nnote:\n", "</style>{{retry_after}}"),
	}
	indent := strings.NewReplacer("\n", "\n    ").Replace
	file := "routes:\n r:\n  rejection:\n   json: |" + indent("\n"+want.JSON) + "\n   html: |" + indent("\n"+want.HTML)
	if got := parseFragment(t, file, nil).Routes[0].Rejection; got != want {
		t.Errorf("the bodies have changed, and have %d and %d bytes", len(got.JSON), len(got.HTML))
	}
	_, err := Parse("f", []byte("routes: {r: {}}"), map[string]string{"NORIA_ROUTES_R_REJECTION_HTML": want.HTML + " "})
	if err == nil || !strings.HasSuffix(err.Error(), "65537 bytes, expected at most 65536") {
		t.Errorf("got %v, want only the bound, without hints on commas or variables", err)
	}
}

package descriptors

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
)

func parse(t testing.TB, texts ...string) *Rules {
	t.Helper()
	files := make([]File, len(texts))
	for i, text := range texts {
		files[i] = File{Name: fmt.Sprintf("%d.yaml", i), Text: []byte(text)}
	}
	rules, err := Parse(files...)
	if err != nil {
		t.Fatalf("Parse: %v", err)
	}
	return rules
}

func TestParse(t *testing.T) {
	rules := parse(t, `
domain: all
descriptors:
  - key: user
    descriptors:
      - key: path
        value: /files/*
        share_threshold: true
        shadow_mode: true
        quota_mode: true
        detailed_metric: true
        value_to_metric: true
        metadata: {pool: blue, weight: 3, spare: true, none: , tags: [a, "01"]}
        rate_limit: {name: files, unit: MINUTE, requests_per_unit: 1_000, replaces: [{name: paths}, {name: users}]}
  - key: free
    rate_limit: {unlimited: true}
  - key: banned
    rate_limit: {unit: second, requests_per_unit: 0}
`, "domain: exact\nalgorithm: fixed_window\ndescriptors:\n- {key: a, rate_limit: {unit: year, requests_per_unit: 7}}\n",
		"domain: empty\ndescriptors:\n")
	if domains, limits := rules.Count(); domains != 3 || limits != 4 {
		t.Errorf("Count: %d domains, %d limits, want 3, 4", domains, limits)
	}
	entries := []Entry{{"user", "u"}, {"path", "/files/x"}}
	got := rules.Domain("all").Match(entries)
	want := &Rule{
		Requests: 1000, Unit: Minute, Name: "files", Replaces: []string{"paths", "users"}, Shadow: true, Quota: true,
		Metadata: map[string]any{"pool": "blue", "weight": 3.0, "spare": true, "none": nil, "tags": []any{"a", "01"}},
		Bucket:   bucket.Limit{Tokens: 1000, Per: time.Minute, Burst: 1000},
	}
	hidden := cmp.FilterPath(func(p cmp.Path) bool {
		return slices.Contains([]string{".id", ".domain", ".path", ".metric", ".varies"}, p.Last().String())
	}, cmp.Ignore())
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(Rule{}), hidden); diff != "" {
		t.Errorf("rule (-want +got):\n%s", diff)
	}
	if r := rules.Domain("all").Match([]Entry{{"free", "x"}}); r == nil || !r.Unlimited {
		t.Errorf("free is %+v, want unlimited", r)
	}
	if r := rules.Domain("all").Match([]Entry{{"banned", "x"}}); r == nil || r.Bucket != (bucket.Limit{}) || r.Unlimited {
		t.Errorf("banned is %+v, want a limit that lets nothing through", r)
	}
	if r := rules.Domain("exact").Match([]Entry{{"a", "x"}}); r == nil || r.Bucket.Window != bucket.Fixed ||
		r.Bucket.Per != 365*24*time.Hour {
		t.Errorf("exact is %+v, want a fixed window of a year", r)
	}
	if rules.Domain("other") != nil || (*Rules)(nil).Domain("all") != nil {
		t.Error("there is a domain that is in no file")
	}
}

func TestParseIsEnvoyCompatible(t *testing.T) {
	minute := func(n int64) bucket.Limit { return bucket.Limit{Tokens: n, Per: time.Minute, Burst: n} }
	for name, c := range map[string]struct {
		text string // the descriptors
		want Rule   // the rule of the last descriptor
	}{
		"an anchor": {
			"- {key: a, rate_limit: &std {unit: minute, requests_per_unit: 5}}\n- {key: b, rate_limit: *std}\n", Rule{Bucket: minute(5)},
		},
		"a merge key": {
			"- {key: a, rate_limit: &std {unit: minute, requests_per_unit: 5}}\n- {key: b, rate_limit: {<<: *std, requests_per_unit: 7}}\n",
			Rule{Bucket: minute(7)},
		},
		"yes": {
			"- {key: b, shadow_mode: yes, quota_mode: ON, rate_limit: {unit: minute, requests_per_unit: 5}}\n",
			Rule{Shadow: true, Quota: true, Bucket: minute(5)},
		},
		"no": {
			"- {key: b, shadow_mode: No, rate_limit: {unit: minute, requests_per_unit: 5, unlimited: off}}\n", Rule{Bucket: minute(5)},
		},
		"nothing": {
			"- {key: b, value: , shadow_mode: ~, rate_limit: {unit: minute, requests_per_unit: 5, name: }}\n", Rule{Bucket: minute(5)},
		},
		"unlimited and more": {"- {key: b, rate_limit: {unlimited: true, requests_per_unit: 5, unit: ''}}\n", Rule{Unlimited: true}},
		"maximum uint32": {
			"- {key: b, rate_limit: {unit: minute, requests_per_unit: 4294967295}}\n",
			Rule{Bucket: bucket.Limit{Tokens: 4294967295, Per: time.Minute, Burst: bucket.MaxBurst}},
		},
		"more than that": {
			"- {key: b, rate_limit: {unit: day, requests_per_unit: 10000000000}}\n",
			Rule{Bucket: bucket.Limit{Tokens: 1e10, Per: 24 * time.Hour, Burst: bucket.MaxBurst}},
		},
		"a unit of no limit": {"- {key: b, rate_limit: {unlimited: true, unit: UNKNOWN}}\n", Rule{Unlimited: true}},
		"empty metadata":     {"- {key: b, metadata: null, rate_limit: {unit: minute, requests_per_unit: 5}}\n", Rule{Bucket: minute(5)}},
		"that in a second": {
			"- {key: b, rate_limit: {unit: second, requests_per_unit: 4294967295}}\n",
			Rule{Bucket: bucket.Limit{Tokens: 1e9, Per: time.Second, Burst: bucket.MaxBurst}},
		},
		"that in a year": {
			"- {key: b, rate_limit: {unit: year, requests_per_unit: 4294967291}}\n",
			Rule{Bucket: bucket.Limit{Tokens: 4294967291, Per: 365 * 24 * time.Hour, Burst: bucket.MaxBurst}},
		},
	} {
		for _, text := range []string{
			"domain: d\ndescriptors:\n" + c.text, "\uFEFF" + strings.ReplaceAll("domain: d\ndescriptors:\n"+c.text, "\n", "\r\n"),
		} {
			r := parse(t, text).Domain("d").Match([]Entry{{"b", "x"}})
			if r == nil {
				t.Errorf("%s: there is no limit", name)
				continue
			}
			if got := (Rule{
				Shadow: r.Shadow, Quota: r.Quota, Unlimited: r.Unlimited, Bucket: r.Bucket,
			}); got.Bucket != c.want.Bucket || got.Shadow != c.want.Shadow || got.Quota != c.want.Quota ||
				got.Unlimited != c.want.Unlimited {
				t.Errorf("%s: the rule is %+v, want %+v", name, got, c.want)
			}
		}
	}
}

// A domain may be in several files, in any order. Its algorithm may be in any of them.
func TestParseMerged(t *testing.T) {
	rules := parse(t,
		"domain: a\ndescriptors:\n- {key: b, rate_limit: {unit: day, requests_per_unit: 1}}\n",
		"domain: a\nalgorithm: fixed_window\ndescriptors:\n- {key: c, rate_limit: {unit: day, requests_per_unit: 2}}\n",
		"domain: d\n")
	for key, want := range map[string]int64{"b": 1, "c": 2} {
		if r := rules.Domain("a").Match([]Entry{{key, "x"}}); r == nil || r.Bucket.Burst != want || r.Bucket.Window != bucket.Fixed {
			t.Errorf("%s has the rule %+v, want a window of %d", key, r, want)
		}
	}
	if domains, limits := rules.Count(); domains != 2 || limits != 2 {
		t.Errorf("Count: %d domains, %d limits, want 2, 2", domains, limits)
	}
	if diff := cmp.Diff([]Part{{"0.yaml", "a", 1}, {"1.yaml", "a", 1}, {"2.yaml", "d", 0}}, rules.Parts()); diff != "" {
		t.Errorf("Parts (-want +got):\n%s", diff)
	}
}

// All errors are returned together, with positions.
func TestParseErrors(t *testing.T) {
	for name, c := range map[string]struct {
		files []string
		want  []string
	}{
		"nothing": {[]string{""}, []string{"domain is missing"}},
		"no mapping": {
			[]string{"- a\n"}, []string{`0.yaml:1:1: no configuration of rate limits: the file is a list, expected a mapping`},
		},
		"no domain":    {[]string{"descriptors:\n- key: a\n"}, []string{"0.yaml:1:1: domain is missing"}},
		"empty domain": {[]string{"domain: ''\n"}, []string{"0.yaml:1:9: domain is \"\": must not be empty"}},
		"algorithm": {
			[]string{"domain: a\nalgorithm: fixed_windows\n"},
			[]string{`0.yaml:2:12: algorithm is "fixed_windows": expected token_bucket or fixed_window, did you mean "fixed_window"?`},
		},
		"a picture": {[]string{"\x89PNG\r\n\x1a\n"}, []string{"0.yaml: no configuration of rate limits: the file is not text"}},
		"UTF-16": {
			[]string{"\xff\xfed\x00"}, []string{"0.yaml: no configuration of rate limits: the file is UTF-16; save it as UTF-8"},
		},
		"a README": {[]string{"# Limits\n\nOurs: these\n"}, []string{"0.yaml:3:1: no configuration of rate limits: domain is missing"}},
		"prose":    {[]string{"Limits: [of ours\n"}, []string{"0.yaml: no configuration of rate limits: "}},
		"twice": {
			[]string{
				"domain: a\ndescriptors:\n- key: b\n- {key: c, value: d}\n",
				"domain: a\ndescriptors:\n- {key: c, value: d}\n- key: c\n- key: b\n",
			},
			[]string{
				"1.yaml:3:9: descriptor c with the value d is also defined in 0.yaml: keep it and its nested descriptors in one file",
				"1.yaml:5:8: descriptor b is also defined in 0.yaml",
			},
		},
		"two algorithms": {
			[]string{"domain: a\nalgorithm: fixed_window\n", "domain: a\nalgorithm: token_bucket\n"},
			[]string{`1.yaml:2:12: algorithm is token_bucket, but another file for domain "a" sets fixed_window`},
		},
		"unknown": {
			[]string{"domain: a\ndescriptor: []\n"},
			[]string{"0.yaml:2:1: unknown field descriptor in the file, did you mean descriptors?"},
		},
		"no key":        {[]string{"domain: a\ndescriptors:\n- value: b\n"}, []string{"0.yaml:3:3: a descriptor has no key"}},
		"empty key":     {[]string{"domain: a\ndescriptors:\n- key: ''\n"}, []string{"0.yaml:3:8: key is \"\""}},
		"no descriptor": {[]string{"domain: a\ndescriptors:\n-\n"}, []string{"a descriptor is empty"}},
		"a word":        {[]string{"domain: a\ndescriptors: all\n"}, []string{`0.yaml:2:14: descriptors is "all", expected a list`}},
		"same twice": {
			[]string{
				"domain: a\ndescriptors:\n- key: b\n- key: b\n- {key: c, value: d}\n- {key: c, value: d}\n- {key: c, value: d*}\n- {key: c, value: d*}\n",
			},
			[]string{
				"0.yaml:4:8: descriptor b is defined twice",
				"0.yaml:6:9: descriptor c with the value d is defined twice", "0.yaml:8:9: descriptor c with the value d* is defined twice",
			},
		},
		"several": {
			[]string{
				"domain: a\ndescriptors:\n- key: b\n  rate_limit: {unit: sec, requests_per_unit: -1}\n- key: c\n  shadow_mode: maybe\n  rate_limit: {unit: day}\n",
			},
			[]string{
				`0.yaml:4:22: unit is "sec": expected second, minute, hour, day, week, month or year`,
				`0.yaml:4:46: requests_per_unit is "-1": expected a whole number from 0 to 1000000000000000; use unlimited: true to allow all requests`,
				`0.yaml:6:16: shadow_mode is "maybe": expected true or false`, "0.yaml:7:16: rate_limit has no requests_per_unit",
			},
		},
		"too many requests": {
			[]string{
				"domain: a\ndescriptors:\n- {key: b, rate_limit: {unit: day, requests_per_unit: 1000000000000001}}\n",
			}, []string{`requests_per_unit is "1000000000000001": expected a whole number from 0`},
		},
		"no unit": {
			[]string{"domain: a\ndescriptors:\n- {key: b, rate_limit: {requests_per_unit: 1}}\n"}, []string{"rate_limit has no unit"},
		},
		"no limit": {[]string{"domain: a\ndescriptors:\n- {key: b, rate_limit: {}}\n"}, []string{"rate_limit has no unit"}},
		"unknown unit": {
			[]string{"domain: a\ndescriptors:\n- {key: b, rate_limit: {unit: UNKNOWN, requests_per_unit: 1}}\n"},
			[]string{"rate_limit has no unit"},
		},
		"unlimited": {
			[]string{"domain: a\ndescriptors:\n- {key: b, rate_limit: {unlimited: true, unit: day}}\n"},
			[]string{"unit and unlimited are mutually exclusive"},
		},
		"replaces": {
			[]string{
				"domain: a\ndescriptors:\n- {key: b, rate_limit: {name: c, unit: day, requests_per_unit: 1, replaces: [{name: c}]}}\n",
			}, []string{`"c" replaces itself`},
		},
		"replaces nobody": {
			[]string{
				"domain: a\ndescriptors:\n- {key: b, rate_limit: {unit: day, requests_per_unit: 1, replaces: [{}]}}\n",
			}, []string{"without a limit name"},
		},
		"share": {
			[]string{"domain: a\ndescriptors:\n- {key: b, value: c, share_threshold: true}\n"},
			[]string{"0.yaml:3:39: share_threshold requires"},
		},
		"metadata": {
			[]string{"domain: a\ndescriptors:\n- {key: b, metadata: c}\n"}, []string{`metadata is "c", expected a mapping`},
		},
		"no YAML": {[]string{"domain: [\n"}, []string{"0.yaml:1:"}},
	} {
		t.Run(name, func(t *testing.T) {
			files := make([]File, len(c.files))
			for i, text := range c.files {
				files[i] = File{Name: fmt.Sprintf("%d.yaml", i), Text: []byte(text)}
			}
			rules, err := Parse(files...)
			if err == nil || rules != nil {
				t.Fatalf("Parse: %v, want an error and no rules", err)
			}
			lines := strings.Split(err.Error(), "\n")
			if len(lines) != len(c.want) {
				t.Errorf("%d errors, want %d:\n%v", len(lines), len(c.want), err)
			}
			for i, want := range c.want {
				if i < len(lines) && !strings.Contains(lines[i], want) {
					t.Errorf("error %d is\n%s\nwant\n%s", i, lines[i], want)
				}
			}
			if at := (&Error{}); !errors.As(err, &at) || at.File == "" {
				t.Errorf("%v is no *Error of a file", err)
			}
		})
	}
}

func TestParseManyErrors(t *testing.T) {
	_, err := Parse(File{Name: "f", Text: []byte("domain: a\ndescriptors:\n" + strings.Repeat("- {key: ''}\n", 50))})
	if lines := strings.Split(fmt.Sprint(err), "\n"); len(lines) != maxErrors+1 || lines[maxErrors] != "and 30 more" {
		t.Errorf("errors are\n%v", err)
	}
}

// For any file, Parse returns usable rules or errors with positions.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"domain: a\ndescriptors:\n- key: b\n  value: c*d\n  share_threshold: true\n  rate_limit: {unit: day, requests_per_unit: 3}\n",
		"domain: a\nalgorithm: fixed_window\ndescriptors:\n- key: b\n  descriptors:\n  - {key: c, detailed_metric: true, rate_limit: {unlimited: true}}\n",
		"domain: a\ndescriptors:\n- {key: b, metadata: {c: [1, {d: ~}]}, rate_limit: {name: n, unit: year, requests_per_unit: 1000000000, replaces: [{name: m}]}}\n",
		"{", "- - -", "domain: &x a\n", "domain: a\ndescriptors: [[]]",
		"domain: a\ndescriptors: [{key: [], rate_limit: []}]", "domain: {}\nalgorithm: []",
	} {
		f.Add([]byte(seed), "b", "c1d")
	}
	f.Fuzz(func(t *testing.T, text []byte, key, of string) {
		rules, err := Parse(File{Name: "f.yaml", Text: text})
		if err != nil {
			if !strings.Contains(err.Error(), "f.yaml") {
				t.Errorf("error %q does not say where", err)
			}
			return
		}
		for _, d := range rules.domains {
			for _, entries := range [][]Entry{nil, {{key, of}}, {{key, of}, {"c", of}}, {{"b", of}}} {
				checkRuleInvariants(t, d, entries)
			}
		}
	})
}

func checkRuleInvariants(t *testing.T, d *Domain, entries []Entry) {
	t.Helper()
	r := d.Match(entries)
	if r == nil {
		return
	}
	if len(r.path) != len(entries) {
		t.Errorf("%v match a rule of depth %d", entries, len(r.path))
	}
	key := r.Key(entries)
	if len(key) > bucket.MaxKey || r.Metric(entries) == "" {
		t.Errorf("%v have the key %q and the metric %q", entries, key, r.Metric(entries))
	}
	if r.Bucket != (bucket.Limit{}) {
		if err := r.Bucket.Validate(); err != nil {
			t.Errorf("%v have the limit %v: %v", entries, r.Bucket, err)
		}
	}
}

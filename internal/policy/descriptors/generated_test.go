package descriptors

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// generated mimics Envoy Gateway's output, with every field and one document per domain. Lines are
// "DOMAIN: KEY=VALUE > KEY=VALUE 5/HOUR"; VALUE may be empty.
func generated(t *testing.T, lines []string) string {
	t.Helper()
	var b strings.Builder
	domain, route := "", ""
	for _, line := range lines {
		in, entries, limit, unit := generatedLine(t, line)
		if in != domain {
			if domain != "" {
				b.WriteString("---\n")
			}
			fmt.Fprintf(&b, "name: %s\ndomain: %s\ndescriptors:\n", in, in)
			domain, route = in, ""
		}
		if entries[0].Key != route {
			route = entries[0].Key
			fmt.Fprintf(&b, "  - shadow_mode: false\n    quota_mode: false\n    detailed_metric: false\n    value_to_metric: false\n    share_threshold: false\n"+
				"    key: %s\n    value: %q\n    rate_limit: null\n    descriptors:\n", route, entries[0].Value)
		}
		in = "      "
		for i, e := range entries[1:] {
			fmt.Fprintf(&b, "%s- key: %s\n%s  value: %q\n%s  shadow_mode: false\n", in, e.Key, in, e.Value, in)
			if i < len(entries)-2 {
				fmt.Fprintf(&b, "%s  rate_limit: null\n%s  descriptors:\n", in, in)
				in += "    "
				continue
			}
			fmt.Fprintf(&b, "%s  rate_limit:\n%s    requests_per_unit: %d\n%s    unit: %s\n%s    unlimited: false\n%s    name: \"\"\n%s    replaces: []\n%s  descriptors: []\n",
				in, in, limit, in, unit, in, in, in, in)
		}
	}
	return b.String()
}

func generatedLine(t *testing.T, line string) (domain string, entries []Entry, limit int64, unit string) {
	t.Helper()
	domain, rest, _ := strings.Cut(line, ": ")
	at := strings.LastIndex(rest, " ")
	number, unit, _ := strings.Cut(rest[at+1:], "/")
	limit, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	for part := range strings.SplitSeq(rest[:at], " > ") {
		key, value, _ := strings.Cut(part, "=")
		entries = append(entries, Entry{key, value})
	}
	return domain, entries, limit, unit
}

func TestParseEnvoyGatewayConfig(t *testing.T) {
	for name, lines := range map[string][]string{
		"all requests":           {"l: r=r > rule-0-match--1=rule-0-match--1 5/SECOND"},
		"a header":               {"l: r=r > rule-0-match-0=rule-0-match-0 5/SECOND"},
		"each value of a header": {"l: r=r > rule-0-match-0= 5/SECOND"},
		"two headers":            {"l: r=r > rule-0-match-0=rule-0-match-0 > rule-0-match-1=rule-0-match-1 5/SECOND"},
		"a header's value and all": {
			"l: r=r > rule-0-match-0= 10/SECOND", "l: r=r > rule-0-match-0=client-a 15/SECOND",
			"l: r=r > rule-0-match-0=client-b 20/SECOND",
		},
		"a method":                {"l: r=r > rule-0-method=rule-0-method 5/SECOND"},
		"a path":                  {"l: r=r > rule-0-path=rule-0-path 5/SECOND"},
		"header, method and path": {"l: r=r > rule-0-match-0= > rule-0-method=rule-0-method > rule-0-path=rule-0-path 10/SECOND"},
		"values by method": {
			"l: r=r > rule-0-match-0= > rule-0-method=rule-0-method 10/SECOND",
			"l: r=r > rule-0-match-0=a > rule-0-method=rule-0-method 15/SECOND",
		},
		"a query parameter":         {"l: r=r > rule-0-match-0=rule-0-match-0 5/MINUTE"},
		"each of a query parameter": {"l: r=r > rule-0-match-0= 5/MINUTE", "l: r=r > rule-1-match-0=x 5/MINUTE"},
		"a network":                 {"l: r=r > masked_remote_address=192.168.0.0/16 5/HOUR"},
		"each address of a network": {"l: r=r > masked_remote_address=192.168.0.0/16 > remote_address= 5/HOUR"},
		"a network of IPv6":         {"l: r=r > masked_remote_address=2001:db8::/32 5/HOUR"},
		"all but a network":         {"l: r=r > masked_remote_address=invert:10.0.0.0/8 5/HOUR"},
		"header and network": {
			"l: r=r > rule-0-match-0=rule-0-match-0 > masked_remote_address=0.0.0.0/0 > remote_address= 5/HOUR",
		},
		"one network on two routes": {
			"l: r=r > masked_remote_address=192.168.0.10/32 15/HOUR", "l: s=s > masked_remote_address=192.168.0.10/32 300/HOUR",
		},
		"several rules": {
			"l: r=r > rule-0-match-0=rule-0-match-0 5/SECOND", "l: r=r > rule-1-match-0= 10/MINUTE",
			"l: r=r > rule-2-match--1=rule-2-match--1 4294967295/HOUR",
		},
		"several routes": {
			"l: r=r > rule-0-match-0=rule-0-match-0 5/SECOND", "l: s=s > rule-0-match-0=rule-0-match-0 6/SECOND",
			"l: t=t > rule-0-match-0= 7/SECOND",
		},
		"a month and a year": {"l: r= > rule-0-match-0=rule-0-match-0 5/MONTH", "l: s= > rule-0-match-0=rule-0-match-0 1/YEAR"},
		"several listeners":  {"l: r=r > rule-0-match-0=rule-0-match-0 5/SECOND", "m: r=r > rule-0-match-0= 5/SECOND"},
		"a shared policy":    {"ns/p: ns/p/rule/0=ns/p/rule/0 > rule-0-match-0=rule-0-match-0 5/SECOND"},
		"several shared policies": {
			"ns/p: ns/p/rule/0=ns/p/rule/0 > rule-0-match-0= 5/SECOND", "ns/q: ns/q/rule/0=ns/q/rule/0 > rule-0-match-0= 6/SECOND",
		},
		"shared and not": {
			"l: r=r > rule-0-match-0=rule-0-match-0 5/SECOND", "ns/p: ns/p/rule/1=ns/p/rule/1 > rule-0-match-0=rule-0-match-0 5/SECOND",
		},
		"a quota of Envoy AI Gateway": {
			"ai-gateway-quota: backend_name=ns/openai > model_name_override=gpt-4 > rule-0-x|y-match-0=rule-0-x|y-match-0 100000/DAY",
		},
	} {
		rules := parse(t, generated(t, lines))
		if _, limits := rules.Count(); limits != len(lines) {
			t.Errorf("%s: %d limits, want %d", name, limits, len(lines))
		}
		for _, line := range lines {
			domain, entries, limit, unit := generatedLine(t, line)
			for i := range entries {
				if entries[i].Value == "" {
					entries[i].Value = "any"
				}
			}
			r := rules.Domain(domain).Match(entries)
			if r == nil || int64(r.Requests) != limit || !strings.EqualFold(r.Unit.String(), unit) {
				t.Errorf("%s: %q matches %+v", name, line, r)
			}
		}
	}
}

// A file may have several documents, each with a domain. Errors have the line in the file.
func TestParseDocuments(t *testing.T) {
	const one = "domain: a\ndescriptors:\n- {key: b, rate_limit: {unit: day, requests_per_unit: 1}}\n"
	two := strings.ReplaceAll(one, "domain: a", "domain: d")
	for name, text := range map[string]string{
		"two":              one + "---\n" + two,
		"marks all around": "%YAML 1.2\n--- # first\n" + one + "---\n" + two + "---\n# nothing\n...\n",
		"CRLF":             strings.ReplaceAll("\uFEFF---\n"+one+"---\n"+two, "\n", "\r\n"),
		"on the line":      one + "--- {domain: d, descriptors: [{key: b, rate_limit: {unit: day, requests_per_unit: 1}}]}",
		"one domain":       one + "---\n" + two + "---\n" + strings.ReplaceAll(one, "key: b", "key: c"),
	} {
		rules := parse(t, text)
		for _, domain := range []string{"a", "d"} {
			if d := rules.Domain(domain); d == nil || d.Match([]Entry{{"b", "x"}}) == nil {
				t.Errorf("%s: domain %s has no limit", name, domain)
			}
		}
	}
	for text, want := range map[string]string{
		one + "---\ndomain: d\nkey: b\n": "0.yaml:6:1: unknown field key in the file",
		one + "---\ndomain: [\n":         "0.yaml:5:",
		one + "---\n" + one:              "0.yaml:7:9: descriptor b is defined twice",
		one + "---\nreplicas: 3\n":       "0.yaml:5:1: no configuration of rate limits",
		strings.Repeat("--- {domain: a}\n", maxDocuments) + "---\ndomain: b\n---\ndomain: c\n": "a second document",
	} {
		if _, err := Parse(File{Name: "0.yaml", Text: []byte(text)}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a file of %d bytes: %v, want %s", len(text), err, want)
		}
	}
	front := File{Name: "README.md", Text: []byte("---\ntitle: Limits\n---\n\nThese are ours.\n"), Optional: true}
	rules, err := Parse(front, File{Name: "0.yaml", Text: []byte(one)})
	if err != nil || len(rules.LeftOut()) != 1 {
		t.Errorf("with a README: %v, want it left out", err)
	}
}

package descriptors

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/keyparts"
)

// sampleRules has every form of descriptor, and confusable names.
func sampleRules(t testing.TB) *Rules {
	t.Helper()
	rules, err := Parse(File{Name: "sample.yaml", Text: []byte(`
domain: d
descriptors:
  - {key: user, rate_limit: &l {unit: day, requests_per_unit: 5}, descriptors: [{key: user, rate_limit: *l}]}
  - {key: user, value: vip, rate_limit: {name: user, unlimited: true}}
  - {key: user, value: bot-*, rate_limit: *l}
  - {key: path, value: /files/*, share_threshold: true, descriptors: [{key: user, rate_limit: *l}]}
  - {key: route, value: route, rate_limit: {name: twice, unlimited: true}}
  - {key: route, value: "a,b=c d\e", rate_limit: {name: twice, unlimited: true}}
---
domain: "d:user"
descriptors: [{key: user, rate_limit: {name: user, unlimited: true}}]
`)})
	if err != nil {
		t.Fatal(err)
	}
	return rules
}

func TestIDs(t *testing.T) {
	var got []string
	for _, r := range sampleRules(t).All() {
		got = append(got, r.ID())
	}
	want := []string{
		"d:user", "d:user,user", "user@d", "d:user=bot-*", "d:path=/files/*,user", "d:route=", "d:route=a%2Cb%3Dc%20d%1B", "user@d%3Auser",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("IDs (-want +got):\n%s", diff)
	}
}

func TestLongIDsDiffer(t *testing.T) {
	long := strings.Repeat("é", 200)
	all := []*Rule{{domain: long, Name: "a"}, {domain: long, path: []step{{key: "a"}}}, {domain: long, path: []step{{key: "b"}}}}
	assignIDs(all)
	for i, r := range all {
		if id := r.ID(); len(id) > 256 || !utf8.ValidString(id) || id == all[(i+1)%len(all)].ID() {
			t.Errorf("ID %q, want one of its own with at most 256 bytes of text", id)
		}
	}
}

// Only the rule that made a key splits it, and finds the parts that overrides see and that PartOf accepts.
func FuzzSplit(f *testing.F) {
	for _, seed := range [][3]string{
		{"user", "ann"}, {"user", "vip"}, {"user", "bot-1"}, {"user", "3:ann", "4:user"}, {"path", "/files/a", "ann"}, {"user", ""},
	} {
		f.Add(seed[0], seed[1], seed[2])
	}
	rules := sampleRules(f)
	f.Fuzz(func(t *testing.T, key, value, user string) {
		entries := []Entry{{key, value}}
		if user != "" {
			entries = append(entries, Entry{"user", user})
		}
		domain := rules.Domain("d")
		own := domain.Match(entries)
		for _, r := range rules.All() {
			r.Split(r.KeyPrefix() + value) // must not panic
			if _, ok := r.Split(domain.Key(entries, Limit{Unit: Day})); ok {
				t.Errorf("%s splits the key of a limit that came with the request", r.ID())
			}
			if own == nil || DomainOf(own.Key(entries)) == "" {
				continue
			}
			key := own.Key(entries)
			parts, ok := r.Split(key)
			if ok != (r == own) || ok && (!cmp.Equal(parts, r.AppendParts(nil, entries)) || !strings.HasPrefix(key, r.KeyPrefix())) {
				t.Errorf("%s splits %q of %s: %v, %t", r.ID(), key, own.ID(), parts, ok)
			}
			for _, p := range parts {
				if got, err := r.PartOf(p.Name, p.Value); got != p {
					t.Errorf("%s: PartOf(%v) = %v, %v", r.ID(), p, got, err)
				}
			}
		}
	})
}

func TestPartsOfRepeatedKey(t *testing.T) {
	entries := []Entry{{"user", "ann"}, {"user", "bob"}}
	if got := keyparts.Join(sampleRules(t).Domain("d").Match(entries).AppendParts(nil, entries)); got != "user=ann user.2=bob" {
		t.Errorf("parts are %s", got)
	}
}

// An override for an impossible part would do nothing.
func TestPartOfRejectsImpossibleParts(t *testing.T) {
	all := sampleRules(t).All()
	for _, c := range []struct {
		rule              *Rule
		name, value, want string
	}{
		{all[0], "usr", "ann", `has no part "usr", expected user`},
		{all[0], "user", "vip", "another descriptor matches that value first"},
		{all[3], "user", "ann", `expected a value that matches "bot-*"`},
		{all[4], "path", "/files/a", `all values share one bucket; use "/files/*"`},
	} {
		if _, err := c.rule.PartOf(c.name, c.value); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: PartOf(%s=%s) = %v, want %q", c.rule.ID(), c.name, c.value, err, c.want)
		}
	}
}

package descriptors

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy/strict"
)

// All returns every rule in file order; nil Rules have none. Do not modify the slice.
func (r *Rules) All() []*Rule {
	if r == nil {
		return nil
	}
	return r.all
}

// ID identifies r in overrides and usage. It is unique among rules and policy limits.
//
// It is NAME@DOMAIN if Name is unique in the domain. Otherwise it is DOMAIN:PATH, with
// comma-separated KEY, KEY=VALUE, or KEY= if the value equals the key. IDs above 256 bytes are
// truncated and end in a hash.
func (r *Rule) ID() string { return r.id }

func assignIDs(all []*Rule) {
	type name struct{ domain, name string }
	uses := map[name]int{}
	for _, r := range all {
		uses[name{r.domain, r.Name}]++
	}
	for _, r := range all {
		if r.Name != "" && uses[name{r.domain, r.Name}] == 1 {
			r.id = shorten(escape(r.Name) + "@" + escape(r.domain))
			continue
		}
		words := make([]string, len(r.path))
		for i, s := range r.path {
			words[i] = escape(s.key)
			switch s.value {
			case "":
			case s.key:
				words[i] += "="
			default:
				words[i] += "=" + escape(s.value)
			}
		}
		r.id = shorten(escape(r.domain) + ":" + strings.Join(words, ","))
	}
}

func shorten(id string) string {
	const most, kept = 256, 220
	if len(id) <= most {
		return id
	}
	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%s@:%x", strings.ToValidUTF8(id[:kept], ""), sum[:16])
}

// escape percent-encodes ID separators, spaces and unprintable characters.
func escape(s string) string {
	var b strings.Builder
	for _, c := range s {
		if unicode.IsPrint(c) && !strings.ContainsRune("%@:,= ", c) {
			b.WriteRune(c)
			continue
		}
		for _, one := range []byte(string(c)) {
			fmt.Fprintf(&b, "%%%02X", one)
		}
	}
	return b.String()
}

// partName numbers key if it repeats in the path above.
func partName(above []step, key string) string {
	name := key
	for n := 2; slices.ContainsFunc(above, func(s step) bool { return s.part == name }); n++ {
		name = key + "." + strconv.Itoa(n)
	}
	return name
}

// PartNames returns r's descriptor keys, with suffixes .2, .3 and so on for repeats.
func (r *Rule) PartNames() []string {
	names := make([]string, len(r.path))
	for i := range r.path {
		names[i] = r.path[i].part
	}
	return names
}

// AppendParts appends the key parts for entries that match r. Under share_threshold a part's value
// is the pattern.
func (r *Rule) AppendParts(dst []keyparts.Part, entries []Entry) []keyparts.Part {
	for i := range r.path {
		s, value := &r.path[i], entries[i].Value
		if s.shared {
			value = s.value
		}
		dst = append(dst, keyparts.Part{Name: s.part, Value: value})
	}
	return dst
}

// KeyPrefix returns the prefix of r's unhashed keys. Other rules may share it.
func (r *Rule) KeyPrefix() string {
	b := beginKey(r.domain)
	for _, s := range r.path {
		b = appendPart(b, ':', s.key)
		if s.value == "" || hasWildcard(s.value) {
			break
		}
		b = appendPart(b, ':', s.value)
	}
	return string(b)
}

// Split is the inverse of Key. ok is false for hashed keys and those of other rules.
func (r *Rule) Split(key string) (_ []keyparts.Part, ok bool) {
	if DomainOf(key) != r.domain {
		return nil, false
	}
	_, _, rest, _ := keyparts.Cut(strings.TrimPrefix(key, "rls"))
	var entries []Entry
	for i := range r.path {
		s := &r.path[i]
		_, _, rest, _ = keyparts.Cut(rest)
		e := Entry{Key: s.key}
		if _, e.Value, rest, ok = keyparts.Cut(rest); !ok || !s.shared && s.from.child(e) != s.to {
			return nil, false
		}
		entries = append(entries, e)
	}
	if r.Key(entries) != key {
		return nil, false
	}
	return r.AppendParts(nil, entries), true
}

// PartOf returns the part with the given name and value. It returns an error if no bucket of r can have that part.
func (r *Rule) PartOf(name, value string) (keyparts.Part, error) {
	names := r.PartNames()
	i := slices.Index(names, name)
	if i < 0 {
		return keyparts.Part{},
			fmt.Errorf("the key of %s has no part %q, expected %s%s", r.id, strict.Clip(name), strings.Join(names, " or "),
				strict.DidYouMean(name, names, "%s"))
	}
	var why string
	switch s := &r.path[i]; {
	case s.shared && value != s.value:
		why = fmt.Sprintf("all values share one bucket; use %q", s.value)
	case s.shared || s.from.child(Entry{s.key, value}) == s.to:
		return keyparts.Part{Name: name, Value: value}, nil
	case s.value != "" && !matchesPattern(s.value, value):
		why = fmt.Sprintf("expected a value that matches %q", s.value)
	default:
		why = "another descriptor matches that value first; use that descriptor's limit"
	}
	return keyparts.Part{}, fmt.Errorf("%s has no bucket whose %s is %q: %s", r.id, name, strict.Clip(value), why)
}

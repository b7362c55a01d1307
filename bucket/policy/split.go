package policy

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/policy/strict"
)

const (
	// hashed follows the name of a part whose value is in the key only as a hash.
	hashed = ".sha256"

	// namesake replaces identity.id as the name of the ID of a Caller.Namesake.
	namesake = "identity.namesake"
)

// KeyPrefix returns the text with which all keys of l begin, and no keys of other limits.
func (l *Limit) KeyPrefix() string { return string(l.appendName(nil)) }

// appendName appends the first part of the keys of l. Money has buckets of its own, so that a change of a limit's unit does not
// turn spent tokens into billionths of a dollar, or these into tokens.
func (l *Limit) appendName(dst []byte) []byte {
	if l.Unit == USD {
		return appendPart(dst, keyparts.MarkMoney, l.StoredName())
	}
	return appendPart(dst, markValue, l.StoredName())
}

// AppendParts appends the parts of key, a key of l, to dst. It leaves out constants. ok is false if key does not have the parts
// of l. Values are substrings of key.
//
// A part has its name in KeyParts, with three exceptions. The address that stands in for a missing value is client.ip. The
// ID of a Caller.Namesake is identity.namesake. A value that the key has only as a hash has .sha256 after its name.
func (l *Limit) AppendParts(dst []keyparts.Part, key string) (_ []keyparts.Part, ok bool) {
	if _, _, key, ok = keyparts.Cut(key); !ok {
		return dst, false
	}
	for _, p := range l.parts {
		name := p.source()
		mark, text, rest, ok := keyparts.Cut(key)
		if mark == markNamesake {
			name = namesake
			mark, text, rest, ok = keyparts.Cut(rest)
		}
		if !ok {
			return dst, false
		}
		key = rest
		switch {
		case p.what == partConstant:
			continue
		case mark == markHash:
			name += hashed
		case mark != markValue:
			name = attributes()[clientIP]
		}
		dst = append(dst, keyparts.Part{Name: name, Value: text})
	}
	return dst, key == ""
}

// KeyOf is the inverse of AppendParts, for parts in any order. ok is false if they lack a part of l's key.
func (l *Limit) KeyOf(parts []keyparts.Part) (key string, ok bool) {
	dst := l.appendName(nil)
	for _, p := range l.parts {
		if dst, ok = p.appendFrom(dst, parts); !ok {
			return "", false
		}
	}
	return string(dst), true
}

// appendFrom appends the one of the given parts that stands for p. ok is false if there is none.
func (p part) appendFrom(dst []byte, parts []keyparts.Part) (_ []byte, ok bool) {
	if p.what == partConstant {
		return appendPart(dst, markValue, p.name), true
	}
	for _, given := range parts {
		name, isHash := strings.CutSuffix(given.Name, hashed)
		if name == namesake && p.what == identityID {
			dst, name = appendPart(dst, markNamesake, ""), p.source()
		}
		switch {
		case given.Name == p.source(), name == p.source() && !isHash:
			return appendPart(dst, markValue, given.Value), true
		case name == p.source():
			return appendPart(dst, markHash, given.Value), true
		}
	}
	return dst, false
}

// PartOf returns the part that AppendParts finds in the keys of l for requests whose attribute name has the given value. It also
// accepts the names and values that AppendParts returns. The error names the parts that the keys of l have.
func (p *Policy) PartOf(l *Limit, name, value string) (keyparts.Part, error) {
	plain, isHash := strings.CutSuffix(name, hashed)
	own, ok := l.partNamed(name)
	if !ok && isHash {
		if own, ok = l.partNamed(plain); ok {
			if sum, err := base64.RawURLEncoding.DecodeString(value); err != nil || len(sum) != sha256.Size {
				return keyparts.Part{}, fmt.Errorf("%s is %q, expected the hash as shown in listings, or the plain value under %s", name, strict.Clip(value), plain)
			}
			return keyparts.Part{Name: own.nameAs(plain) + hashed, Value: value}, nil
		}
	}
	if !ok {
		names := slices.DeleteFunc(l.KeyParts(), func(s string) bool { return strings.HasPrefix(s, "const.") })
		if len(names) == 0 {
			return keyparts.Part{}, fmt.Errorf("the key of %s has no part %q: all callers share one bucket", l.Name, strict.Clip(name))
		}
		return keyparts.Part{}, fmt.Errorf("the key of %s has no part %q, so that part cannot select a bucket; use %s",
			l.Name, strict.Clip(name), strings.Join(names, " or "))
	}
	name, value = own.nameAs(name), own.normalize(value)
	var encoded []byte
	switch own.what {
	case clientIP:
		address, err := p.clientAddress(value)
		return keyparts.Part{Name: name, Value: address}, err
	case identityTier:
		if _, isNamed := l.tiers[value]; !isNamed && slices.Contains(l.parts, part{what: grantedTier}) {
			return keyparts.Part{}, fmt.Errorf("callers in tier %q share the buckets of tier %s under %s; use %s",
				strict.Clip(value), l.fallback, l.Name, strings.Join(l.Tiers(), " or "))
		}
		encoded = appendPart(nil, markValue, value)
	case partHeader, partQuery, partCookie, partBody:
		encoded = appendHash(nil, value)
	case requestHost:
		encoded = appendPart(nil, markValue, plainHost(value))
	case partModel:
		encoded = appendPart(nil, markValue, p.ModelName(value))
	case requestPath:
		encoded = appendPart(nil, markValue, plainPath(value))
	default:
		encoded = appendPart(nil, markValue, value)
	}
	mark, text, _, _ := keyparts.Cut(string(encoded))
	if mark == markHash {
		name += hashed
	}
	return keyparts.Part{Name: name, Value: text}, nil
}

// nameAs returns the name of p in AppendParts, for a p that partNamed has returned for the given name.
func (p part) nameAs(name string) string {
	if name == namesake {
		return name
	}
	return p.source()
}

// partNamed returns the part of l's key that has the given name. A key has client.ip also if the address stands in for another
// part where that is missing.
func (l *Limit) partNamed(name string) (_ part, ok bool) {
	if name == namesake {
		name = attributes()[identityID]
	}
	want, err := parsePart(name)
	if err != nil || want.what == partConstant {
		return part{}, false
	}
	want.lower = slices.ContainsFunc(l.parts, func(p part) bool { return p.lower && p.source() == want.source() })
	want.trim = slices.ContainsFunc(l.parts, func(p part) bool { return p.trim && p.source() == want.source() })
	return want, slices.ContainsFunc(l.parts, func(p part) bool {
		return p.source() == want.source() || want.what == clientIP && p.fallsBackToAddress()
	})
}

// fallsBackToAddress reports whether the client's address stands in for a missing value of p.
func (p part) fallsBackToAddress() bool {
	return slices.Contains([]attribute{identityID, identityOrg, identityAttribute, partHeader, partQuery, partCookie, partSegment}, p.what)
}

// clientAddress returns the address in text as keys have it.
func (p *Policy) clientAddress(text string) (string, error) {
	a, err := netip.ParseAddr(text)
	if err != nil {
		return "", fmt.Errorf("client.ip is %q, expected a single address, such as 203.0.113.7", strict.Clip(text))
	}
	return keyparts.ClientAddress(a, p.IPv6Bits).String(), nil
}

// AmountFor returns the amount of l for callers of a tier, and the name in l's tiers under which it stands, or "" if l has no
// tiers. The zero Limit means unlimited.
func (l *Limit) AmountFor(tier string) (amount bucket.Limit, from string) { return l.amountFor(tier) }

// Tiers returns the sorted names in l's tiers, or nil if l has one amount for all callers.
func (l *Limit) Tiers() []string { return slices.Sorted(maps.Keys(l.tiers)) }

// IsUnconditional reports whether l has no condition and no unlimited tier.
func (l *Limit) IsUnconditional() bool {
	return l.when == nil && !slices.Contains(slices.Collect(maps.Values(l.tiers)), bucket.Limit{})
}

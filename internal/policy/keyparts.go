package policy

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy/strict"
)

const (
	// hashedSuffix follows the name of a part that is stored only as a hash.
	hashedSuffix = ".sha256"

	// collidingIDPart replaces identity.id if the ID collides with an API key's.
	collidingIDPart = "identity.namesake"
)

// KeyPrefix returns the unique prefix of l's keys.
func (l *Limit) KeyPrefix() string { return string(l.appendName(nil)) }

// appendName appends the key prefix. USD limits get separate buckets, so a unit change never
// confuses tokens with nanodollars.
func (l *Limit) appendName(dst []byte) []byte {
	if l.Unit == USD {
		return appendPart(dst, keyparts.MarkMoney, l.StoredName())
	}
	return appendPart(dst, markValue, l.StoredName())
}

// AppendParts appends key's non-constant parts to dst, as substrings. ok is false if key lacks l's parts.
//
// Names follow KeyParts, except that a fallback is identity.id or client.ip, an ID that collides
// with an API key's is identity.namesake, and hashed values get the suffix .sha256. So a name can repeat.
func (l *Limit) AppendParts(dst []keyparts.Part, key string) (_ []keyparts.Part, ok bool) {
	if _, _, key, ok = keyparts.Cut(key); !ok {
		return dst, false
	}
	for _, p := range l.parts {
		name := p.source()
		mark, text, rest, ok := keyparts.Cut(key)
		if mark == markIDCollision {
			name = collidingIDPart
			mark, text, rest, ok = keyparts.Cut(rest)
		}
		if !ok {
			return dst, false
		}
		key = rest
		switch {
		case p.attr == partConstant:
			continue
		case mark == markHash:
			name += hashedSuffix
		case mark != markValue:
			name = cmp.Or(keyparts.IDName(mark), attributeNames()[clientIP])
		}
		dst = append(dst, keyparts.Part{Name: name, Value: text})
	}
	return dst, key == ""
}

// KeyOf is the inverse of AppendParts, for parts in any order. ok is false if they lack a part of
// l's key. An ID replaces one missing part each time that it occurs beyond the key's own identity.id.
func (l *Limit) KeyOf(parts []keyparts.Part) (key string, ok bool) {
	spareIDs := slices.DeleteFunc(slices.Clone(parts), func(p keyparts.Part) bool { return !keyparts.IsID(p.Name) })
	if len(spareIDs) > 0 && slices.Contains(l.parts, part{attr: identityID}) {
		spareIDs = spareIDs[1:]
	}
	dst := l.appendName(nil)
	for _, p := range l.parts {
		if dst, ok = p.appendFrom(dst, parts); ok {
			continue
		}
		if len(spareIDs) == 0 || !keyparts.FallsBack(p.source()) {
			return "", false
		}
		dst, spareIDs = appendPart(dst, fallbackMark(spareIDs[0].Name), spareIDs[0].Value), spareIDs[1:]
	}
	return string(dst), true
}

// fallbackMark is the inverse of keyparts.IDName. name must satisfy keyparts.IsID.
func fallbackMark(name string) byte {
	marks := []byte{keyparts.MarkID, keyparts.MarkIDHash, keyparts.MarkNamesake, keyparts.MarkNamesakeHash}
	return marks[slices.IndexFunc(marks, func(mark byte) bool { return keyparts.IDName(mark) == name })]
}

// appendFrom appends the element of parts that corresponds to p, if any.
func (p part) appendFrom(dst []byte, parts []keyparts.Part) (_ []byte, ok bool) {
	if p.attr == partConstant {
		return appendPart(dst, markValue, p.name), true
	}
	for _, given := range parts {
		name, isHash := strings.CutSuffix(given.Name, hashedSuffix)
		if name == collidingIDPart && p.attr == identityID {
			dst, name = appendPart(dst, markIDCollision, ""), p.source()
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

// PartOf converts an attribute and its value to the part that AppendParts would return. It also
// accepts AppendParts output. Errors list l's valid parts.
func (p *Policy) PartOf(l *Limit, name, value string) (keyparts.Part, error) {
	plain, isHash := strings.CutSuffix(name, hashedSuffix)
	own, ok := p.partNamed(l, name)
	if !ok && isHash {
		if own, ok = p.partNamed(l, plain); ok {
			if sum, err := base64.RawURLEncoding.DecodeString(value); err != nil || len(sum) != sha256.Size {
				return keyparts.Part{},
					fmt.Errorf("%s is %q, expected the hash as shown in listings, or the plain value under %s",
						name, strict.Clip(value), plain)
			}
			return keyparts.Part{Name: own.nameAs(plain) + hashedSuffix, Value: value}, nil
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
	switch own.attr {
	case clientIP:
		address, err := p.clientAddress(value)
		return keyparts.Part{Name: name, Value: address}, err
	case identityTier:
		if _, isNamed := l.tiers[value]; !isNamed && slices.Contains(l.parts, part{attr: effectiveTier}) {
			return keyparts.Part{}, fmt.Errorf("callers in tier %q share the buckets of tier %s under %s; use %s",
				strict.Clip(value), l.fallback, l.Name, strings.Join(l.Tiers(), " or "))
		}
		encoded = appendPart(nil, markValue, value)
	case partHeader, partQuery, partCookie, partBody:
		encoded = appendHash(nil, value)
	case requestHost:
		encoded = appendPart(nil, markValue, normalizeHost(value))
	case partModel:
		encoded = appendPart(nil, markValue, p.ModelName(value))
	case requestPath:
		encoded = appendPart(nil, markValue, cleanPath(value))
	default:
		encoded = appendPart(nil, markValue, value)
	}
	mark, text, _, _ := keyparts.Cut(string(encoded))
	if mark == markHash {
		name += hashedSuffix
	}
	return keyparts.Part{Name: name, Value: text}, nil
}

// nameAs returns the AppendParts name for p, the result of partNamed.
func (p part) nameAs(name string) string {
	if name == collidingIDPart {
		return name
	}
	return p.source()
}

// partNamed looks up a part of l's key, or a fallback for one: client.ip, or identity.id if p
// identifies callers.
func (p *Policy) partNamed(l *Limit, name string) (_ part, ok bool) {
	if name == collidingIDPart {
		name = attributeNames()[identityID]
	}
	want, err := parsePart(name)
	if err != nil || want.attr == partConstant {
		return part{}, false
	}
	want.keyFunctions = keyFunctions{}
	for _, own := range l.parts {
		if own.source() == want.source() {
			want.keyFunctions, ok = want.with(own.keyFunctions), true
		}
	}
	isFallback := want.attr == clientIP || want.attr == identityID && p.Identities.hasSource()
	return want, ok || isFallback && slices.ContainsFunc(l.KeyParts(), keyparts.FallsBack)
}

// clientAddress normalizes an address as in keys.
func (p *Policy) clientAddress(text string) (string, error) {
	a, err := netip.ParseAddr(text)
	if err != nil {
		return "", fmt.Errorf("client.ip is %q, expected a single address, such as 203.0.113.7", strict.Clip(text))
	}
	return keyparts.ClientAddress(a, p.IPv6Bits).String(), nil
}

// AmountFor returns a tier's amount and the matching tiers entry, or "" if l has no tiers. The zero
// Limit means unlimited.
func (l *Limit) AmountFor(tier string) (amount bucket.Limit, from string) { return l.amountFor(tier) }

// Tiers returns l's sorted tier names, or nil.
func (l *Limit) Tiers() []string { return slices.Sorted(maps.Keys(l.tiers)) }

// IsUnconditional reports whether l has no condition and no unlimited tier.
func (l *Limit) IsUnconditional() bool {
	return l.when == nil && !slices.Contains(slices.Collect(maps.Values(l.tiers)), bucket.Limit{})
}

// Package keyparts parses the structured keys of policies and Envoy rules. Each part is a decimal
// length, a type mark and text: 6:tokens3:ann.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package keyparts

import (
	"cmp"
	"net/netip"
	"strconv"
	"strings"
)

// A Part is one named part of a key, such as identity.id with the value ann.
type Part struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Tier is the name of the part that has a caller's tier.
const Tier = "identity.tier"

// ClientAddress normalizes a for use in keys. It masks IPv6 to ipv6Bits (0 means 64), because a
// client usually has a whole network. It first unwraps NAT64 addresses in 64:ff9b::/96 or a /96 of
// 64:ff9b:1::/48, so a translator's clients do not count as one.
func ClientAddress(a netip.Addr, ipv6Bits int) netip.Addr {
	if a = a.Unmap(); !a.Is6() {
		return a
	}
	b := a.As16()
	if isLocal := b[4] == 0 && b[5] == 1; [4]byte(b[:4]) == [4]byte{0, 0x64, 0xff, 0x9b} &&
		(isLocal || [4]byte(b[4:8]) == [4]byte{}) && [4]byte(b[8:12]) == [4]byte{} {
		return netip.AddrFrom4([4]byte(b[12:]))
	}
	return netip.PrefixFrom(a, cmp.Or(ipv6Bits, 64)).Masked().Addr()
}

// IsID reports whether the part with the given name has a caller's ID, or its hash.
// identity.namesake is an ID that collides with an API key's.
func IsID(name string) bool {
	name = strings.TrimSuffix(name, ".sha256")
	return name == "identity.id" || name == "identity.namesake"
}

// FallsBack reports whether a request may lack the policy key part with the given name. The
// caller's ID then takes its place, or the client address if the caller is anonymous.
func FallsBack(name string) bool {
	switch source, _, _ := strings.Cut(name, "."); source {
	case "identity":
		return name != Tier
	case "header", "query", "cookie", "segment", "param":
		return true
	}
	return false
}

// Marks of a caller's ID in place of a missing value: 4:team3=ann. Each form has its own mark,
// because a key of the greatest length has no room for an extra part.
const (
	MarkID           = '='
	MarkIDHash       = '+'
	MarkNamesake     = '~'
	MarkNamesakeHash = '^'
)

// IDName returns the name of a part whose mark says that it has a caller's ID in place of a missing
// value. It returns "" for other marks.
func IDName(mark byte) string {
	switch mark {
	case MarkID:
		return "identity.id"
	case MarkIDHash:
		return "identity.id.sha256"
	case MarkNamesake:
		return "identity.namesake"
	case MarkNamesakeHash:
		return "identity.namesake.sha256"
	}
	return ""
}

// MarkMoney is the mark of the limit's name in the keys of a limit that counts money: 4$team4:acme.
const MarkMoney = '$'

// IsMoney reports whether key belongs to a limit that counts money.
func IsMoney(key string) bool {
	mark, _, _, ok := Cut(key)
	return ok && mark == MarkMoney
}

// Join formats parts for display, quoting ambiguous values: identity.id=ann model=gpt-4o.
func Join(parts []Part) string {
	words := make([]string, len(parts))
	for i, p := range parts {
		words[i] = quoteIfNeeded(p.Name) + "=" + quoteIfNeeded(p.Value)
	}
	return strings.Join(words, " ")
}

func quoteIfNeeded(s string) string {
	if quoted := strconv.Quote(s); s == "" || len(quoted) != len(s)+2 || strings.Contains(s, " ") {
		return quoted
	}
	return s
}

// Cut returns the mark and the text of the first part of key, and the parts after it. ok is false
// if key does not begin with a part.
func Cut(key string) (mark byte, text, rest string, ok bool) {
	const maxDigits = 4
	digits, length := 0, 0
	for ; digits < min(len(key), maxDigits) && key[digits] >= '0' && key[digits] <= '9'; digits++ {
		length = 10*length + int(key[digits]-'0')
	}
	if digits == 0 || length >= len(key)-digits {
		return 0, "", key, false
	}
	end := digits + 1 + length
	return key[digits], key[digits+1 : end], key[end:], true
}

// Reserved prefixes of gateway records. Every holder must know them, because only the key marks a
// record in requests, replicas and snapshots. Policy keys never use them.
const (
	ObjectPrefix    = "noria/object/"
	MCPPrefix       = "noria/mcp/"
	ThresholdPrefix = "noria/threshold/"
)

// IsReserved reports whether key has a reserved prefix.
func IsReserved(key string) bool {
	return strings.HasPrefix(key, ObjectPrefix) || strings.HasPrefix(key, MCPPrefix) || strings.HasPrefix(key, ThresholdPrefix)
}

package keyparts_test

import (
	"cmp"
	"net/netip"
	"testing"

	"github.com/noriahq/noria/bucket/keyparts"
)

// An address that embeds an IPv4 client counts as that client, and any other as its network.
// Flipping each bit in turn finds the exact edges of the prefixes. A local /96 must be the first of
// its /64: otherwise it looks like a shorter NAT64 prefix, which puts the client in other bits.
func TestClientAddress(t *testing.T) {
	embedsIPv4 := func(a netip.Addr) bool {
		subnet := netip.PrefixFrom(a, 64).Masked().Addr()
		return a.Is4In6() || netip.MustParsePrefix("64:ff9b::/96").Contains(a) ||
			netip.MustParsePrefix("64:ff9b:1::/48").Contains(a) && netip.PrefixFrom(subnet, 96).Contains(a)
	}
	for _, prefix := range []string{"::ffff:", "64:ff9b::", "64:ff9b:1::", "64:ff9b:1:abcd::", "2001:db8:1:2::"} {
		for bit := range 128 {
			b := netip.MustParseAddr(prefix + "192.0.2.33").As16()
			b[bit/8] ^= 0x80 >> (bit % 8)
			a := netip.AddrFrom16(b)
			for _, bits := range []int{0, 48, 128} {
				want := netip.PrefixFrom(a, cmp.Or(bits, 64)).Masked().Addr()
				if embedsIPv4(a) {
					want = netip.AddrFrom4([4]byte(b[12:]))
				}
				if got := keyparts.ClientAddress(a, bits); got != want {
					t.Fatalf("ClientAddress(%v, %d) = %v, want %v", a, bits, got, want)
				}
			}
		}
	}
}

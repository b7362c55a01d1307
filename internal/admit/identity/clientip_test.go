package identity_test

import (
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func trustedNetworks() []netip.Prefix {
	return []netip.Prefix{
		netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("::ffff:172.16.0.0/108"), netip.MustParsePrefix("fd00::/8"),
	}
}

// The client is the last untrusted address.
func TestClientIP(t *testing.T) {
	f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks()})
	for _, c := range []struct {
		remote string
		lines  []string // of X-Forwarded-For
		want   string   // "" for the zero Addr
	}{
		{"203.0.113.5:1", nil, "203.0.113.5"},
		{"203.0.113.5:1", []string{"6.6.6.6"}, "203.0.113.5"}, // not from a proxy: the header is ignored
		{"[::ffff:203.0.113.5]:1", []string{"6.6.6.6"}, "203.0.113.5"},
		{"[2001:db8:1:2:3::4]:5", nil, "2001:db8:1:2::"},
		{"[fe80::1%eth0]:5", nil, "fe80::"},
		{"10.0.0.1:1", nil, "10.0.0.1"},
		{"10.0.0.1:1", []string{"203.0.113.5"}, "203.0.113.5"},
		{"[::ffff:10.0.0.1]:1", []string{"203.0.113.5"}, "203.0.113.5"},
		{"172.16.0.1:1", []string{"203.0.113.5"}, "203.0.113.5"}, // an IPv4 network written as IPv6
		{"172.32.0.1:1", []string{"203.0.113.5"}, "172.32.0.1"},
		{"[fd00::1]:1", []string{"203.0.113.5"}, "203.0.113.5"},
		{"[fd00::1%eth0]:1", []string{"203.0.113.5"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"6.6.6.6, 203.0.113.5"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"6.6.6.6,203.0.113.5,10.0.0.2"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"6.6.6.6", "203.0.113.5", "10.0.0.2"}, "203.0.113.5"}, // several lines are one list
		{"10.0.0.1:1", []string{"6.6.6.6, 203.0.113.5", "10.0.0.2 , 10.0.0.3"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"10.0.0.9, 10.0.0.8"}, "10.0.0.9"}, // a client in the trusted network
		{"10.0.0.1:1", []string{" \t203.0.113.5\t "}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"203.0.113.5:4711"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"[2001:db8:1:2:3::4]:5"}, "2001:db8:1:2::"},
		{"10.0.0.1:1", []string{"[2001:db8:1:2:3::4]"}, "2001:db8:1:2::"},
		{"10.0.0.1:1", []string{"2001:db8:1:2:3::4"}, "2001:db8:1:2::"},
		{"10.0.0.1:1", []string{"fe80::1%eth0"}, "fe80::"},
		{"10.0.0.1:1", []string{"::ffff:203.0.113.5"}, "203.0.113.5"},
		// The walk stops at an entry that is not an address.
		{"10.0.0.1:1", []string{""}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"unknown"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"6.6.6.6, unknown, 10.0.0.2"}, "10.0.0.2"},
		{"10.0.0.1:1", []string{"6.6.6.6, , 10.0.0.2"}, "10.0.0.2"},
		{"10.0.0.1:1", []string{"6.6.6.6,"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"6.6.6.6", ""}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"203.0.113.5:"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"203.0.113.5:x"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"203.0.113.5:123456"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"[203.0.113.5]:80"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"[2001:db8::1"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"[2001:db8::1]80"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"203.0.113.005"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"203.0.113.5 6.6.6.6"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{`"203.0.113.5"`}, "10.0.0.1"},
		{"10.0.0.1:1", []string{strings.Repeat("1", 1000)}, "10.0.0.1"},
		// At most 32 entries are read.
		{"10.0.0.1:1", []string{"6.6.6.6" + strings.Repeat(",10.0.0.2", 31)}, "6.6.6.6"},
		{"10.0.0.1:1", []string{"6.6.6.6" + strings.Repeat(",10.0.0.2", 32)}, "10.0.0.2"},
		{"10.0.0.1:1", append(make([]string, 1000), strings.Repeat("10.0.0.2,", 20)+"10.0.0.3"), "10.0.0.2"},
		{"@", []string{"203.0.113.5"}, ""}, // a Unix socket
		{"", nil, ""},
	} {
		r := request()
		r.RemoteAddr, r.Header["X-Forwarded-For"] = c.remote, c.lines
		got := f.ClientIP(r)
		if want := c.want; got.IsValid() && got.String() != want || !got.IsValid() && want != "" {
			t.Errorf("ClientIP of %s with %.60q is %v, want %q", c.remote, c.lines, got, want)
		}
	}
}

func TestIPv6Bits(t *testing.T) {
	for bits, want := range map[int]string{
		0: "2001:db8:ffff:ffff::", 48: "2001:db8:ffff::", 56: "2001:db8:ffff:ff00::", 128: "2001:db8:ffff:ffff:1::1",
	} {
		f := newFinder(t, identity.Config{IPv6Bits: bits})
		r := request()
		r.RemoteAddr = "[2001:db8:ffff:ffff:1::1]:1"
		if got := f.ClientIP(r).String(); got != want {
			t.Errorf("with %d bits it is %s, want %s", bits, got, want)
		}
		r.RemoteAddr = "203.0.113.5:1"
		if got := f.ClientIP(r).String(); got != "203.0.113.5" {
			t.Errorf("with %d bits an IPv4 address is %s", bits, got)
		}
	}
	for _, bits := range []int{-1, 129} {
		if _, err := identity.New(identity.Config{IPv6Bits: bits}); err == nil {
			t.Errorf("New takes %d bits", bits)
		}
	}
}

func TestClientCannotSpoofAddress(t *testing.T) {
	f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks(), IPv6Bits: 128})
	rapid.Check(t, func(t *rapid.T) {
		client := genAddress().Filter(func(a netip.Addr) bool { return !isTrusted(a) }).Draw(t, "client")
		lines := rapid.SliceOfN(genForwardedFor(), 0, 4).Draw(t, "lines")
		sent := strings.Join(lines, "|")
		from := client
		for range rapid.IntRange(1, 4).Draw(t, "proxies") {
			lines = forward(t, lines, from)
			from = netip.AddrFrom4([4]byte{10, 0, 0, rapid.Byte().Draw(t, "proxy")})
		}
		r := request()
		r.RemoteAddr, r.Header["X-Forwarded-For"] = netip.AddrPortFrom(from, 1).String(), lines
		if got, want := f.ClientIP(r), client.WithZone("").Unmap(); got != want {
			t.Fatalf("a client at %v that sends %q is %v; the lines are %q", client, sent, got, lines)
		}
	})
}

// forward appends from as a proxy would, to the last line or a new one.
func forward(t *rapid.T, lines []string, from netip.Addr) []string {
	entry := from.String()
	if rapid.Bool().Draw(t, "port") {
		entry = netip.AddrPortFrom(from, rapid.Uint16().Draw(t, "number")).String()
	}
	if len(lines) == 0 || rapid.Bool().Draw(t, "line") {
		return append(lines, entry)
	}
	last := len(lines) - 1
	return append(append([]string{}, lines[:last]...), lines[last]+", "+entry)
}

func genForwardedFor() *rapid.Generator[string] {
	return rapid.Custom(func(t *rapid.T) string {
		return strings.Join(rapid.SliceOfN(rapid.OneOf(
			rapid.Map(genAddress(), netip.Addr.String),
			rapid.SampledFrom([]string{"", " ", "10.0.0.1", "unknown", "[", "]", "[::1]:", "6.6.6.6:80", "\"", "for=6.6.6.6"}),
			rapid.StringMatching(`[ -~]{0,20}`),
		), 0, 5).Draw(t, "entries"), ",")
	})
}

func genAddress() *rapid.Generator[netip.Addr] {
	return rapid.Custom(func(t *rapid.T) netip.Addr {
		b := rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "bytes")
		if rapid.Bool().Draw(t, "IPv6") {
			return netip.AddrFrom16([16]byte(b))
		}
		return netip.AddrFrom4([4]byte(b[:4]))
	})
}

func isTrusted(a netip.Addr) bool {
	for _, n := range []string{"10.0.0.0/8", "172.16.0.0/12", "fd00::/8"} {
		if netip.MustParsePrefix(n).Contains(a.Unmap()) {
			return true
		}
	}
	return false
}

// The client is the peer or an address in the header. An untrusted peer's headers are ignored.
func FuzzForwardedFor(f *testing.F) {
	f.Add("10.0.0.1:1", "6.6.6.6, 10.0.0.2", "[2001:db8::1%eth0]:80")
	f.Add("[fd00::1%x]:1", "", ",,,unknown")
	f.Add("203.0.113.5:1", "1.2.3.4", "\xff\x00")
	f.Add("10.0.0.1:1", `for=6.6.6.6;host="a,b`, `for="[2001:db8::1]:80";by=x, for=10.0.0.2`)
	var finders []*identity.Finder
	for _, name := range []string{"X-Forwarded-For", "Forwarded", "X-Real-Ip"} {
		finders = append(finders, newFinder(f, identity.Config{TrustedProxies: trustedNetworks(), IPv6Bits: 128, ClientHeader: name}))
	}
	f.Fuzz(func(t *testing.T, remote, first, second string) {
		for _, finder := range finders {
			r := request()
			r.RemoteAddr = remote
			alone := finder.ClientIP(r)
			for _, lines := range [][]string{{first, second}, {second}} {
				r.Header[finder.ClientHeader()] = lines
				got := finder.ClientIP(r)
				if got.IsValid() && (got.Is4In6() || got.Zone() != "") {
					t.Errorf("ClientIP is %v", got)
				}
				if !isTrusted(alone) && got != alone {
					t.Errorf("%q is %v without the header and %v with it", remote, alone, got)
				}
				if got != alone && !strings.Contains(strings.ToLower(strings.Join(lines, "")), digits(got)) {
					t.Errorf("ClientIP with %q is %v, which is not in the header", lines, got)
				}
			}
		}
	})
}

// digits returns a substring that occurs in every notation of the address.
func digits(a netip.Addr) string {
	if a.Is4() {
		return strconv.Itoa(int(a.As4()[0]))
	}
	return ":"
}

func TestClientIPDoesNotAllocate(t *testing.T) {
	testtier.SkipUnderRace(t)
	f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks()})
	r := request("X-Forwarded-For", "6.6.6.6, [2001:db8::1]:80, 10.0.0.2")
	r.RemoteAddr = "10.0.0.1:4711"
	allocatesNothing(t, "ClientIP", func() { f.ClientIP(r) })
}

func BenchmarkClientIP(b *testing.B) {
	f := newFinder(b, identity.Config{TrustedProxies: trustedNetworks()})
	for name, lines := range map[string][]string{"direct": nil, "proxies=2": {"6.6.6.6, [2001:db8::1]:80, 10.0.0.2"}} {
		b.Run(name, func(b *testing.B) {
			r := request()
			r.RemoteAddr, r.Header["X-Forwarded-For"] = "10.0.0.1:4711", lines
			b.ReportAllocs()
			for b.Loop() {
				f.ClientIP(r)
			}
		})
	}
}

// request takes headers as alternating names and values.
func request(headers ...string) *http.Request {
	r := &http.Request{RemoteAddr: "203.0.113.5:4711", Header: http.Header{}}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	return r
}

func newFinder(t testing.TB, c identity.Config) *identity.Finder {
	t.Helper()
	f, err := identity.New(c)
	if err != nil {
		t.Fatalf("New(%+v): %v", c, err)
	}
	return f
}

func allocatesNothing(t *testing.T, what string, f func()) {
	t.Helper()
	if n := testing.AllocsPerRun(100, f); n != 0 {
		t.Errorf("%s allocates %v times", what, n)
	}
}

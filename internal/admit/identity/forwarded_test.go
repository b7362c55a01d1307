package identity_test

import (
	"net/http"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/admit/identity"
)

// Forwarded is read right to left, ignoring client entries and quoted hosts.
func TestForwarded(t *testing.T) {
	f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks(), ClientHeader: "forwarded"})
	for _, c := range []struct {
		remote string
		lines  []string
		want   string
	}{
		{"203.0.113.5:1", []string{"for=6.6.6.6"}, "203.0.113.5"}, // not from a proxy
		{"10.0.0.1:1", nil, "10.0.0.1"},
		{"10.0.0.1:1", []string{"for=203.0.113.5"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"For=203.0.113.5;Proto=https;by=10.0.0.1"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{`proto=https; for="203.0.113.5:4711"`}, "203.0.113.5"},
		{"10.0.0.1:1", []string{`for="[2001:db8:1:2:3::4]:5"`}, "2001:db8:1:2::"},
		{"10.0.0.1:1", []string{`for="[2001:db8:1:2:3::4]"`}, "2001:db8:1:2::"},
		{"10.0.0.1:1", []string{"for=6.6.6.6, for=203.0.113.5, for=10.0.0.2"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"for=6.6.6.6", "for=203.0.113.5", "for=10.0.0.2"}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"for=unknown"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"for=6.6.6.6, for=_hidden, for=10.0.0.2"}, "10.0.0.2"},
		{"10.0.0.1:1", []string{"for=6.6.6.6, proto=https"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"for=6.6.6.6;for=203.0.113.5"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"203.0.113.5"}, "10.0.0.1"},
		{"10.0.0.1:1", []string{"for="}, "10.0.0.1"},
		{"10.0.0.1:1", []string{`for="`}, "10.0.0.1"},
		{"10.0.0.1:1", []string{`for="6.6.6.6, for=203.0.113.5`}, "203.0.113.5"}, // the client left a quote open
		{"10.0.0.1:1", []string{`for="6.6.6.6\`, `for=203.0.113.5`}, "203.0.113.5"},
		{"10.0.0.1:1", []string{`for=203.0.113.5;host="a,for=6.6.6.6;b="`}, "203.0.113.5"}, // the client chose the host
		{"10.0.0.1:1", []string{`host="a\",for=6.6.6.6;b=\"";for=203.0.113.5`}, "203.0.113.5"},
		{"10.0.0.1:1", []string{"for=6.6.6.6" + strings.Repeat(",for=10.0.0.2", 32)}, "10.0.0.2"},
	} {
		r := request("X-Forwarded-For", "6.6.6.6", "X-Real-Ip", "6.6.6.6")
		r.RemoteAddr, r.Header["Forwarded"] = c.remote, c.lines
		if got := f.ClientIP(r).String(); got != c.want {
			t.Errorf("ClientIP of %s with %.60q is %s, want %s", c.remote, c.lines, got, c.want)
		}
	}
}

// A single-address header needs a trusted proxy and exactly one line.
func TestSingleAddress(t *testing.T) {
	for _, name := range []string{"X-Real-IP", "CF-Connecting-IP", "True-Client-IP", "Fastly-Client-IP", "X-Azure-ClientIP"} {
		f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks(), ClientHeader: name})
		for _, c := range []struct {
			remote string
			lines  []string
			want   string
		}{
			{"10.0.0.1:1", []string{"203.0.113.5"}, "203.0.113.5"},
			{"10.0.0.1:1", []string{" 2001:db8:1:2:3::4 "}, "2001:db8:1:2::"},
			{"10.0.0.1:1", []string{"203.0.113.5:4711"}, "203.0.113.5"},
			{"10.0.0.1:1", []string{"10.0.0.9"}, "10.0.0.9"}, // a client in the trusted network
			{"10.0.0.1:1", nil, "10.0.0.1"},
			{"10.0.0.1:1", []string{"6.6.6.6", "203.0.113.5"}, "10.0.0.1"},
			{"10.0.0.1:1", []string{"6.6.6.6, 203.0.113.5"}, "10.0.0.1"},
			{"10.0.0.1:1", []string{"unknown"}, "10.0.0.1"},
			{"203.0.113.5:1", []string{"6.6.6.6"}, "203.0.113.5"},
			{"@", []string{"6.6.6.6"}, "invalid IP"},
		} {
			r := request("X-Forwarded-For", "6.6.6.6", "Forwarded", "for=6.6.6.6")
			r.RemoteAddr = c.remote
			for _, line := range c.lines {
				r.Header.Add(name, line)
			}
			if got := f.ClientIP(r).String(); got != c.want {
				t.Errorf("ClientIP of %s with %s: %q is %s, want %s", c.remote, name, c.lines, got, c.want)
			}
		}
	}
	if _, err := identity.New(identity.Config{ClientHeader: "X Y"}); err == nil {
		t.Error("New accepts a header whose name has a space")
	}
}

func TestClientCannotSpoofForwarded(t *testing.T) {
	f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks(), IPv6Bits: 128, ClientHeader: "Forwarded"})
	text := rapid.OneOf(rapid.StringMatching(`[ -~]{0,30}`),
		rapid.SampledFrom([]string{`"`, `\"`, `for=6.6.6.6`, `a,for=6.6.6.6;b=`, `for="6.6.6.6`, `\`}))
	rapid.Check(t, func(t *rapid.T) {
		sent, host := text.Draw(t, "sent"), text.Draw(t, "host")
		quoted := `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(host) + `"`
		entry := "for=203.0.113.5;host=" + quoted
		if rapid.Bool().Draw(t, "host first") {
			entry = "host=" + quoted + `;for="203.0.113.5:80"`
		}
		r := &http.Request{RemoteAddr: "10.0.0.1:1", Header: http.Header{"Forwarded": {sent + ", " + entry + `, for="[fd00::7]"`}}}
		if got := f.ClientIP(r).String(); got != "203.0.113.5" {
			t.Fatalf("a client that sends %q to %q is %s", sent, host, got)
		}
	})
}

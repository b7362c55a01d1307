package gossip

import (
	"net"
	"strings"
	"testing"
)

// A pod without a private address advertises a global one, and never a link-local one.
func TestPublicIP(t *testing.T) {
	for ips, expected := range map[string]string{
		"169.254.172.2 fe80::1 2001:db8::1": "2001:db8::1",
		"2001:db8::1 192.0.2.1 192.0.2.2":   "192.0.2.1",
		"fe80::1":                           "<nil>",
	} {
		var addrs []net.Addr
		for ip := range strings.FieldsSeq(ips) {
			addrs = append(addrs, &net.IPNet{IP: net.ParseIP(ip)})
		}
		if got := publicIP(addrs).String(); got != expected {
			t.Errorf("publicIP(%s) = %s, expected %s", ips, got, expected)
		}
	}
}

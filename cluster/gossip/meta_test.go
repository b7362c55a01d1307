package gossip

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/cluster/protocol"
)

func TestMetaRoundTripIgnoresTrailingFields(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := meta{
			draining: rapid.Bool().Draw(t, "draining"),
			gateway:  rapid.Bool().Draw(t, "gateway"),
			protocol: rapid.Uint32().Draw(t, "protocol"),
			label:    rapid.String().Draw(t, "label"),
			ring:     rapid.String().Draw(t, "ring"),
			peer:     rapid.String().Draw(t, "peer"),
			policy:   rapid.Uint64().Draw(t, "policy"),
			clients:  rapid.String().Draw(t, "clients"),

			ringFingerprint: rapid.Uint32().Draw(t, "ringFingerprint"),
		}
		if newest := rapid.Uint32().Draw(t, "newest"); newest > m.protocol {
			m.newest = newest
		}
		b := protocol.AppendTagged(m.encode(), 999, rapid.SliceOf(rapid.Byte()).Draw(t, "more"))
		got, err := parseMeta(b)
		if err != nil {
			t.Fatalf("parseMeta(%q): %v", b, err)
		}
		if got != m {
			t.Fatalf("parseMeta(%q) = %+v, want %+v", b, got, m)
		}
	})
}

// Accepted metadata round-trips, and any truncation of it is rejected.
func FuzzMeta(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("n\x01\x00\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Add([]byte("n\x02\x00\x01\x00\x00\x00"))
	f.Add(meta{draining: true, protocol: 1, label: "prod", ring: "partitions 16384", peer: "10.0.0.1:7947"}.encode())
	f.Add(meta{protocol: 1, label: "prod", ring: "r", peer: "h:1", policy: 1 << 40}.encode())
	f.Add(meta{protocol: 4, newest: 300, label: "prod", ring: "r", peer: "h:1", policy: 1 << 40}.encode())
	f.Add(meta{protocol: 4, newest: 300, label: "prod", ring: "r", peer: "h:1", clients: "h:2"}.encode())
	f.Add([]byte("n\x01\x08\x04\x00\x00\x00\x03"))                             // the newest is older than the oldest
	f.Add([]byte("n\x01\x04\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00")) // a policy of 0
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := parseMeta(b)
		if err != nil {
			return
		}
		encoded := m.encode()
		if again, err := parseMeta(encoded); err != nil || again != m {
			t.Errorf("parseMeta(%q) = %+v, %v, want %+v", encoded, again, err, m)
		}
		m.ringFingerprint = 0 // metadata is complete without its tagged fields
		encoded = m.encode()
		for k := range encoded {
			if _, err := parseMeta(encoded[:k]); err == nil {
				t.Errorf("parseMeta(%q) accepts truncated input", encoded[:k])
			}
		}
	})
}

// The highest flag and the trailing 0x40 are what d8c31b6a requires of a member.
func TestMetaEncodingIsStable(t *testing.T) {
	got := string(meta{draining: true, protocol: 300, label: "prod", ring: "r", peer: "h:1"}.encode())
	if want := "n\x01\xc1\xac\x02\x04prod\x01r\x03h:1\x40\x00\x00\x00"; got != want {
		t.Errorf("metadata is %q, want %q", got, want)
	}
	got = string(meta{gateway: true, protocol: 300, label: "prod", ring: "r", peer: "h:1"}.encode())
	if want := "n\x01\xc2\xac\x02\x04prod\x01r\x03h:1\x40\x00\x00\x00"; got != want {
		t.Errorf("metadata of a gateway is %q, want %q", got, want)
	}
	got = string(meta{protocol: 300, label: "prod", ring: "r", peer: "h:1", policy: 0x0102030405060708}.encode())
	if want := "n\x01\xc4\xac\x02\x04prod\x01r\x03h:1\x01\x02\x03\x04\x05\x06\x07\x08\x40\x00\x00\x00"; got != want {
		t.Errorf("metadata with a policy is %q, want %q", got, want)
	}
	got = string(meta{protocol: 4, newest: 300, label: "prod", ring: "r", peer: "h:1", policy: 0x0102030405060708}.encode())
	if want := "n\x01\xcc\x04\x04prod\x01r\x03h:1\x01\x02\x03\x04\x05\x06\x07\x08\xac\x02\x40\x00\x00\x00"; got != want {
		t.Errorf("metadata with several protocols is %q, want %q", got, want)
	}
	got = string(meta{protocol: 4, newest: 300, label: "prod", ring: "r", peer: "h:1", clients: "h:2"}.encode())
	if want := "n\x01\xe8\x04\x04prod\x01r\x03h:1\xac\x02\x03h:2\x40\x00\x00\x00"; got != want {
		t.Errorf("metadata with an address for clients is %q, want %q", got, want)
	}
}

func TestMetaRejectsForeignData(t *testing.T) {
	for in, want := range map[string]string{
		"":                                  "not a Noria node",
		"consul":                            "not a Noria node",
		"n\x02\x00\x01\x00\x00\x00":         "metadata has format 2, but this node supports format 1",
		"n\x01\x00\xff\xff\xff\xff\xff\x01": "metadata is truncated",
		"n\x01\x00\x01\x05prod":             "metadata is truncated",
	} {
		if _, err := parseMeta([]byte(in)); err == nil || err.Error() != want {
			t.Errorf("parseMeta(%q) = %v, want %q", in, err, want)
		}
	}
}

func TestNameRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		id := ringID.Draw(t, "id")
		boot := rapid.Uint64().Draw(t, "boot")
		gotID, gotBoot, err := parseName(nameOf(id, boot))
		if err != nil || gotID != id || gotBoot != boot {
			t.Fatalf("parseName(%q) = %q, %d, %v", nameOf(id, boot), gotID, gotBoot, err)
		}
	})
	for _, name := range []string{"", "a", "a/", "/1", "a/b", "a/-1", "a/01", "a\n/1", "\xff/1", strings.Repeat("x", 129) + "/1"} {
		if id, boot, err := parseName(name); err == nil {
			t.Errorf("parseName(%q) = %q, %d, want an error", name, id, boot)
		}
	}
}

func TestNewestBootWins(t *testing.T) {
	a := Member{ID: "a", Boot: 1, Gossip: "10.0.0.1:1"}
	b1 := Member{ID: "b", Boot: 1, Gossip: "10.0.0.2:1"}
	b2 := Member{ID: "b", Boot: 2, Gossip: "10.0.0.2:1"}
	b3 := Member{ID: "b", Boot: 3, Gossip: "10.0.0.3:1"}
	for _, c := range []struct {
		in        []Member
		set       []Member
		conflicts []Conflict
	}{
		{nil, []Member{}, nil},
		{[]Member{b1, a}, []Member{a, b1}, nil},
		{[]Member{b1, a, b2}, []Member{a, b2}, nil},
		{[]Member{b3, b1, a, b2}, []Member{a, b3}, []Conflict{{Newer: b3, Older: b2}}},
	} {
		r := newRoster("")
		for _, m := range c.in {
			r.put(nameOf(m.ID, m.Boot), m)
		}
		set, conflicts := newest(r.alive)
		if diff := cmp.Diff(set, c.set) + cmp.Diff(conflicts, c.conflicts); diff != "" {
			t.Errorf("newest(%v) differs:\n%s", c.in, diff)
		}
	}
}

package gossip

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/internal/fieldtest"
	"github.com/noriahq/noria/cluster/protocol"
)

func TestEveryMetadataFieldIsEncoded(t *testing.T) {
	fieldtest.Codec[meta]{RoundTrip: func(m *meta) (meta, error) { return parseMeta(m.encode()) }}.Check(t)
}

func TestUnknownRequiredFieldIsRejected(t *testing.T) {
	for _, m := range []meta{{}, {zone: "z"}} {
		if _, err := parseMeta(protocol.AppendTagged(m.encode(), 1000, nil)); !errors.Is(err, protocol.ErrRequiredField) {
			t.Errorf("%+v: %v, want ErrRequiredField", m, err)
		}
	}
}

// The fingerprint is omitted from metadata that just fits without it,
// because memberlist panics above its limit.
func TestRingFingerprintOnlyExtendsMetadata(t *testing.T) {
	encode := func(label string, fingerprint uint32) string {
		c := Config{Label: label, PeerAddr: "h:1", RingFingerprint: fingerprint}
		g := &Gossip{config: c}
		g.standing.Store(&ElectionState{})
		return string(delegate{Gossip: g}.NodeMeta(memberlist.MetaMaxSize))
	}
	if got, want := encode("l", 0x0a0b0c0d), encode("l", 0)+"\x01\x04\x0a\x0b\x0c\x0d"; got != want {
		t.Errorf("metadata is %q, want %q", got, want)
	}
	long := strings.Repeat("l", memberlist.MetaMaxSize-len(encode("", 0))-1)
	if got := encode(long, 1); len(got) != memberlist.MetaMaxSize {
		t.Errorf("full metadata has %d bytes, want %d", len(got), memberlist.MetaMaxSize)
	}
}

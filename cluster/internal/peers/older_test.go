package peers

import (
	"bytes"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/core"
)

// An older member gets no field that it would misread, also in a message without history.
func TestEncodeForOlderMember(t *testing.T) {
	msg := &core.Message{Kind: core.Handoff, Parts: []core.Parcel{{Chunks: 1, Stale: true}}}
	want := msg.Append(nil)
	msg.Parts[0].LostTerm, msg.Parts[0].StoppedFor = 2, time.Second
	if got := new(Member).Encode(msg); !bytes.Equal(got, want) {
		t.Errorf("encoded as %x, expected %x", got, want)
	}
}

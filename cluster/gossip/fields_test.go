package gossip

import (
	"errors"
	"testing"

	"github.com/noriahq/noria/cluster/internal/fieldtest"
	"github.com/noriahq/noria/cluster/internal/tagged"
	"github.com/noriahq/noria/cluster/protocol"
)

func TestEveryMetadataFieldIsEncoded(t *testing.T) {
	fieldtest.Codec[meta]{RoundTrip: func(m *meta) (meta, error) { return parseMeta(m.encode()) }}.Check(t)
}

func TestUnknownRequiredFieldIsRejected(t *testing.T) {
	for _, m := range []meta{{}, {zone: "z"}} {
		if _, err := parseMeta(tagged.Append(m.encode(), 1000, nil)); !errors.Is(err, protocol.ErrRequiredField) {
			t.Errorf("%+v: %v, want ErrRequiredField", m, err)
		}
	}
}

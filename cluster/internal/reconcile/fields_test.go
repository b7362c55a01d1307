package reconcile

import (
	"errors"
	"testing"

	"github.com/noriahq/noria/cluster/internal/fieldtest"
	"github.com/noriahq/noria/cluster/protocol"
)

func TestEveryLedgerFieldIsEncoded(t *testing.T) {
	fieldtest.Codec[Message]{RoundTrip: func(m *Message) (Message, error) { return Decode(m.Encode()) }}.Check(t)
}

func TestUnknownFieldIsSkippedUnlessRequired(t *testing.T) {
	for number, want := range map[uint64]error{999: nil, 1000: protocol.ErrRequiredField} {
		got, err := Decode(protocol.AppendTagged((&Message{Flush: 7}).Encode(), number, []byte("new")))
		if !errors.Is(err, want) || (got.Flush == 7) != (want == nil) {
			t.Errorf("field %d: %+v, %v, want the error %v", number, got, err, want)
		}
	}
}

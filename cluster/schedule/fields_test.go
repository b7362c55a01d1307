package schedule

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/fieldtest"
	"github.com/noriahq/noria/cluster/protocol"
)

func TestEverySchedulerFieldIsEncoded(t *testing.T) {
	const (
		ownCheck = "the waiter's node makes the check, from its own copy of the request"
		noBans   = "schedulers reject limits with bans"
		unread   = "Scheduler.Checked does not read it"
	)
	fieldtest.Codec[message]{
		Samples: func() (all []message) {
			// Each field of a limit can change in one of these, and leave it valid.
			for _, limit := range []bucket.Limit{bucket.MustParseLimit("100/s"), {Burst: 5, Window: bucket.Day, Zone: "Etc/GMT+1"}} {
				for _, m := range sampleMessages() {
					for i := range m.call.Demands {
						m.call.Demands[i].Limit = limit
					}
					for i := range m.grants {
						m.grants[i].Limit = limit
					}
					m.call.Demands = append(m.call.Demands, m.call.Demands...) // so that an upstream can name another
					all = append(all, *m)
				}
			}
			return all
		},
		RoundTrip: func(m *message) (message, error) {
			got, _, err := decodeBatch(appendMessage(newBatch(false), m))
			if err != nil {
				return message{}, err
			}
			return *got[0], nil
		},
		Local: map[string]string{
			"call.ID":                           "the receiver derives it from the sender and the message's id",
			"call.Demands.Request.ID":           ownCheck,
			"call.Demands.Request.Served":       ownCheck,
			"call.Demands.Request.Continues":    ownCheck,
			"call.Demands.Request.Tentative":    ownCheck,
			"call.Demands.Request.HasMaxDelay":  ownCheck,
			"call.Demands.Request.AwaitsCopies": ownCheck,
			"call.Demands.Request.Limit.Ban":    noBans,
			"grants.Limit.Ban":                  noBans,
			"decisions.Shed":                    unread,
			"decisions.Source":                  unread,
			"decisions.TooLate":                 unread,
			"decisions.Banned":                  unread,
			"decisions.BanBegan":                unread,
			"decisions.Delay":                   unread,
			"decisions.Node":                    unread,
		},
	}.Check(t)
}

func TestUnknownFieldIsSkippedUnlessRequired(t *testing.T) {
	for _, m := range sampleMessages() {
		for number, want := range map[uint64]error{999: nil, 1000: protocol.ErrRequiredField} {
			if m.kind > kindMove { // the whole message is skipped
				want = nil
			}
			batch := protocol.AppendTagged(appendMessage(newBatch(false), m), number, []byte("new"))
			binary.BigEndian.PutUint32(batch[2:], uint32(len(batch)-6))
			if got, _, err := decodeBatch(batch); !errors.Is(err, want) || (len(got) == 1) != (want == nil) {
				t.Errorf("kind %d with field %d: %d messages, %v, want the error %v", m.kind, number, len(got), err, want)
			}
		}
	}
}

package schedule

import (
	"bytes"
	"testing"
	"testing/synctest"
)

// The lost batch may have ended calls, so the holder must forget the sender's calls and have them rejoin.
func TestOnlyProbeAfterLossStartsNewSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{})
		probe := func(followsLoss bool) []byte {
			reply, err := s.Receive("b", newBatch(followsLoss))
			if err != nil {
				t.Fatal(err)
			}
			return reply[1:replyBytes]
		}
		previous := probe(false)
		for _, followsLoss := range []bool{false, true, true, false} {
			session := probe(followsLoss)
			if isNew := !bytes.Equal(session, previous); isNew != followsLoss {
				t.Errorf("probe with followsLoss %t: new session = %t", followsLoss, isNew)
			}
			previous = session
		}
	})
}

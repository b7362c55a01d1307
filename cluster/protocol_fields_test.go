package cluster_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/fieldtest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A wireTap is a pair of peer transports that records what arrives at the second one.
type wireTap struct {
	peer    protocol.Peer
	hello   protocol.Hello
	respond chan func(*protocol.Ask)
}

func newWireTap(t *testing.T, sender protocol.Hello) *wireTap {
	network, w := clustertest.NewNet(1), &wireTap{respond: make(chan func(*protocol.Ask), 1)}
	serve := func(self protocol.Hello) (protocol.Transport, string) {
		transport := overPeerTransport(t, clustertest.Setup{}).Transport(network, network.Host())
		addr, err := transport.Listen()
		must(t, err)
		go func() { _ = transport.Serve(t.Context(), self, w) }()
		t.Cleanup(func() { _ = transport.Close() })
		return transport, addr
	}
	from, _ := serve(sender)
	_, addr := serve(protocol.Hello{ID: "b"})
	w.peer = from.Peer("b", addr)
	return w
}

func (w *wireTap) Hello(h protocol.Hello) error {
	if h.ID != "b" {
		w.hello = h
	}
	return nil
}

func (w *wireTap) Answer(_ ring.Member, asks []protocol.Ask) { (<-w.respond)(&asks[0]) }

// roundTrip returns m's request as the receiver got it, with m's response as the sender got it.
func (w *wireTap) roundTrip(m *protocol.Ask) (got protocol.Ask, _ error) {
	a := protocol.NewAsk()
	if err := deepCopy(a, m); err != nil {
		return got, err
	}
	copyResponse(a, &protocol.Ask{Checks: make([]protocol.Check, len(a.Checks))})
	copied := make(chan error, 1)
	w.respond <- func(received *protocol.Ask) {
		copied <- deepCopy(&got, received)
		copyResponse(received, m)
	}
	w.peer.Ask(a)
	<-a.Finished()
	select {
	case <-w.respond:
		return got, errors.New("the transport rejected the request")
	case err := <-copied:
		copyResponse(&got, a)
		return got, errors.Join(err, a.Err)
	}
}

// deepCopy copies the exported fields.
func deepCopy(to, from *protocol.Ask) error {
	b, err := json.Marshal(from)
	return errors.Join(err, json.Unmarshal(b, to))
}

func copyResponse(to, from *protocol.Ask) {
	to.Answer = from.Answer
	to.Answer.Body = bytes.Clone(from.Answer.Body)
	for i, c := range from.Checks {
		to.Checks[i].Decision, to.Checks[i].Settled = c.Decision, c.Settled
	}
}

func sampleAsks() []protocol.Ask {
	checks := []protocol.Check{{Request: bucket.Request{Key: "k"}, Decision: bucket.Decision{Node: "b"}}}
	return []protocol.Ask{
		{Op: protocol.OpTake, Wait: time.Second, Checks: slices.Clone(checks)},
		{Op: protocol.OpSettle, Wait: time.Second, Checks: checks},
		{Op: protocol.OpTell, Wait: time.Second, Body: []byte("body"), Answer: protocol.Answer{Status: protocol.Invalid}},
	}
}

func TestEveryAskFieldIsEncoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout, outcome = "the receiver gets the remaining time in Wait", "the sender's transport reports the outcome with it"
		fieldtest.Codec[protocol.Ask]{
			Samples: sampleAsks, RoundTrip: newWireTap(t, protocol.Hello{ID: "a"}).roundTrip,
			Local: map[string]string{
				"Most": timeout, "Patience": timeout,
				"Err": outcome, "Unsent": outcome, "done": outcome, "late": outcome,

				"Durable":                  "it only selects the lane",
				"Checks.Request.Continues": "only the sender sheds load",
				"Checks.Decision.Shed":     "only the sender sheds load",
				"Checks.Request.Tentative": "the holder sets it for its own store",
				"Checks.Decision.BanBegan": "it makes the holder replicate the ban",
			},
		}.Check(t)
	})
}

func TestEveryHelloFieldIsEncoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fieldtest.Codec[protocol.Hello]{
			Samples: func() []protocol.Hello { return []protocol.Hello{{ID: "a"}} },
			RoundTrip: func(h *protocol.Hello) (protocol.Hello, error) {
				w := newWireTap(t, *h)
				_, err := w.roundTrip(&sampleAsks()[0])
				return w.hello, err
			},
		}.Check(t)
	})
}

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
	respond chan func(*protocol.Request)
}

func newWireTap(t *testing.T, sender protocol.Hello) *wireTap {
	network, w := clustertest.NewNet(1), &wireTap{respond: make(chan func(*protocol.Request), 1)}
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

func (w *wireTap) Handle(_ ring.Member, reqs []protocol.Request) { (<-w.respond)(&reqs[0]) }

// roundTrip returns m's request as the receiver got it, with m's response as the sender got it.
func (w *wireTap) roundTrip(m *protocol.Request) (got protocol.Request, _ error) {
	req := protocol.NewRequest()
	if err := deepCopy(req, m); err != nil {
		return got, err
	}
	copyResponse(req, &protocol.Request{Checks: make([]protocol.Check, len(req.Checks))})
	copied := make(chan error, 1)
	w.respond <- func(received *protocol.Request) {
		copied <- deepCopy(&got, received)
		copyResponse(received, m)
	}
	w.peer.Send(req)
	<-req.Finished()
	select {
	case <-w.respond:
		return got, errors.New("the transport rejected the request")
	case err := <-copied:
		copyResponse(&got, req)
		return got, errors.Join(err, req.Err)
	}
}

// deepCopy copies the exported fields.
func deepCopy(to, from *protocol.Request) error {
	b, err := json.Marshal(from)
	return errors.Join(err, json.Unmarshal(b, to))
}

func copyResponse(to, from *protocol.Request) {
	to.Response = from.Response
	to.Response.Body = bytes.Clone(from.Response.Body)
	for i, c := range from.Checks {
		to.Checks[i].Decision, to.Checks[i].Settled = c.Decision, c.Settled
	}
}

func sampleRequests() []protocol.Request {
	checks := []protocol.Check{{Request: bucket.Request{Key: "k"}, Decision: bucket.Decision{Node: "b"}}}
	return []protocol.Request{
		{Op: protocol.OpTake, Wait: time.Second, Checks: slices.Clone(checks)},
		{Op: protocol.OpSettle, Wait: time.Second, Checks: checks},
		{Op: protocol.OpCoreMessage, Wait: time.Second, Body: []byte("body"), Response: protocol.Response{Status: protocol.Invalid}},
	}
}

func TestEveryRequestFieldIsEncoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout, outcome = "the receiver gets the remaining time in Wait", "the sender's transport reports the outcome with it"
		fieldtest.Codec[protocol.Request]{
			Samples: sampleRequests, RoundTrip: newWireTap(t, protocol.Hello{ID: "a"}).roundTrip,
			Local: map[string]string{
				"MaxWait": timeout, "Timeout": timeout,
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
				_, err := w.roundTrip(&sampleRequests()[0])
				return w.hello, err
			},
		}.Check(t)
	})
}

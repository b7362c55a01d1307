package schedule

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule/internal/order"
)

// A pairNetwork connects a Service to one peer, and fails the test for a batch that the peer cannot read.
type pairNetwork struct {
	standalone
	t            *testing.T
	name, holder string
	peer         *Service
}

func (n *pairNetwork) Holder(string) (string, error) { return n.holder, nil }

func (n *pairNetwork) Send(_ string, body []byte) ([]byte, error) {
	_, _, err := decodeBatch(body)
	if err != nil || len(body) > protocol.MaxBody {
		n.t.Errorf("sent a batch of %d bytes: %v", len(body), err)
		return nil, errMalformed
	}
	return n.peer.Receive(n.name, body)
}

// newPair returns a Service whose keys another one holds, and its network.
func newPair(t *testing.T) (*Service, *pairNetwork) {
	unknown := func(context.Context, []bucket.Request) (bucket.Decisions, error) { return nil, nil }
	out, back := &pairNetwork{t: t, name: "a", holder: "b"}, &pairNetwork{t: t, name: "b"}
	out.peer, back.peer = New(Config{CheckAll: unknown, Network: back}), New(Config{CheckAll: unknown, Network: out})
	return back.peer, out
}

func takeTurn(t *testing.T, s *Service, demands, keyBytes int) *Turn {
	t.Helper()
	c := Call{Name: "s", Key: fmt.Sprint(demands), MaxWait: time.Second}
	for i := range demands {
		r := bucket.Request{Key: fmt.Sprintf("%0*d", keyBytes, i), Limit: bucket.MustParseLimit("100/s"), Cost: 1}
		c.Demands = append(c.Demands, Demand{Request: r})
	}
	turn, err := s.Wait(t.Context(), c, func(context.Context, []bucket.Request) (Checked, error) {
		return Checked{Allowed: true, Decisions: make([]bucket.Decision, demands)}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return turn
}

// A call that its holder cannot read is ordered locally, while other calls stay at the holder.
func TestLargeCallReachesOnlyHolderThatReadsIt(t *testing.T) {
	for _, c := range []struct {
		name              string
		demands, keyBytes int
		holder            string
	}{
		{"most demands", maxDemands, 20, "b"},
		{"too many bytes", maxDemands, bucket.MaxKey, self},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, _ := newPair(t)
				takeTurn(t, s, c.demands, c.keyBytes).Done(make([]int64, c.demands)) // before the holder's first reply
				time.Sleep(10 * time.Millisecond)
				if large := takeTurn(t, s, c.demands, c.keyBytes); large.holder != c.holder {
					t.Errorf("the large call got its turn from %q, expected %q", large.holder, c.holder)
				}
				if small := takeTurn(t, s, 1, 1); small.holder != "b" {
					t.Errorf("the small call got its turn from %q, expected b", small.holder)
				}
			})
		})
	}
}

// Without this field, d8c31b6a sends a node at most 100 demands.
func TestReplySaysThatLongListsAreRead(t *testing.T) {
	s, _ := newPair(t)
	reply, err := s.Receive("b", newBatch(false))
	if want := protocol.AppendTagged(nil, 1, nil); err != nil || !bytes.Equal(reply[replyBytes:], want) {
		t.Errorf("the reply is %x (%v), expected the suffix %x", reply, err, want)
	}
}

func TestSizeBoundsJoinMessage(t *testing.T) {
	const most = math.MaxInt64
	text := strings.Repeat("x", maxText)
	r := bucket.Request{Key: text, Cost: most, Reserve: most, MaxDelay: most}
	r.Limit = bucket.Limit{Tokens: most, Burst: most, Queue: most, Per: most, Zone: "Europe/Berlin"}
	c := Call{Demands: []Demand{{Request: r, Name: text}}, Upstreams: []Upstream{{Name: text, Account: text, Demands: []int{0}}}}
	m := &message{key: text, id: most, name: text, pause: most, call: order.Call{
		Tenant: text, Spare: 1, Weight: math.MaxInt, MaxQueued: most, Age: most, MaxWait: most,
		Demands:   []order.Demand{{Request: r, Name: text, Initial: most, Learned: order.Learned{Amount: most, Cut: 1}}},
		Upstreams: []order.Upstream{{Name: text, Account: text, Priority: -1, Delay: most, Demands: []int{0}}},
	}}
	if n := len(appendMessage(nil, m)); n > c.size() {
		t.Errorf("the message has %d bytes, expected at most %d", n, c.size())
	}
}

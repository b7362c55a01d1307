package schedule

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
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
	isPeerOld    atomic.Bool // it reads lists of up to 100 items, and its replies have no tagged fields
}

func (n *pairNetwork) Holder(string) (string, error) { return n.holder, nil }

func (n *pairNetwork) Send(_ string, body []byte) ([]byte, error) {
	messages, _, err := decodeBatch(body)
	if err != nil || len(body) > protocol.MaxBody {
		n.t.Errorf("sent a batch of %d bytes: %v", len(body), err)
		return nil, errMalformed
	}
	reply, err := n.peer.Receive(n.name, body)
	if !n.isPeerOld.Load() {
		return reply, err
	}
	for _, m := range messages {
		if items := len(m.call.Demands) + len(m.decisions) + len(m.used) + len(m.feedback.Levels); items > 100 {
			n.t.Errorf("sent a message of kind %d with %d items to an old holder", m.kind, items)
		}
	}
	return reply[:replyBytes], err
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
		isOld             bool
		demands, keyBytes int
		holder            string
	}{
		{"most demands", false, maxDemands, 20, "b"},
		{"too many bytes", false, maxDemands, bucket.MaxKey, self},
		{"most demands of an old holder", true, 100, bucket.MaxKey, "b"},
		{"too many demands for an old holder", true, 101, 20, self},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, network := newPair(t)
				network.isPeerOld.Store(c.isOld)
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

func TestLargeTurnEndsSilentlyAfterHolderRollsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, network := newPair(t)
		takeTurn(t, s, 1, 1)
		time.Sleep(10 * time.Millisecond)
		large := takeTurn(t, s, 101, 20)
		time.Sleep(10 * time.Millisecond)
		network.isPeerOld.Store(true)
		takeTurn(t, s, 1, 1)
		time.Sleep(10 * time.Millisecond)
		large.Observe(Feedback{Levels: make([]Level, 101)})
		large.Done(make([]int64, 101))
		time.Sleep(time.Second)
	})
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
	if n := len(appendMessage(nil, m)); n > c.size().bytes {
		t.Errorf("the message has %d bytes, expected at most %d", n, c.size().bytes)
	}
}

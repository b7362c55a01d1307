package schedule

import (
	"context"
	"io"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule/internal/order"
)

// A turn is the scheduler's permission for one waiting call to check its limits. Learned is a limit
// as inferred from upstream feedback. The pool has a node's waiting calls, and evicts a victim when
// full.

func sampleMessages() []*message {
	limit, learned := bucket.MustParseLimit("100/s burst 7"), order.Learned{Amount: 50, Cut: 0.3}
	request := bucket.Request{Key: "b", Limit: limit, Cost: 9, Reserve: 3, OnLost: bucket.Allow, Durability: bucket.Sync}
	return []*message{
		{kind: kindJoin, key: "k", id: 1, name: "n", pause: 2, call: order.Call{
			Tenant: "t", Weight: 3, Low: true, Spare: 0.1, Age: 4, MaxWait: 5e9, MaxQueued: 6, Rejoined: true,
			Upstreams: []order.Upstream{{Name: "u", Account: "a", Priority: 2, Demands: []int{0}, Delay: 1}},
			Demands:   []order.Demand{{Request: request, Name: "d", Estimate: true, Learn: true, Learned: learned}},
		}},
		{
			kind: kindChecked, key: "k", id: 1, took: true,
			decisions: []bucket.Decision{{Degraded: true, Remaining: 1, RetryAfter: bucket.Never}},
		},
		{
			kind: kindObserve, key: "k",
			feedback: order.Feedback{Rejected: true, RetryAfter: 1, Levels: []order.Level{{Limit: -1, HasLimit: true}}},
		},
		{kind: kindDone, key: "k", id: 1, used: []int64{1, 2}},
		{kind: kindTurn, grants: []order.Grant{{Limit: limit, Cost: 2, Learned: learned}}},
		{kind: kindRejected, reason: order.Paused, retryAfter: 1},
		{kind: kindPaused, pause: 1},
		{kind: kindMove, key: "k", id: 1, upstream: 1},
		{kind: kindObserve, key: "k", id: 1, feedback: order.Feedback{Failed: true, Scope: order.OwnTenant, Cause: "c"}},
		{kind: 200},
	}
}

func roundTrip(t testing.TB, messages []*message) []byte {
	batch := newBatch(true)
	for _, m := range messages {
		batch = appendMessage(batch, m)
	}
	decoded, followsLoss, err := decodeBatch(batch)
	if diff := cmp.Diff(messages, decoded, cmp.AllowUnexported(message{}), cmpopts.EquateComparable(bucket.Decision{})); diff != "" ||
		!followsLoss {
		t.Fatalf("decoded with error %v and flag %t: %s", err, followsLoss, diff)
	}
	return batch
}

// A manualNetwork lets the test run the goroutines.
type manualNetwork struct {
	standalone
	tasks []func()
}

func (*manualNetwork) Send(string, []byte) ([]byte, error) { return make([]byte, replyBytes), nil }
func (n *manualNetwork) Go(f func())                       { n.tasks = append(n.tasks, f) }

// No batch causes a panic or endless work, and decoded messages survive another round trip.
func FuzzReceive(f *testing.F) {
	all, join := roundTrip(f, sampleMessages()), sampleMessages()[:1]
	join[0].pause = 0
	reports := roundTrip(f, sampleMessages()[1:])
	reports[1] = 0 // continues the session
	f.Add(roundTrip(f, join), reports)
	f.Add(all, all[:len(all)/2])
	f.Fuzz(func(t *testing.T, first, second []byte) {
		synctest.Test(t, func(t *testing.T) {
			n := new(manualNetwork)
			s := New(Config{Network: n, CheckAll: func(context.Context, []bucket.Request) (bucket.Decisions, error) { return nil, io.EOF }})
			for _, batch := range [][]byte{first, second} {
				if _, err := s.Receive("a", batch); err == nil {
					messages, _, _ := decodeBatch(batch)
					roundTrip(t, messages)
				}
				for i := 0; i < len(n.tasks); i++ { //nolint:intrange // tasks add more
					n.tasks[i]()
					if i > 10+len(first)+len(second) {
						t.Fatalf("%d tasks without an end", i)
					}
				}
				n.tasks = nil
			}
		})
	})
}

func TestPoolSelectsVictimLikeAScan(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, all, counts := pool{tenants: map[tenantKey]*tenantWaiters{}}, []*waiter(nil), map[string]int{}
		for _, n := range rapid.SliceOfN(rapid.IntRange(0, 1000), 30, 60).Draw(t, "steps") {
			if n%3 == 0 && len(all) > 0 {
				p.remove(all[0])
				counts[all[0].call.Tenant]--
				all = all[1:]
				continue
			}
			w := &waiter{call: &Call{Tenant: strconv.Itoa(n % 5)}, since: bucket.Instant(n)}
			p.add(w)
			counts[w.call.Tenant]++
			all = append(all, w)
			victim := p.victim(w.tenantKey())
			for _, o := range all {
				if counts[o.call.Tenant] > counts[victim.call.Tenant] || o.call.Tenant == victim.call.Tenant && o.since > victim.since {
					t.Fatalf("selected %v before %v, with counts %v", victim.since, o.since, counts)
				}
			}
		}
	})
}

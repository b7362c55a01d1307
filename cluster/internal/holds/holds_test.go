package holds

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A node is member a, with one key in a real Store, in simulated time. Its peer b never responds.
type node struct {
	t       *testing.T
	began   time.Time
	limit   bucket.Limit
	store   *store.Store
	grants  *Grants
	refunds *Refunds
	tasks   sync.WaitGroup

	mu     sync.Mutex
	holder ring.Member   // guarded by mu
	sentTo []ring.Member // the recipients of refunds; guarded by mu
}

type silentPeer struct{ protocol.Peer }

func (silentPeer) Send(req *protocol.Request) { req.Done(protocol.ErrPeerLost) }

func withNode(t *testing.T, text string, test func(*testing.T, *node)) {
	synctest.Test(t, func(t *testing.T) {
		store, storeErr := store.New(store.Config{Partitions: 1})
		directory, err := peers.New(peers.Config{})
		if err = errors.Join(storeErr, err); err != nil {
			t.Fatal(err)
		}
		directory.SetView(&peers.View{Members: []*peers.Member{
			{ID: "a"}, {ID: "b", Conn: silentPeer{}},
		}})
		n := &node{t: t, began: time.Now(), limit: bucket.MustParseLimit(text), store: store, holder: "a"}
		n.grants, n.refunds = New(Config{
			Now: n.now, Routes: n, Store: store, Peers: directory, Tasks: n, SendRefund: n.sendRefund,
			MinPause: time.Millisecond, MaxPause: 100 * time.Millisecond,
		})
		n.Go(func() { n.refunds.Run(t.Context()) })
		t.Cleanup(n.tasks.Wait)
		test(t, n)
	})
}

func (n *node) now() bucket.Instant                      { return bucket.Instant(time.Since(n.began)) }
func (n *node) MayHaveImportedHolds(bucket.Instant) bool { return true }
func (n *node) IsClosing() bool                          { return n.t.Context().Err() != nil }

func (n *node) Go(task func()) bool {
	n.tasks.Go(task)
	return true
}

func (n *node) Route(ring.Partition) (ring.Member, protocol.Term) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.holder, 1
}

func (n *node) setHolder(id ring.Member) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.holder = id
}

func (n *node) sendRefund(to ring.Member, r *Refund) func(context.Context) bool {
	if to == "a" {
		n.store.Refund(n.now(), r.Local)
		n.grants.OnRefund(n.now(), []protocol.Check{r.Check})
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sentTo = append(n.sentTo, to)
	return func(context.Context) bool { return to != "b" }
}

func (n *node) items(cost int64) []store.Item {
	return []store.Item{{Request: &bucket.Request{Key: "key", Limit: n.limit, Cost: cost}}}
}

// hold begins a check that takes cost. The result ends it.
func (n *node) hold(number uint64, cost int64) (end func(isRolledBack bool)) {
	items := n.items(cost)
	n.refunds.Open(number, []bucket.Request{*items[0].Request}, []int{0})
	holds, _, err := n.grants.Take(n.now(), ID{"a", number}, items, 0)
	if err != nil || !items[0].Decision.Allowed {
		n.t.Fatalf("hold %d: %+v, %v", number, items[0].Decision, err)
	}
	return func(isRolledBack bool) {
		if isRolledBack {
			n.refunds.Add(n.now(), Refund{Hold: number, Check: protocol.Check{Request: *items[0].Request}, Local: holds})
		}
		n.refunds.Close(number)
	}
}

// check makes a plain check, after enough time for refunds and inquiries.
func (n *node) check(cost int64, last uint64) (_ bucket.Decision, ticket uint64) {
	time.Sleep(time.Second)
	items := n.items(cost)
	_, ticket, err := n.grants.Take(n.now(), ID{}, items, last)
	if err != nil {
		n.t.Fatal(err)
	}
	synctest.Wait()
	return items[0].Decision, ticket
}

// A request's final decision, including a ban, is that of a bucket which never saw the charges that
// are rolled back. A denial is provisional only if refunds could reverse it.
func TestFinalDecisionIgnoresRolledBackHolds(t *testing.T) {
	for _, text := range []string{"quota 10", "quota 10 ban 1h"} {
		for rolledBack := range int64(8) { // a bit for each of the holds of 1, 2 and 4 tokens, and so their sum
			for cost := int64(2); cost <= 10; cost++ {
				withNode(t, text, func(t *testing.T, n *node) {
					n.check(2, 0)
					ends := []func(bool){n.hold(1, 1), n.hold(2, 2), n.hold(3, 4)}
					d, ticket := n.check(cost, 0)
					if (ticket != 0) != (cost <= 8) {
						t.Fatalf("%s: a cost of %d gets the ticket %d, with 1 token left and 7 held", text, cost, ticket)
					}
					for i := 0; i < len(ends) && ticket != 0; i++ {
						ends[i](rolledBack&(1<<i) != 0)
						d, ticket = n.check(cost, ticket)
					}
					if want := cost <= 1+rolledBack; ticket != 0 || d.Allowed != want || d.Banned != (!want && n.limit.HasBan()) {
						t.Errorf("%s, cost %d, %d rolled back: %+v, ticket %d", text, cost, rolledBack, d, ticket)
					}
				})
			}
		}
	}
}

// Holds that begin after a denial do not delay it, unless they took refunded tokens.
func TestLaterHolds(t *testing.T) {
	for _, isRolledBack := range []bool{false, true} {
		withNode(t, "quota 10", func(t *testing.T, n *node) {
			end := n.hold(1, 6)
			_, ticket := n.check(5, 0)
			end(isRolledBack)
			time.Sleep(time.Second)
			if !isRolledBack {
				n.store.Credit(n.now(), 0, n.items(6)[0].Request) // like refill
			}
			n.hold(2, 6)
			if d, ticket := n.check(5, ticket); d.Allowed || (ticket != 0) != isRolledBack {
				t.Errorf("first hold rolled back: %v; got %+v, ticket %d", isRolledBack, d, ticket)
			}
		})
	}
}

// A silent member may refund until its hold expires. A former member does not refund.
func TestHoldsOfAbsentPeers(t *testing.T) {
	for from, want := range map[ring.Member]time.Duration{"b": store.HoldFor, "former": 0} {
		withNode(t, "quota 1", func(t *testing.T, n *node) {
			n.grants.TakeForPeer(n.now(), ID{from, 1}, n.items(1), 0)
			for _, ticket := n.check(1, 0); ticket != 0 && time.Since(n.began) < 2*store.HoldFor; {
				n.grants.Sweep(n.now())
				_, ticket = n.check(1, ticket)
			}
			if took := time.Since(n.began); took < want || took > want+2*time.Second {
				t.Errorf("a hold of %s delays the denial by %v, want %v", from, took, want)
			}
		})
	}
}

func TestTakeAfterItsRefundTakesNothing(t *testing.T) {
	withNode(t, "quota 1", func(t *testing.T, n *node) {
		n.grants.Revoke(n.now(), ID{"b", 1})
		_, _, err := n.grants.TakeForPeer(n.now(), ID{"b", 1}, n.items(1), 0)
		if d, _ := n.check(1, 0); !errors.Is(err, ErrRefunded) || !d.Allowed {
			t.Errorf("the take returned %v, and the next check %+v", err, d)
		}
	})
}

// An unconfirmed refund keeps its hold pending, until it is given up.
func TestRefundIsRetriedUntilItsDeadline(t *testing.T) {
	withNode(t, "quota 1", func(t *testing.T, n *node) {
		n.setHolder("b")
		q, end := n.refunds, n.hold(5, 1)
		expect := func(state string, want bool) {
			if q.MayRefund("key", 5) != want || q.MayRefund("key", 4) || q.MayRefund("other", 5) {
				t.Errorf("%s: want MayRefund to be %v for this hold, and false for others", state, want)
			}
		}
		expect("open", true)
		end(true)
		time.Sleep(timing.RefundFor - time.Second)
		expect("unconfirmed", true)
		if q.Failures() != 0 {
			t.Error("the refund counts as failed before it is late")
		}
		time.Sleep(timing.MaxHoldPause)
		expect("late", true)
		if q.Failures() != 1 {
			t.Errorf("%d failures, want the late refund", q.Failures())
		}
		time.Sleep(2 * time.Second)
		expect("expired", false)
		if !q.AreDone() || q.Failures() != 1 {
			t.Errorf("done: %v, failures: %d", q.AreDone(), q.Failures())
		}
	})
}

// A confirmed refund is sent once more if a failover may have lost it.
func TestConfirmedRefundIsResent(t *testing.T) {
	for _, c := range []struct {
		holder    ring.Member
		hasOutage bool
		interval  time.Duration // between reviews
		want      []ring.Member
	}{
		{"a", false, timing.ReviewAfter, []ring.Member{"a"}},
		{"a", true, timing.ReviewAfter, []ring.Member{"a", "a"}},
		{"c", false, timing.ReviewAfter, []ring.Member{"a", "c"}},
		{"c", false, timing.ReviewAfter / 10, []ring.Member{"a", "c"}},
	} {
		withNode(t, "quota 1", func(t *testing.T, n *node) {
			n.hold(1, 1)(true)
			for range 5 {
				time.Sleep(c.interval + time.Millisecond)
				n.setHolder(c.holder)
				silence := bucket.Instant(-1)
				if c.hasOutage {
					silence = n.now()
				}
				n.refunds.Review(n.now(), silence)
			}
			synctest.Wait()
			if !slices.Equal(n.sentTo, c.want) {
				t.Errorf("%+v: sent to %v", c, n.sentTo)
			}
		})
	}
}

// One final denial decides an atomic check, whatever may be refunded to its other keys.
func TestOneFinalDenialSuffices(t *testing.T) {
	withNode(t, "quota 1", func(t *testing.T, n *node) {
		spent, held := n.items(1), n.items(1)
		spent[0].Request.Key = "spent"
		n.grants.Take(n.now(), ID{}, spent, 0)
		n.hold(1, 1)
		for _, items := range [][]store.Item{slices.Concat(spent, held), slices.Concat(held, spent)} {
			if _, ticket, err := n.grants.Take(n.now(), ID{}, items, 0); ticket != 0 || err != nil {
				t.Errorf("%s first: ticket %d, %v", items[0].Request.Key, ticket, err)
			}
		}
	})
}

// A hold that an earlier holder granted also makes a denial provisional, until its check ends.
func TestImportedHold(t *testing.T) {
	withNode(t, "quota 1", func(t *testing.T, n *node) {
		earlier, err := store.New(store.Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		n.refunds.Open(1, []bucket.Request{{Key: "key"}}, []int{0})
		earlier.TakeFor(0, n.items(1), ID{"a", 1}.Attempt())
		n.store.Import(0, 0, earlier.Export(0, 0))
		n.store.ImportReserved(0, 0, earlier.ExportReserved(0, 0))
		_, whileOpen := n.check(1, 0)
		n.refunds.Close(1)
		if _, afterward := n.check(1, whileOpen); whileOpen == 0 || afterward != 0 {
			t.Errorf("ticket %d while the check is open, and %d afterward", whileOpen, afterward)
		}
	})
}

// A hold from just before an outage or a stall outlasts it by a refund's time, within the bound.
func TestClockStopsWithoutQuorum(t *testing.T) {
	const start = time.Minute
	for name, c := range map[string]struct {
		outage, stall, slow time.Duration // each begins at start
		want                time.Duration // when the clock passes start, after start
	}{
		"healthy":     {want: time.Second},
		"outage":      {outage: time.Minute, want: time.Minute + timing.RefundFor},
		"long outage": {outage: time.Hour, want: timing.MaxHoldPause + time.Second},
		"stall":       {stall: time.Minute, want: time.Minute + timing.RefundFor},
		"slow":        {slow: time.Hour, want: timing.MaxFence + time.Second},
	} {
		var clock Clock
		for now := time.Duration(0); ; now += time.Second {
			since := now - start
			if since > 0 && since < c.stall {
				continue
			}
			if clock.Advance(bucket.Instant(now), since <= 0 || since > c.outage, since > 0 && since <= c.slow) > bucket.Instant(start) {
				if since != c.want {
					t.Errorf("%s: the clock resumes after %v, want %v", name, since, c.want)
				}
				break
			}
		}
	}
}

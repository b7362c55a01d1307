package peer_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A spend is the part of a reservation that one request has used.
type spend struct {
	at     time.Time // when it was admitted
	tokens int64
}

// reserveClients reserve and settle one key at random live nodes.
type reserveClients struct {
	t     *testing.T
	c     *clustertest.Cluster
	key   string
	limit bucket.Limit
	mu    sync.Mutex
	alive []*cluster.Node // guarded by mu, like the fields below
	spent []spend
	lost  int // settlements of reservations that no node had
}

func (a *reserveClients) node() *cluster.Node {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.alive[rand.IntN(len(a.alive))]
}

func (a *reserveClients) refreshNodes() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.alive = nil
	for _, name := range a.c.Names() {
		a.alive = append(a.alive, a.c.Node(name))
	}
}

// use reserves up to 40 tokens, uses some of them for a while, and settles.
func (a *reserveClients) use(ctx context.Context, id string) {
	cost := 1 + rand.Int64N(40)
	used := rand.Int64N(cost + 1)
	d, err := a.node().Check(ctx,
		bucket.Request{Key: a.key, Limit: a.limit, Cost: cost, ID: id, Reserve: 30 * time.Second, OnLost: bucket.Deny})
	if err != nil || !d.Allowed || d.Degraded {
		return // nothing is used
	}
	a.mu.Lock()
	a.spent = append(a.spent, spend{time.Now(), used})
	a.mu.Unlock()
	time.Sleep(rand.N(2 * time.Second))
	s := bucket.Settlement{Key: a.key, ID: id, Cost: used}
	for range 200 {
		settled, err := a.node().Settle(ctx, s)
		if err == nil {
			again, err := a.node().Settle(ctx, s)
			if err == nil && again[0].Known && again[0] != settled[0] {
				a.t.Errorf("%s settles as %+v, then as %+v", id, settled[0], again[0])
			}
			if !settled[0].Known {
				a.mu.Lock()
				a.lost++
				a.mu.Unlock()
			}
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	a.t.Errorf("%s is not settled after many tries", id)
}

// outstanding counts open reservations.
func outstanding(c *clustertest.Cluster) (count int) {
	for _, name := range c.Names() {
		count += c.Node(name).Status().Reservations
	}
	return count
}

// Through a join and a handoff or failover, usage stays within the quota plus a killed holder's
// last admissions, and no reservation leaks.
func TestReservations(t *testing.T) {
	testtier.Slow(t)
	for name, kill := range map[string]bool{"join and leave": false, "join and kill": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
				a := &reserveClients{t: t, c: c, limit: parseLimit(t, "quota 1000"), key: c.KeyAt("b", "user")}
				a.refreshNodes()
				var wg sync.WaitGroup
				for i := range 100 {
					wg.Go(func() {
						for try := range 6 {
							a.use(t.Context(), fmt.Sprintf("%d of %d", try, i))
						}
					})
				}
				time.Sleep(700 * time.Millisecond)
				c.Add("d")
				a.refreshNodes()
				time.Sleep(700 * time.Millisecond)
				victim := c.Holder(a.key)
				a.without(victim)
				killed := time.Now()
				if kill {
					c.Kill(victim)
				} else {
					c.Leave(victim)
				}
				wg.Wait()
				a.check(killed, kill)
			})
		})
	}
}

// without stops new calls to the named node.
func (a *reserveClients) without(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.alive = nil
	for _, other := range a.c.Names() {
		if other != name {
			a.alive = append(a.alive, a.c.Node(other))
		}
	}
}

// check compares the used tokens with the limit, and checks that reservations end.
func (a *reserveClients) check(killed time.Time, kill bool) {
	used, may := int64(0), int64(0)
	for _, s := range a.spent {
		used += s.tokens
		if kill && s.at.After(killed.Add(-50*time.Millisecond)) && !s.at.After(killed) {
			may += s.tokens
		}
	}
	a.t.Logf("%d of 1000 tokens used in %d requests, %d might be lost; no node had the reservations of %d settlements",
		used, len(a.spent), may, a.lost)
	least := int64(900)
	if kill {
		least = 300 // after a kill, some unused tokens of the open reservations are not returned
	}
	if used > 1000+may || used < least {
		a.t.Errorf("%d tokens used, want %d to 1000 and %d", used, least, may)
	}
	if !kill && a.lost > 0 {
		a.t.Errorf("no node had %d reservations although none died", a.lost)
	}
	if !kill {
		if n := outstanding(a.c); n != 0 {
			a.t.Errorf("%d reservations are outstanding after all were settled", n)
		}
	}
	time.Sleep(31 * time.Second)
	if n := outstanding(a.c); n != 0 {
		a.t.Errorf("%d reservations are outstanding after their time", n)
	}
}

// Renewed slots survive a failover. Once replicated, slots never exceed the limit.
func TestSlotsExpireUnlessRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		key, limit := c.KeyAt("b", "user"), parseLimit(t, "concurrency 20")
		acquire := func(at, id string) bool {
			d, err := c.Node(at).Check(t.Context(),
				bucket.Request{Key: key, Limit: limit, Cost: 1, ID: id, Reserve: 3 * time.Second, OnLost: bucket.Deny})
			return err == nil && d.Allowed && !d.Degraded
		}
		renewed := 0
		for i := range 30 {
			if got, want := acquire("a", fmt.Sprint(i)), i < 20; got != want {
				t.Errorf("slot %d is given: %v, want %v", i, got, want)
			}
		}
		time.Sleep(time.Second)
		c.Kill("b") // the holder; the owner of slots 10 to 19 stops renewing too
		for range 8 {
			for i := range 10 {
				if acquire("a", fmt.Sprint(i)) {
					renewed++
				}
			}
			time.Sleep(500 * time.Millisecond)
		}
		if renewed < 60 {
			t.Errorf("%d of 80 renewals reached a holder", renewed)
		}
		free := 0
		for i := range 30 {
			if acquire("c", fmt.Sprint("new ", i)) {
				free++
			}
		}
		if free != 10 {
			t.Errorf("%d slots are free after those of the dead client expired, want 10", free)
		}
		if n := outstanding(c); n != 20 {
			t.Errorf("%d reservations are outstanding, want 20", n)
		}
		settled, err := c.Node("c").Settle(t.Context(), bucket.Settlement{Key: key, ID: "new 0"},
			bucket.Settlement{Key: key, ID: "0"}, bucket.Settlement{Key: key, ID: "15"})
		if err != nil || !settled[0].Known || !settled[1].Known || settled[2].Known {
			t.Errorf("Settle = %+v, %v, want the first two known", settled, err)
		}
		if !acquire("a", "next") || !acquire("a", "next but one") || acquire("a", "none") {
			t.Error("two slots were released, and not two are free")
		}
		time.Sleep(4 * time.Second)
		if n := outstanding(c); n != 0 {
			t.Errorf("%d reservations are outstanding after all died", n)
		}
	})
}

// A denied multi-limit check refunds its reservations, and a partial settlement invalidates cached denials.
func TestReserveAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		tokens := bucket.Request{Key: c.KeyAt("b", "tokens"), Limit: parseLimit(t, "1000/h"), Cost: 400, ID: "1", Reserve: time.Minute}
		slots := bucket.Request{Key: c.KeyAt("c", "slots"), Limit: parseLimit(t, "concurrency 2"), Cost: 1, ID: "1", Reserve: time.Minute}
		plain := bucket.Request{Key: c.KeyAt("a", "plain"), Limit: parseLimit(t, "quota 1"), Cost: 1}
		for i := range 3 {
			all, err := c.Node("a").CheckAll(t.Context(), []bucket.Request{tokens, slots, plain})
			if got, want := err == nil && all.DeniedBy() < 0, i == 0; got != want {
				t.Errorf("check %d: %+v, %v", i, all, err)
			}
			tokens.ID, slots.ID = fmt.Sprint(i+2), fmt.Sprint(i+2)
		}
		if n := outstanding(c); n != 2 {
			t.Errorf("%d reservations are outstanding, want 2: those of checks that were denied are refunded", n)
		}
		req := bucket.Request{Key: tokens.Key, Limit: tokens.Limit, Cost: 700}
		for range 3 { // later checks hit the cached denial
			if d, err := c.Node("a").Check(t.Context(), req); err != nil || d.Allowed {
				t.Errorf("Check = %+v, %v, want a denial", d, err)
			}
		}
		settled, err := c.Node("c").Settle(t.Context(), bucket.Settlement{Key: tokens.Key, ID: "1", Cost: 10},
			bucket.Settlement{Key: slots.Key, ID: "1"})
		if want := (bucket.Settled{Known: true, Reserved: 400, Charged: 10}); err != nil || settled[0] != want || !settled[1].Known {
			t.Errorf("Settle = %+v, %v", settled, err)
		}
		time.Sleep(50 * time.Millisecond) // until the other nodes have dropped the cached denial
		if d, err := c.Node("a").Check(t.Context(), req); err != nil || !d.Allowed {
			t.Errorf("Check = %+v, %v after it was settled for less, want it allowed", d, err)
		}
	})
}

// Reservations degrade by their rule. Settlements fail until the partition heals.
func TestReserveDuringNetworkPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
		key, limit := c.KeyAt("b", "user"), parseLimit(t, "quota 100")
		r := bucket.Request{Key: key, Limit: limit, Cost: 40, ID: "known", Reserve: time.Minute}
		if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded {
			t.Fatalf("Check = %+v, %v", d, err)
		}
		c.Cut("a")
		time.Sleep(5 * time.Second) // until all nodes have detected the loss of "a"
		for rule, want := range map[bucket.OnLost]bool{bucket.Allow: true, bucket.Deny: false} {
			r.ID, r.OnLost = fmt.Sprint("cut off ", rule), rule
			if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Degraded || d.Allowed != want {
				t.Errorf("Check by rule %d = %+v, %v, want a degraded response, allowed %v", rule, d, err, want)
			}
		}
		slot := bucket.Request{Key: key, Limit: parseLimit(t, "concurrency 5"), Cost: 1, ID: "slot", Reserve: time.Second}
		if d, err := c.Node("a").Check(t.Context(), slot); err != nil || !d.Degraded || d.Allowed {
			t.Errorf("Check of a slot = %+v, %v, want a degraded denial: there is no share of slots", d, err)
		}
		all := []bucket.Settlement{{Key: key, ID: "known", Cost: 10}, {Key: key, ID: fmt.Sprint("cut off ", bucket.Allow)}}
		if settled, err := c.Node("a").Settle(t.Context(), all...); !errors.Is(err, protocol.ErrPeerLost) || settled[0].Known {
			t.Errorf("Settle while cut off = %+v, %v, want ErrPeerLost", settled, err)
		}
		c.Heal()
		c.Settle()
		settled, err := c.Node("a").Settle(t.Context(), all...)
		// the other request may have been on its way to the holder all the time
		if want := (bucket.Settled{Known: true, Reserved: 40, Charged: 10}); err != nil || settled[0] != want {
			t.Errorf("Settle after the partition = %+v, %v, want %+v", settled, err, want)
		}
	})
}

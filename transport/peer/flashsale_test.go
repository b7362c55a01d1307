package peer_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Each ticket for sale is one token of a quota. As a ColdStart rule, bucket.Empty stops the sale if
// a failover loses the bucket.

// A sale has fewer tickets than buyers.
type sale struct {
	c        *clustertest.Cluster
	tickets  bucket.Request
	shops    []*cluster.Node // including dead nodes
	sold     atomic.Int64
	requests atomic.Int64
}

// buy retries with one ID until a holder responds.
func (s *sale) buy(ctx context.Context, buyer int) (has bool, err error) {
	r := s.tickets
	r.ID = fmt.Sprint("buyer-", buyer)
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		d, err := s.shops[rand.IntN(len(s.shops))].Check(attemptCtx, r)
		cancel()
		s.requests.Add(1)
		if err == nil && !d.Degraded {
			return d.Allowed, nil
		}
		select {
		case <-ctx.Done():
			return false, fmt.Errorf("no holder has responded: %+v, %w", d, err)
		case <-time.After(20*time.Millisecond + rand.N(40*time.Millisecond)):
		}
	}
}

// Killing the holder never oversells or double-charges, because tickets and request IDs are
// replicated before the response. In-flight tickets may be lost unless they are reserved.
func TestFlashSale(t *testing.T) {
	testtier.Long(t)
	for _, reserve := range []time.Duration{0, bucket.MaxReserve} {
		for _, killAfter := range []int64{10, 60, 95} {
			t.Run(fmt.Sprintf("reserved for %v, killed after %d", reserve, killAfter), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					sold := runSale(t, bucket.Request{Reserve: reserve, Durability: bucket.Sync, ColdStart: bucket.Empty}, killAfter)
					least := tickets
					if reserve == 0 {
						least -= concurrency // in flight when the holder was killed
					}
					if sold > tickets || sold < least {
						t.Errorf("%d tickets sold, want %d to %d", sold, least, tickets)
					}
				})
			})
		}
	}
}

// This is the negative control.
func TestFlashSaleOversellsWithoutReplicas(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		if sold := runSale(t, bucket.Request{Durability: bucket.Ephemeral}, 60); sold <= tickets {
			t.Errorf("%d tickets sold without replicas, want more than %d", sold, tickets)
		}
	})
}

const tickets, concurrency = 100, 20

// runSale kills the holder after killAfter sales and returns the total sold.
func runSale(t *testing.T, rules bucket.Request, killAfter int64) int {
	t.Helper()
	const buyers = 10_000
	c := clustertest.StartWith(t, overGRPC, "a", "b", "c")
	s := &sale{c: c, tickets: rules}
	s.tickets.Key, s.tickets.Limit, s.tickets.Cost, s.tickets.OnLost = c.KeyAt("b", "sale"), bucket.Limit{Burst: tickets}, 1, bucket.Deny
	for _, name := range c.Names() {
		s.shops = append(s.shops, c.Node(name))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	owners := s.open(ctx, t, buyers, func() bool { return s.sold.Load() >= killAfter })
	t.Logf("%d sold to %d buyers in %d requests", len(owners), buyers, s.requests.Load())
	c.Settle()
	if rules.Durability == bucket.Sync {
		s.verifyRetries(ctx, t, owners)
	}
	peek := s.tickets
	peek.Cost, peek.Reserve = 0, 0
	if d, err := c.Node(c.Names()[0]).Check(ctx, peek); err != nil || d.Degraded || d.Remaining != 0 {
		t.Errorf("after the sale: %+v, %v; want nothing left", d, err)
	}
	return len(owners)
}

// open runs the buyers, kills the holder when due, and returns the winners.
func (s *sale) open(ctx context.Context, t *testing.T, buyers int, due func() bool) (owners []int) {
	t.Helper()
	var mu sync.Mutex
	var all sync.WaitGroup
	queue := make(chan int)
	for range concurrency {
		all.Go(func() {
			for buyer := range queue {
				has, err := s.buy(ctx, buyer)
				if err != nil {
					t.Errorf("buyer %d: %v", buyer, err)
				}
				if has {
					s.sold.Add(1)
					mu.Lock()
					owners = append(owners, buyer)
					mu.Unlock()
				}
			}
		})
	}
	killed := false
	for _, buyer := range rand.Perm(buyers) {
		if !killed && due() {
			killed = true
			s.c.Kill(s.c.Holder(s.tickets.Key))
		}
		queue <- buyer
	}
	close(queue)
	all.Wait()
	if !killed {
		t.Error("the holder was not killed while the sale was open")
	}
	return owners
}

// verifyRetries checks that winners keep their tickets on a retry.
func (s *sale) verifyRetries(ctx context.Context, t *testing.T, owners []int) {
	t.Helper()
	for _, buyer := range owners {
		if has, err := s.buy(ctx, buyer); err != nil || !has {
			t.Errorf("buyer %d retries: %v, %v; want the ticket", buyer, has, err)
		}
	}
}

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/client"
)

// The holder is killed while 10,000 buyers compete for 100 tickets. Nothing is oversold, and
// retries are idempotent. In-flight tickets may be lost unless reserved.
func TestFlashSale(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	t.Run("charged", func(t *testing.T) { flashSale(t, 0) })
	t.Run("reserved", func(t *testing.T) { flashSale(t, time.Minute) })
}

const (
	tickets          = 100
	buyers           = 10_000
	concurrentBuyers = 20
)

func flashSale(t *testing.T, reserve time.Duration) {
	t.Helper()
	fleet := harness.Start(t, 3, harness.Options{})
	seller := fleet.Node("b")
	var targets []string
	for _, n := range fleet.Alive() {
		targets = append(targets, n.Addr.GRPC)
	}
	c, err := client.New(client.Config{Targets: targets, Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	s := &ticketSale{t: t, client: c, ticket: bucket.Request{
		Key: fleet.KeyOf(seller, "sale", "quota 100"), Limit: bucket.Limit{Burst: tickets}, Cost: 1, Reserve: reserve,
		Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Empty,
	}}
	ctx, others := testContext(t), fleet.Others(seller)
	before := countMembershipChanges(others)
	began := time.Now()
	owners := s.run(ctx, seller.Kill)
	t.Logf("%d sold to %d buyers in %d requests, in %v", len(owners), buyers, s.requests.Load(), time.Since(began).Round(time.Millisecond))
	if seller.Alive() {
		t.Error("the seller was not killed")
	}
	if len(owners) > tickets {
		t.Errorf("%d tickets sold, want at most %d", len(owners), tickets)
	}
	for _, buyer := range owners {
		if !s.buy(ctx, buyer) {
			t.Errorf("buyer %d has a ticket, but a retry is denied", buyer)
		}
	}
	if countMembershipChanges(others) > before+len(others) {
		t.Log("nodes declared live members dead, so the number of lost tickets is not verified")
		return
	}
	least := tickets
	if reserve == 0 {
		least -= concurrentBuyers // in flight at the kill
	}
	if len(owners) < least {
		t.Errorf("%d tickets sold, want at least %d", len(owners), least)
	}
}

func countMembershipChanges(nodes []*harness.Node) (changes int) {
	for _, n := range nodes {
		for _, line := range n.Log.Lines() {
			if strings.Contains(line, `"msg":"members changed"`) {
				changes++
			}
		}
	}
	return changes
}

type ticketSale struct {
	t        *testing.T
	client   *client.Client
	ticket   bucket.Request
	requests atomic.Int64
	sold     atomic.Int64
}

// buy retries until a holder responds, and reports whether the buyer has a ticket.
func (s *ticketSale) buy(ctx context.Context, buyer int) bool {
	r := s.ticket
	r.ID = fmt.Sprint("buyer-", buyer)
	for {
		d, err := s.client.Check(ctx, r)
		s.requests.Add(1)
		if err == nil && !d.Degraded {
			return d.Allowed
		}
		select {
		case <-ctx.Done():
			s.t.Errorf("buyer %d got no decision: %+v, %v", buyer, d, err)
			return false
		case <-time.After(20*time.Millisecond + rand.N(20*time.Millisecond)):
		}
	}
}

// run returns the buyers who got a ticket. It calls kill when half are sold.
func (s *ticketSale) run(ctx context.Context, kill func()) (owners []int) {
	var mu sync.Mutex
	var all sync.WaitGroup
	queue := make(chan int)
	for range concurrentBuyers {
		all.Go(func() {
			for buyer := range queue {
				if !s.buy(ctx, buyer) {
					continue
				}
				s.sold.Add(1)
				mu.Lock()
				owners = append(owners, buyer)
				mu.Unlock()
			}
		})
	}
	for killed, buyer := false, 0; buyer < buyers; buyer++ {
		if !killed && s.sold.Load() >= tickets/2 {
			killed = true
			kill() // buyers in flight repeat their requests
		}
		queue <- buyer
	}
	close(queue)
	all.Wait()
	return owners
}

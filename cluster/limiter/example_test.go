package limiter_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/peer"
)

// exampleNodes runs a local cluster until ctx ends. In production, each node is a process.
func exampleNodes(ctx context.Context, names ...string) []*cluster.Node {
	var nodes []*cluster.Node
	var seeds []string
	for _, name := range names {
		tr, err := peer.New(peer.Config{Listen: "127.0.0.1:0"})
		if err != nil {
			log.Fatal(err)
		}
		node, err := cluster.New(cluster.Config{
			Name: name, Transport: tr, Gossip: "127.0.0.1:0", Seeds: seeds,
			PeerWait: 30 * time.Second, // prefer exact decisions to fast ones on a busy machine
		})
		if err != nil {
			log.Fatal(err)
		}
		go node.Run(ctx)
		<-node.Ready()
		gossip, _ := node.Addrs()
		nodes, seeds = append(nodes, node), append(seeds, gossip)
	}
	return nodes
}

func newExample(node *cluster.Node, limit string) *limiter.Limiter {
	l, err := bucket.ParseLimit(limit)
	if err != nil {
		log.Fatal(err)
	}
	made, err := limiter.New(limiter.Config{Cluster: node, Name: "example", Limit: l})
	if err != nil {
		log.Fatal(err)
	}
	return made
}

// Two instances of a service share one limit.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	nodes := exampleNodes(ctx, "a", "b")
	here, there := newExample(nodes[0], "2/h"), newExample(nodes[1], "2/h")
	for _, l := range []*limiter.Limiter{here, there, here} {
		d, err := l.Allow(ctx, "user:42")
		fmt.Println(d.Allowed, d.Remaining, d.RetryAfter.Round(time.Minute), err)
	}
	// Output:
	// true 1 0s <nil>
	// true 0 0s <nil>
	// false 0 30m0s <nil>
}

// Workers wait, so that the upstream gets at most 100 requests per second.
func ExampleLimiter_Wait() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	l := newExample(exampleNodes(ctx, "a")[0], "100/s burst 1")
	jobs := make(chan int)
	var done atomic.Int64
	var pool sync.WaitGroup
	began := time.Now()
	for range 8 {
		pool.Go(func() {
			for range jobs {
				if _, err := l.Wait(ctx, "upstream", 1); err != nil {
					log.Print(err)
					return
				}
				done.Add(1) // here the upstream is called
			}
		})
	}
	for job := range 21 {
		jobs <- job
	}
	close(jobs)
	pool.Wait()
	fmt.Println(done.Load(), "jobs done, in 200 ms at least:", time.Since(began) >= 199*time.Millisecond)
	// Output:
	// 21 jobs done, in 200 ms at least: true
}

// Wait fails immediately if the tokens cannot arrive before the deadline.
func ExampleLimiter_Wait_tooLate() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	l := newExample(exampleNodes(ctx, "a")[0], "1/h")
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for range 2 {
		_, err := l.Wait(ctx, "report", 1)
		fmt.Println(errors.Is(err, cluster.ErrTooLate))
	}
	// Output:
	// false
	// true
}

// Reserve an estimate, then settle the actual cost.
func ExampleLimiter_Reserve() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	l := newExample(exampleNodes(ctx, "a")[0], "quota 1000")
	r, err := l.Reserve(ctx, "tenant:7", 400)
	if err != nil || !r.Decision.Allowed {
		fmt.Println("refused:", err)
		return
	}
	settled, err := r.Settle(ctx, 120)
	fmt.Println("reserved", settled.Reserved, "charged", settled.Charged, err)
	d, err := l.Peek(ctx, "tenant:7")
	fmt.Println(d.Remaining, "left", err)
	// Output:
	// reserved 400 charged 120 <nil>
	// 880 left <nil>
}

// 1,000 buyers compete for 100 tickets on three nodes, one of which crashes. Reserving by buyer ID
// makes retries safe. The shop calls Cancel if a buyer does not pay within Keep.
func Example_flashSale() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	nodes := exampleNodes(ctx, "a", "b", "c")
	var shops []*limiter.Limiter
	for _, node := range nodes {
		l, err := limiter.New(limiter.Config{
			Cluster: node, Name: "tickets", Limit: bucket.Limit{Burst: 100}, Keep: 10 * time.Minute,
			Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Empty,
		})
		if err != nil {
			log.Fatal(err)
		}
		shops = append(shops, l)
	}
	buy := func(buyer int) bool {
		for try := buyer; ; try++ { // retry at the next shop
			attemptCtx, cancel := context.WithTimeout(ctx, time.Second)
			r, err := shops[try%len(shops)].ReserveOnce(attemptCtx, "ticket", fmt.Sprint("buyer:", buyer), 1)
			cancel()
			if err == nil && !r.Decision.Degraded {
				return r.Decision.Allowed
			}
			<-time.After(10 * time.Millisecond) // no response yet
		}
	}
	var sold atomic.Int64
	var all sync.WaitGroup
	buyers := make(chan int)
	for range 50 {
		all.Go(func() {
			for buyer := range buyers {
				if buy(buyer) {
					sold.Add(1)
				}
			}
		})
	}
	seller, err := nodes[0].Locate("ticket")
	if err != nil {
		log.Fatal(err)
	}
	for buyer := range 1000 {
		for _, node := range nodes {
			if buyer == 60 && node.Status().Node == seller.Holder {
				node.Close() // as a crash would
			}
		}
		buyers <- buyer
	}
	close(buyers)
	all.Wait()
	fmt.Println("more than 100 sold:", sold.Load() > 100) // tickets in flight during the crash may go unsold
	// Output:
	// more than 100 sold: false
}

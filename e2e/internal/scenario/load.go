package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
)

// shortTimeout is the deadline of impatient callers. It is shorter than most failovers.
const shortTimeout = 700 * time.Millisecond

var errKilled = errors.New("the node was killed")

// keyClasses returns the requests of the load, by class. Each class gets the same traffic.
//
// Budgets never run out, so each response shows how much spend the cluster remembers. The other
// limits are soon exhausted. No cost exceeds one node's share of a burst.
func keyClasses() [][]bucket.Request {
	class := func(name string, keys int, r bucket.Request) (all []bucket.Request) {
		for i := range keys {
			r.Key = fmt.Sprint(name, "/", i)
			all = append(all, r)
		}
		return all
	}
	budget, quota := bucket.Limit{Burst: 1_000_000}, bucket.Limit{Burst: 5}
	perMinute := bucket.Limit{Tokens: 100, Per: time.Minute, Burst: 100}
	perSecond := bucket.Limit{Tokens: 20, Per: time.Second, Burst: 60}
	return [][]bucket.Request{
		class("budget", 16, bucket.Request{Limit: budget, Cost: 1}),
		class("sync-budget", 16, bucket.Request{Limit: budget, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny}),
		class("hard-quota", 8, bucket.Request{Limit: quota, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Empty}),
		class("rate", 2, bucket.Request{Limit: perMinute, Cost: 5}),
		class("sync-rate", 1, bucket.Request{Limit: perSecond, Cost: 4, Durability: bucket.Sync, ColdStart: bucket.Empty}),
	}
}

// A load sends checks, and records them. Only the runner's goroutine calls its methods.
type load struct {
	began   time.Time
	rng     *rand.Rand
	classes [][]bucket.Request
	pending sync.WaitGroup

	mu    sync.Mutex
	calls []Call // guarded by mu
}

// sendRandom starts a check of one or two limits at one of the processes.
func (l *load) sendRandom(serving []*process) {
	var c Call
	for _, class := range l.rng.Perm(len(l.classes))[:1+l.rng.IntN(2)] {
		c.Requests = append(c.Requests, oneOf(l.rng, l.classes[class]...))
	}
	if l.rng.IntN(4) == 0 {
		c.Timeout = shortTimeout
	}
	l.send(oneOf(l.rng, serving...), c)
}

// sweep checks every key at the given cost, and waits for the responses.
func (l *load) sweep(serving []*process, cost int64) {
	for _, class := range l.classes {
		for _, r := range class {
			r.Cost = cost
			l.send(oneOf(l.rng, serving...), Call{Requests: []bucket.Request{r}})
		}
	}
	l.pending.Wait()
}

func (l *load) send(p *process, c Call) {
	c.Node, c.from = p.name, time.Since(l.began)
	p.calls.Add(1)
	l.pending.Go(func() {
		defer p.calls.Done()
		c.Decisions, c.Err = check(p, c.Requests, c.Timeout)
		if isClosed(p.killed) {
			c.Err = errKilled
		}
		if c.Err != nil {
			c.Decisions = nil
		}
		c.to = time.Since(l.began)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.calls = append(l.calls, c)
	})
}

func check(p *process, requests []bucket.Request, timeout time.Duration) (bucket.Decisions, error) {
	if timeout == 0 {
		timeout = time.Minute // so that a hung check is reported
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if len(requests) > 1 {
		return p.node.CheckAll(ctx, requests)
	}
	d, err := p.node.Check(ctx, requests[0])
	return bucket.Decisions{d}, err
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

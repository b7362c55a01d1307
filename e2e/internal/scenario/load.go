package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// shortTimeout is the deadline of impatient callers. It is shorter than most failovers.
	shortTimeout = 700 * time.Millisecond

	// retryTime is how long a client repeats a check. A holder remembers IDs for twice as long.
	retryTime = time.Minute

	// settledCost is the final cost of each reservation.
	settledCost = 1
)

var errKilled = errors.New("the node was killed")

// keyClasses returns the requests of the load, by class. Each class gets the same traffic.
//
// Budgets never run out, so each response shows how much spend the cluster remembers. The other
// limits are soon exhausted. No cost exceeds one node's share of a burst, and no reservation or ban expires.
func keyClasses() [][]bucket.Request {
	class := func(name string, keys int, r bucket.Request) (all []bucket.Request) {
		for i := range keys {
			r.Key = fmt.Sprint(name, "/", i)
			all = append(all, r)
		}
		return all
	}
	budget, quota := budget(), bucket.Limit{Burst: 5}
	perMinute := bucket.Limit{Tokens: 100, Per: time.Minute, Burst: 100}
	perSecond := bucket.Limit{Tokens: 20, Per: time.Second, Burst: 60}
	banning := bucket.MustParseLimit("1/2s ban 1d")
	slot := bucket.Limit{Window: bucket.Concurrency, Burst: 1}
	return [][]bucket.Request{
		class("budget", 16, bucket.Request{Limit: budget, Cost: 1, Durability: bucket.Async, ColdStart: bucket.Full}),
		slices.Concat(
			class("sync-budget", 12, bucket.Request{Limit: budget, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Full}),
			class("default-budget", 12, bucket.Request{Limit: budget, Cost: 1}),
		),
		slices.Concat(
			class("hard-quota", 8, bucket.Request{Limit: quota, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: bucket.Empty}),
			class("default-ban", 4, bucket.Request{Limit: banning, Cost: 1}),
		),
		class("rate", 2, bucket.Request{Limit: perMinute, Cost: 5}),
		class("sync-rate", 1, bucket.Request{Limit: perSecond, Cost: 4, Durability: bucket.Sync, ColdStart: bucket.Empty}),
		slices.Concat(
			class("reserved", 4, bucket.Request{Limit: budget, Cost: 3, Durability: bucket.Sync, OnLost: bucket.Deny, Reserve: time.Hour}),
			class("slot", 2, bucket.Request{Limit: slot, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny, Reserve: time.Hour}),
		),
	}
}

// A load sends checks and settlements, and records them. Only the runner's goroutine sends.
//
// A client whose check has an ID retries it at any node until it is decided, and then settles its
// reservations. Sometimes it repeats a successful call, as if the response had been lost.
type load struct {
	began       time.Time
	rng         *rand.Rand
	followUpRNG *rand.Rand // separate, so that the first attempts do not depend on responses
	raceRNG     *rand.Rand
	classes     [][]bucket.Request
	races       []*Race
	lastID      int
	pending     sync.WaitGroup
	waited      chan struct{} // signaled by a response that was late

	mu        sync.Mutex
	calls     []Call // guarded by mu
	followUps []Call // guarded by mu
}

func newLoad() *load {
	return &load{
		began: time.Now(), classes: keyClasses(), waited: make(chan struct{}, 1),
		rng: rand.New(rand.NewPCG(1, 1)), followUpRNG: rand.New(rand.NewPCG(1, 2)), raceRNG: rand.New(rand.NewPCG(1, 3)),
	}
}

// sendRandom starts a check of one or two limits at one of the processes, and the oldest follow-up.
func (l *load) sendRandom(serving []*process) {
	var requests []bucket.Request
	for _, class := range l.rng.Perm(len(l.classes))[:1+l.rng.IntN(2)] {
		requests = append(requests, oneOf(l.rng, l.classes[class]...))
	}
	c := l.newCheck(requests, l.rng.IntN(4) == 0)
	if l.rng.IntN(4) == 0 {
		c.Timeout = shortTimeout
	}
	l.send(l.rng, serving, c)
	l.followUp(serving, 1)
}

func (l *load) newCheck(requests []bucket.Request, hasID bool) Call {
	if hasID || slices.ContainsFunc(requests, reserves) {
		l.lastID++
		for i := range requests {
			requests[i].ID = strconv.Itoa(l.lastID)
		}
	}
	return Call{Requests: requests, Began: time.Since(l.began)}
}

func reserves(r bucket.Request) bool { return r.Reserve > 0 }

// followUp starts up to limit retries and settlements.
func (l *load) followUp(serving []*process, limit int) {
	l.mu.Lock()
	due := l.followUps[:min(limit, len(l.followUps))]
	l.followUps = l.followUps[len(due):]
	l.mu.Unlock()
	for _, c := range due {
		if c.IsSettlement || time.Since(l.began)-c.Began < retryTime {
			l.send(l.followUpRNG, serving, c)
		}
	}
}

// sweep charges every key or only reads it, and waits for the responses.
func (l *load) sweep(serving []*process, isRead bool) {
	for _, r := range slices.Concat(l.classes...) {
		if isRead {
			r.Cost, r.Reserve = 0, 0
		}
		l.send(l.rng, serving, l.newCheck([]bucket.Request{r}, false))
	}
	l.pending.Wait()
}

// send skips the processes that are leaving, because they are waiting for their last calls.
func (l *load) send(rng *rand.Rand, serving []*process, c Call) {
	if serving = filter(serving, func(p *process) bool { return !p.isLeaving() }); len(serving) == 0 {
		return
	}
	p, repeats := oneOf(rng, serving...), rng.IntN(4) == 0
	c.Node, c.from = p.name, time.Since(l.began)
	p.calls.Add(1)
	l.pending.Go(func() {
		defer p.calls.Done()
		next := c
		c.Err = call(p, &c)
		if isClosed(p.killed) {
			c.Err = errKilled
		}
		if c.Err != nil {
			c.Decisions = nil
		}
		if c.to = time.Since(l.began); c.to-c.from > peerWait {
			select {
			case l.waited <- struct{}{}:
			default:
			}
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.calls = append(l.calls, c)
		next.IsRetry, next.IsRepeat = true, c.IsRepeat || c.isAdmitted() || c.IsSettlement && c.Err == nil
		switch mustRetry := c.Err != nil || c.isRejectedDegraded(); {
		case c.Requests[0].ID == "":
		case !c.IsRepeat && (mustRetry || repeats && next.IsRepeat):
			l.followUps = append(l.followUps, next)
		case !c.IsSettlement && next.IsRepeat && slices.ContainsFunc(c.Requests, reserves):
			l.followUps = append(l.followUps, Call{Requests: filter(c.Requests, reserves), Began: c.Began, IsSettlement: true})
		}
	})
}

// call sets the results of c.
func call(p *process, c *Call) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(c.Timeout, time.Minute)) // so that a hung check is reported
	defer cancel()
	switch r := c.Requests[0]; {
	case c.IsSettlement:
		var settled []bucket.Settled
		settled, err = p.node.Settle(ctx, bucket.Settlement{Key: r.Key, ID: r.ID, Cost: settledCost})
		c.IsKnown = err == nil && settled[0].Known
	case len(c.Requests) > 1:
		c.Decisions, err = p.node.CheckAll(ctx, c.Requests)
	default:
		c.Decisions = make(bucket.Decisions, 1)
		c.Decisions[0], err = p.node.Check(ctx, r)
	}
	return err
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/e2e/internal/nodeapi"
)

// bugs are the planted bugs of a fake fleet.
type bugs struct {
	forgetOnMove bool // joins and leaves reset the buckets that move
	forgetOnKill bool // a kill resets all buckets of the node, whatever their durability
	twoHolders   bool // every other node always decides by itself
	splitForGood bool // the sides of the first cut stay apart after it was healed
	oneMore      bool // a bucket has one token more than its burst
	degradeMoves bool // a check during a join or a leave is degraded
	failMoves    bool // a check during a join or a leave fails
	degradeLong  bool // after a kill, checks are degraded for a second
	degradeSide  bool // while a node is cut off or frozen, checks are degraded on all nodes
	hang         bool // some checks are never answered
	leaveKill    bool // a kill while another node leaves resets all buckets
	twoDeaths    bool // two kills at once reset all buckets, whatever their cold_start
	oldReplica   bool // a kill just as a frozen node resumes rolls the buckets back to the time of the freeze
	chargeDenied bool // for several limits, those that did not deny are sometimes charged
	chargeTwice  bool // for several limits, the first is charged for each request with the same ID
	passTogether bool // for several limits, none ever denies
	fullShares   bool // while a node is frozen, each other node answers from a full bucket, again and again

	noFence       bool // a node that reaches no peer keeps deciding
	oneLess       bool // a bucket has one token less than its burst
	refuseEarly   bool // a check whose holder stands still is refused after 50 ms
	replaceLate   bool // a frozen holder is replaced after 4.5 s
	emptyOnMove   bool // joins and leaves empty the buckets that move
	emptyOnKill   bool // a kill empties the node's buckets, which is right only if they are lost and start empty
	refuseWhenCut bool // the node that a cut begins with refuses all checks, which is right only without a majority
}

// A fake is a fleet with ideal buckets in memory, and planted bugs.
type fake struct {
	bugs bugs

	mu        sync.Mutex
	base      time.Time
	up        map[string]bool
	frozen    map[string]chan struct{}  // closed when the node resumes
	buckets   map[string]*bucket.Bucket // by key; with two sides, also by side
	froze     time.Time                 // when the last node was frozen
	emptied   map[string]bool           // keys whose next check finds the bucket empty
	cutOff    string                    // the first node of the cut
	cut       bool
	unreached map[string]int // by node: the number of peers that a cut hides
	moving    time.Time      // end of the time in which a move may be noticed
	killed    time.Time
	left      time.Time                // when the last node left
	resumed   time.Time                // when the last frozen node resumed
	old       map[string]bucket.Bucket // the buckets at the time when it was frozen
	ids       map[string]Answer        // answers to checks of several limits
	asked     int
	closed    bool
}

func newFake(b bugs) *fake {
	return &fake{bugs: b, base: time.Now(), up: map[string]bool{}, frozen: map[string]chan struct{}{}, buckets: map[string]*bucket.Bucket{}, ids: map[string]Answer{}, emptied: map[string]bool{}}
}

// holder returns the holder of a key: one of the first three nodes, whether it is up or not.
func holder(key string) string { return name(int(key[len(key)-1]) % 3) }

// forget resets the buckets of the node's keys, or all buckets if node is "".
func (f *fake) forget(node string) {
	for key := range f.buckets {
		if holder(key) == node || node == "" {
			delete(f.buckets, key)
		}
	}
}

// empty takes all tokens of the node's keys. f.mu must be held.
func (f *fake) empty(node string) {
	for key := range f.buckets {
		f.emptied[key] = holder(key) == node
	}
}

func (f *fake) Start(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.move("a")
	f.up[node] = true
	return nil
}

func (f *fake) Leave(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.move(node)
	f.left = time.Now()
	delete(f.up, node)
	return nil
}

// move simulates the join or leave of a node. f.mu must be held.
func (f *fake) move(node string) {
	f.moving = time.Now().Add(50 * time.Millisecond)
	if f.bugs.emptyOnMove {
		f.empty(node)
	}
	if f.bugs.forgetOnMove {
		f.forget(node)
	}
}

func (f *fake) Kill(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.bugs.emptyOnKill:
		f.empty(node)
	case f.bugs.forgetOnKill:
		f.forget(node)
	case f.bugs.leaveKill && time.Since(f.left) < time.Second, f.bugs.twoDeaths && time.Since(f.killed) < time.Second:
		f.forget("")
	case f.bugs.oldReplica && time.Since(f.resumed) < time.Second:
		for key, b := range f.old {
			f.buckets[key] = &b
		}
	}
	f.killed = time.Now()
	delete(f.up, node)
	return nil
}

func (f *fake) Pause(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.frozen[node], f.froze = make(chan struct{}), time.Now()
	f.old = map[string]bucket.Bucket{}
	for key, b := range f.buckets {
		f.old[key] = *b
	}
	return nil
}

func (f *fake) Resume(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.resumed = time.Now()
	close(f.frozen[node])
	delete(f.frozen, node)
	return nil
}

func (f *fake) Cut(_ context.Context, from, _ string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.cut {
		f.cutOff, f.unreached = from, map[string]int{}
	}
	f.unreached[from]++
	f.cut = true
	return nil
}

func (f *fake) Heal(context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut = f.bugs.splitForGood
	clear(f.unreached)
	if f.cut {
		f.forget("") // both sides start with full buckets
	}
	return nil
}

func (f *fake) Settled(context.Context, []string) error { return nil }

func (f *fake) Holders(_ context.Context, checks []Check, _ string) ([]string, error) {
	var holders []string
	for _, c := range checks {
		holders = append(holders, holder(c.Key))
	}
	return holders, nil
}

func (f *fake) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	return nil
}

func (f *fake) Check(ctx context.Context, node string, c Check) (Answer, error) {
	return f.answer(ctx, node, []Check{c})
}

// awaitHolder waits until the holder of c's key resumes or is replaced. It reports false if the node gives up first. As
// over HTTP, the node does not know the deadlines of clients with odd numbers.
func (f *fake) awaitHolder(ctx context.Context, c Check) bool {
	f.mu.Lock()
	still, replaced := f.frozen[holder(c.Key)], f.froze.Add(either(f.bugs.replaceLate, 4500*time.Millisecond, 2*time.Second))
	f.mu.Unlock()
	if still == nil || time.Now().After(replaced) {
		return true
	}
	wait := nodeWait
	deadline, _ := ctx.Deadline()
	if c.Client%2 == 0 {
		wait = time.Until(deadline) - 10*time.Millisecond
	}
	select {
	case <-still:
	case <-time.After(time.Until(replaced)):
	case <-ctx.Done():
		return false
	case <-time.After(either(f.bugs.refuseEarly, 50*time.Millisecond, wait)):
		return false
	}
	return true
}

// answer answers a request without an ID.
func (f *fake) answer(ctx context.Context, node string, checks []Check) (Answer, error) {
	there := time.Duration(rand.Int64N(int64(time.Millisecond)))
	time.Sleep(there)
	f.mu.Lock()
	still := f.frozen[node]
	f.mu.Unlock()
	if still != nil {
		select {
		case <-still:
		case <-ctx.Done():
			return Answer{}, ctx.Err()
		}
	}
	for _, c := range checks {
		if !f.awaitHolder(ctx, c) {
			return Answer{Degraded: true, Source: "degraded", Node: node}, ctx.Err()
		}
	}
	a, err := f.decide(node, checks)
	if err != nil && f.bugs.hang {
		<-ctx.Done()
		time.Sleep(time.Second) // the client notices its deadline late
		return Answer{}, ctx.Err()
	}
	time.Sleep(time.Duration(rand.Int64N(int64(time.Millisecond))))
	return a, err
}

func (f *fake) CheckAll(ctx context.Context, node string, checks []Check) (Answer, error) {
	if checks[0].ID == "" {
		return f.answer(ctx, node, checks)
	}
	select {
	case <-time.After(time.Duration(rand.Int64N(int64(3 * time.Millisecond)))):
	case <-ctx.Done(): // the request still arrives
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.up[node] || f.frozen[node] != nil {
		return Answer{}, nodeapi.ErrUnreachable
	}
	f.asked++
	id := checks[0].ID + checks[0].Key
	a, again := f.ids[id]
	if !again {
		a = f.takeAll(checks)
	}
	if a.Allowed {
		f.ids[id] = a
	}
	if f.bugs.chargeTwice && again {
		f.bucket(checks[0]).Take(f.now(), planOf(checks[0]), 1)
	}
	return a, ctx.Err()
}

// takeAll takes tokens of all buckets, or of none.
func (f *fake) takeAll(checks []Check) Answer {
	for _, c := range checks {
		if !f.bugs.passTogether && f.bucket(c).Take(f.now(), planOf(c), 0).Remaining < c.Cost {
			if f.bugs.chargeDenied && f.asked%10 == 0 {
				f.bucket(checks[0]).Take(f.now(), planOf(c), 1)
			}
			return Answer{Source: "holder"}
		}
	}
	for _, c := range checks {
		f.bucket(c).Take(f.now(), planOf(c), c.Cost)
	}
	return Answer{Allowed: true, Source: "holder"}
}

func (f *fake) Level(_ context.Context, _ string, c Check) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bucket(c).Take(f.now(), planOf(c), 0).Remaining, nil
}

func (f *fake) now() bucket.Instant { return bucket.Instant(time.Since(f.base)) }

// bucket returns the bucket of c's key. f.mu must be held.
func (f *fake) bucket(c Check) *bucket.Bucket {
	if f.buckets[c.Key] == nil {
		f.buckets[c.Key] = &bucket.Bucket{}
	}
	return f.buckets[c.Key]
}

// planOf returns the plan of c's limit, which must be valid.
func planOf(c Check) *bucket.Plan {
	l, err := bucket.ParseLimit(c.Limit)
	if err != nil {
		panic(err)
	}
	p, err := bucket.NewPlan(l, time.Unix(0, 0))
	if err != nil {
		panic(err)
	}
	return p
}

// decide decides on a request without an ID. Most bugs affect only requests for one limit.
func (f *fake) decide(node string, checks []Check) (Answer, error) {
	c := checks[0]
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked++
	moving := time.Now().Before(f.moving)
	switch {
	case !f.up[node]:
		return Answer{}, fmt.Errorf("%w: %s is gone", nodeapi.ErrUnreachable, node)
	case f.bugs.hang && f.asked%300 == 0, f.bugs.failMoves && moving:
		return Answer{}, fmt.Errorf("%w: planted", nodeapi.ErrUnreachable)
	case f.bugs.degradeMoves && moving, f.bugs.degradeLong && time.Since(f.killed) < time.Second,
		f.bugs.degradeSide && (f.cut || len(f.frozen) > 0), f.bugs.refuseWhenCut && f.cut && node == f.cutOff,
		!f.bugs.noFence && f.cut && f.unreached[node] == len(f.up)-1:
		return Answer{Degraded: true, Source: "degraded", Node: node}, nil
	case len(checks) > 1:
		return f.takeAll(checks), nil
	case f.bugs.fullShares && len(f.frozen) > 0:
		f.buckets[c.Key] = &bucket.Bucket{}
	}
	l, err := bucket.ParseLimit(c.Limit)
	if err != nil {
		return Answer{}, err
	}
	key := c.Key
	if (f.bugs.twoHolders || f.cut && f.bugs.splitForGood) && node == "b" {
		key += "/" // the bucket on b's side
	}
	if f.bugs.oneMore {
		l.Burst++
	}
	if f.bugs.oneLess && l.Burst > 1 {
		l.Burst--
	}
	plan, err := bucket.NewPlan(l, time.Unix(0, 0))
	if err != nil {
		return Answer{}, err
	}
	b := f.buckets[key]
	if b == nil {
		b = &bucket.Bucket{}
		f.buckets[key] = b
	}
	if f.emptied[key] {
		b.Take(f.now(), plan, b.Take(f.now(), plan, 0).Remaining)
		delete(f.emptied, key)
	}
	d := b.Take(bucket.Instant(time.Since(f.base)), plan, c.Cost)
	return Answer{Allowed: d.Allowed, Source: "holder", Node: holder(c.Key)}, nil
}

// busy returns a plan of one minute with many requests for few keys.
func busy(steps ...Step) Plan {
	p := New()
	p.Keys, p.Rate, p.Duration, p.Steps = 30, 100, time.Minute, steps
	return p
}

// runFake runs p on a fake fleet in a bubble, and judges it.
func runFake(t *testing.T, p Plan, b bugs) (h *History, v Verdict) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		f := newFake(b)
		var err error
		if h, err = Run(t.Context(), Config{Plan: p, Fleet: f}); err != nil {
			t.Fatal(err)
		}
		if !f.closed {
			t.Error("Run returned and the fleet is not closed")
		}
	})
	return h, Judge(h)
}

// broken returns the names of the broken promises.
func broken(v Verdict) []string {
	var names []string
	for _, p := range v.Promises {
		if !p.Kept {
			names = append(names, p.Name)
		}
	}
	return names
}

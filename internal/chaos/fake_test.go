package chaos

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
)

// A Plan configures a chaos run, and Judge checks its history: the verdict is Kept if all
// guarantees held. Each Promise is one guarantee's result. A frozen node is paused with its
// connections open. bucket.Plan is unrelated: it is a compiled limit.

type bugs struct {
	forgetOnMove     bool // joins and leaves reset the buckets that move
	liftBans         bool // a kill lifts all bans
	forgetOnKill     bool // a kill resets all buckets of the node, whatever their durability
	twoHolders       bool // every other node always decides by itself
	permanentSplit   bool // a network partition never heals
	oneMore          bool // a bucket has one token more than its burst
	degradeMoves     bool // checks degrade during joins and leaves
	failMoves        bool // checks fail during joins and leaves
	degradeLong      bool // after a kill, checks are degraded for a second
	degradeSide      bool // one unreachable node degrades all nodes
	hang             bool // some checks never return
	leaveKill        bool // a kill while another node leaves resets all buckets
	doubleCrash      bool // a double crash resets all buckets
	oldReplica       bool // a kill during a resume rolls buckets back to the freeze
	chargeDenied     bool // denied multi-limit checks are sometimes charged
	chargeTwice      bool // multi-limit retries are charged again
	multiNeverDenies bool // multi-limit checks never deny
	fullShares       bool // while a node is frozen, buckets are always full

	noFence               bool // a node that reaches no peer keeps deciding
	oneLess               bool // a bucket has one token less than its burst
	rejectEarly           bool // a stalled holder's checks are rejected after 50 ms
	replaceLate           bool // a frozen holder is replaced after 4.5 s
	emptyOnMove           bool // joins and leaves empty the buckets that move
	emptyOnKill           bool // a kill empties the node's buckets
	rejectWhenPartitioned bool // a network partition's first node rejects everything, even with a quorum
}

// A fakeCluster has ideal in-memory buckets and planted bugs.
type fakeCluster struct {
	bugs bugs

	mu        sync.Mutex
	base      time.Time
	up        map[string]bool
	frozen    map[string]chan struct{}  // closed when the node resumes
	buckets   map[string]*bucket.Bucket // by key; with two sides, also by side
	froze     time.Time                 // when the last node was frozen
	emptied   map[string]bool           // keys whose next check finds the bucket empty
	cutOff    string                    // the first node of the cut (network partition)
	cut       bool
	unreached map[string]int // unreachable peers, by node
	moving    time.Time      // end of the time in which a move may be noticed
	killed    time.Time
	left      time.Time                // when the last node left
	resumed   time.Time                // when the last frozen node resumed
	old       map[string]bucket.Bucket // the buckets at the time when it was frozen
	ids       map[string]Answer        // responses to multi-limit checks
	requests  int
	closed    bool
}

func newFake(b bugs) *fakeCluster {
	return &fakeCluster{
		bugs: b, base: time.Now(), up: map[string]bool{}, frozen: map[string]chan struct{}{},
		buckets: map[string]*bucket.Bucket{}, ids: map[string]Answer{}, emptied: map[string]bool{},
	}
}

// holder returns the holder of a key: one of the first three nodes, whether it is up or not.
func holder(key string) string { return nodeName(int(key[len(key)-1]) % 3) }

// forget resets the buckets of the node's keys, or all buckets if node is "".
func (f *fakeCluster) forget(node string) {
	for key := range f.buckets {
		if holder(key) == node || node == "" {
			delete(f.buckets, key)
		}
	}
}

// empty takes all tokens of the node's keys. f.mu must be held.
func (f *fakeCluster) empty(node string) {
	for key := range f.buckets {
		f.emptied[key] = holder(key) == node
	}
}

func (f *fakeCluster) Start(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.move("a")
	f.up[node] = true
	return nil
}

func (f *fakeCluster) Leave(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.move(node)
	f.left = time.Now()
	delete(f.up, node)
	return nil
}

// move simulates the join or leave of a node. f.mu must be held.
func (f *fakeCluster) move(node string) {
	f.moving = time.Now().Add(50 * time.Millisecond)
	if f.bugs.emptyOnMove {
		f.empty(node)
	}
	if f.bugs.forgetOnMove {
		f.forget(node)
	}
}

func (f *fakeCluster) Kill(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.bugs.emptyOnKill:
		f.empty(node)
	case f.bugs.liftBans:
		maps.DeleteFunc(f.buckets, func(key string, _ *bucket.Bucket) bool { return strings.HasPrefix(key, banPrefix) })
	case f.bugs.forgetOnKill:
		f.forget(node)
	case f.bugs.leaveKill && time.Since(f.left) < time.Second, f.bugs.doubleCrash && time.Since(f.killed) < time.Second:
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

func (f *fakeCluster) Pause(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.frozen[node], f.froze = make(chan struct{}), time.Now()
	f.old = map[string]bucket.Bucket{}
	for key, b := range f.buckets {
		f.old[key] = *b
	}
	return nil
}

func (f *fakeCluster) Resume(_ context.Context, node string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.resumed = time.Now()
	close(f.frozen[node])
	delete(f.frozen, node)
	return nil
}

func (f *fakeCluster) Cut(_ context.Context, from, _ string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.cut {
		f.cutOff, f.unreached = from, map[string]int{}
	}
	f.unreached[from]++
	f.cut = true
	return nil
}

func (f *fakeCluster) Heal(context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut = f.bugs.permanentSplit
	clear(f.unreached)
	if f.cut {
		f.forget("") // both sides start with full buckets
	}
	return nil
}

func (f *fakeCluster) Settled(context.Context, []string) error { return nil }

func (f *fakeCluster) Holders(_ context.Context, checks []Check, _ string) ([]string, error) {
	var holders []string
	for _, c := range checks {
		holders = append(holders, holder(c.Key))
	}
	return holders, nil
}

func (f *fakeCluster) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	return nil
}

func (f *fakeCluster) Check(ctx context.Context, node string, c Check) (Answer, error) {
	return f.serve(ctx, node, []Check{c})
}

// awaitHolder waits until c's holder resumes or is replaced, and returns false on timeout. As over
// HTTP, odd clients' deadlines are unknown.
func (f *fakeCluster) awaitHolder(ctx context.Context, c Check) bool {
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
	case <-time.After(either(f.bugs.rejectEarly, 50*time.Millisecond, wait)):
		return false
	}
	return true
}

// serve handles a request without an ID.
func (f *fakeCluster) serve(ctx context.Context, node string, checks []Check) (Answer, error) {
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

func (f *fakeCluster) CheckAll(ctx context.Context, node string, checks []Check) (Answer, error) {
	if checks[0].ID == "" {
		return f.serve(ctx, node, checks)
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
	f.requests++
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

func (f *fakeCluster) takeAll(checks []Check) Answer {
	for _, c := range checks {
		if !f.bugs.multiNeverDenies && f.bucket(c).Take(f.now(), planOf(c), 0).Remaining < c.Cost {
			if f.bugs.chargeDenied && f.requests%10 == 0 {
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

func (f *fakeCluster) Level(_ context.Context, _ string, c Check) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bucket(c).Take(f.now(), planOf(c), 0).Remaining, nil
}

func (f *fakeCluster) now() bucket.Instant { return bucket.Instant(time.Since(f.base)) }

// bucket returns the bucket of c's key. f.mu must be held.
func (f *fakeCluster) bucket(c Check) *bucket.Bucket {
	if f.buckets[c.Key] == nil {
		f.buckets[c.Key] = &bucket.Bucket{}
	}
	return f.buckets[c.Key]
}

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

// banPrefix marks the bucket that stands for a key's ban, so that it is lost with the key.
const banPrefix = "ban/"

// decide decides on a request without an ID. Most bugs affect only requests for one limit.
func (f *fakeCluster) decide(node string, checks []Check) (Answer, error) {
	c := checks[0]
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests++
	moving := time.Now().Before(f.moving)
	switch {
	case !f.up[node]:
		return Answer{}, fmt.Errorf("%w: %s is gone", nodeapi.ErrUnreachable, node)
	case f.bugs.hang && f.requests%300 == 0, f.bugs.failMoves && moving:
		return Answer{}, fmt.Errorf("%w: planted", nodeapi.ErrUnreachable)
	case f.bugs.degradeMoves && moving, f.bugs.degradeLong && time.Since(f.killed) < time.Second,
		f.bugs.degradeSide && (f.cut || len(f.frozen) > 0), f.bugs.rejectWhenPartitioned && f.cut && node == f.cutOff,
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
	if (f.bugs.twoHolders || f.cut && f.bugs.permanentSplit) && node == "b" {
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
	if f.buckets[banPrefix+key] != nil {
		return Answer{Source: "holder", Node: holder(c.Key)}, nil
	}
	d := b.Take(bucket.Instant(time.Since(f.base)), plan, c.Cost)
	if !d.Allowed && l.HasBan() {
		f.buckets[banPrefix+key] = &bucket.Bucket{}
	}
	return Answer{Allowed: d.Allowed, Source: "holder", Node: holder(c.Key)}, nil
}

// busyPlan sends many requests for few keys for a minute.
func busyPlan(steps ...Step) Plan {
	p := New()
	p.Keys, p.Rate, p.Duration, p.Steps = 30, 100, time.Minute, steps
	return p
}

// runFake runs and verifies p in simulated time.
func runFake(t *testing.T, p Plan, b bugs) (h *History, v Verdict) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFake(b)
		var err error
		if h, err = Run(t.Context(), Config{Plan: p, Fleet: f}); err != nil {
			t.Fatal(err)
		}
		if !f.closed {
			t.Error("Run returned and the cluster is not closed")
		}
	})
	return h, Judge(h)
}

func violations(v Verdict) []string {
	var names []string
	for _, p := range v.Promises {
		if !p.Kept {
			names = append(names, p.Name)
		}
	}
	return names
}

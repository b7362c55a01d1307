package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/bucket"
)

// A Joint is a multi-limit check that its client abandoned and retried with the same ID.
type Joint struct {
	ID    string
	Keys  []int32 // indices in History.Shared
	Tries []Try   // in order
}

// A Try is one attempt of a Joint. Times are relative, as in Record.
type Try struct {
	Called   time.Duration
	Returned time.Duration // at the response or disconnect
	Asked    uint16        // index of the node in History.Nodes
	Outcome  Outcome
	Degraded bool
}

// A SharedKey is a key for Joints. Each request takes one token of it.
type SharedKey struct {
	Name  string
	Limit Limit
	Left  int64 // the holder's final count; -1 if unknown
	tried bool  // a client tried to drain it first
	spent bool  // it was drained, so all its checks are denied
}

// spendID is the ID of the requests that take all tokens of a key.
const spendID = "spend"

// The keys of one round. Tight keys exceed their quota if a check is admitted twice but charged
// once. Wide keys never run out, so their final charge exposes double charges and charged denials.
const (
	tightKeys, tightQuota = 12, 100
	wideKeys, wideQuota   = 12, 1_000_000
	spentKeys, spentQuota = 3, 3

	hangUpClients = 4
	roundChecks   = 1500 // in total
	finalWait     = 5 * time.Second
	levelWait     = 6 * time.Second // outlasts late refunds
)

// A multiCheckLoad sends multi-limit checks.
type multiCheckLoad struct {
	*runner
	fleet AllChecker

	mu     sync.Mutex
	keys   []SharedKey // guarded by mu
	spends [][]Try     // guarded by mu; see History.spends
	joints []Joint     // guarded by mu
}

// hangUp abandons and retries multi-limit checks for the duration of s.
func (r *runner) hangUp(ctx context.Context, s Step, background *sync.WaitGroup) error {
	if r.multi.fleet == nil {
		return errors.New("this cluster does not support multi-limit checks")
	}
	background.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, s.For)
		defer cancel()
		for round := 0; ctx.Err() == nil; round++ {
			r.multi.runRound(ctx, fmt.Sprintf("%d.%d", s.At.Milliseconds(), round))
		}
	})
	return nil
}

// runRound checks fresh keys, named after label, roundChecks times or until ctx ends.
func (s *multiCheckLoad) runRound(ctx context.Context, label string) {
	tight := s.addKeys("tight", label, tightKeys,
		Limit{Limit: fmt.Sprintf("quota %d", tightQuota), Durability: "sync", OnLost: "deny", ColdStart: "empty"})
	wide := s.addKeys("wide", label, wideKeys, Limit{Limit: fmt.Sprintf("quota %d", wideQuota), OnLost: "deny"})
	spent := s.addKeys("spent", label, spentKeys,
		Limit{Limit: fmt.Sprintf("quota %d", spentQuota), Durability: "sync", OnLost: "deny", ColdStart: "empty"})
	pick := rand.New(rand.NewPCG(s.plan.Seed, 0x7370656e74)) //nolint:gosec // the choice of node is no secret
	for _, k := range spent {
		if !s.spendKey(ctx, pick, k) {
			return
		}
	}
	var sent atomic.Int64
	var g sync.WaitGroup
	for client := range hangUpClients {
		g.Go(func() {
			pick := rand.New(rand.NewPCG(s.plan.Seed, uint64(client)+0x68616e67)) //nolint:gosec // load is no secret
			for number := sent.Add(1); number <= roundChecks && ctx.Err() == nil; number = sent.Add(1) {
				var keys []int32
				switch pick.IntN(4) {
				case 0:
					keys = append(pickSome(pick, wide, 4), pickSome(pick, spent, 1)...) // will be denied
				case 1:
					keys = pickSome(pick, wide, 3) // will be admitted
				default:
					keys = pickSome(pick, tight, 2)
				}
				s.addJoint(s.sendJoint(ctx, pick, MaxClients+client, fmt.Sprintf("%s.%d", label, number), keys))
			}
		})
	}
	g.Wait()
}

func (s *multiCheckLoad) addKeys(kind, label string, count int, l Limit) (indexes []int32) {
	l.parsed, _ = bucket.ParseLimit(l.Limit) // the limit is constant
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range count {
		indexes = append(indexes, int32(len(s.keys)))
		s.keys = append(s.keys, SharedKey{Name: fmt.Sprintf("%s-%s.%d", kind, label, i), Limit: l, Left: -1})
		s.spends = append(s.spends, nil)
	}
	return indexes
}

// pickSome returns count distinct random elements of all.
func pickSome(r *rand.Rand, all []int32, count int) []int32 {
	keys := make([]int32, count)
	for i, at := range r.Perm(len(all))[:count] {
		keys[i] = all[at]
	}
	return keys
}

func (s *multiCheckLoad) checks(client int, id string, keys []int32) []Check {
	s.mu.Lock()
	defer s.mu.Unlock()
	checks := make([]Check, len(keys))
	for i, k := range keys {
		l := s.keys[k].Limit
		checks[i] = Check{
			Key: s.keys[k].Name, Limit: l.Limit, Cost: 1, Durability: l.Durability, OnLost: l.OnLost,
			ColdStart: l.ColdStart, ID: id, Client: client,
		}
	}
	return checks
}

// spendKey drains a key. If ctx ends first it returns false, though the key may be drained.
func (s *multiCheckLoad) spendKey(ctx context.Context, pick *rand.Rand, key int32) bool {
	check := s.checks(0, spendID, []int32{key})
	check[0].Cost = spentQuota
	for ctx.Err() == nil {
		t, decided := s.try(ctx, pick, check, finalWait)
		spent := decided && t.Outcome == Allowed
		s.mu.Lock()
		s.keys[key].tried, s.keys[key].spent = true, spent
		s.spends[key] = append(s.spends[key], t)
		s.mu.Unlock()
		if spent {
			return true
		}
	}
	return false
}

// sendJoint abandons a check once or twice, then retries until it is decided.
func (s *multiCheckLoad) sendJoint(ctx context.Context, pick *rand.Rand, client int, id string, keys []int32) Joint {
	j := Joint{ID: id, Keys: keys}
	checks := s.checks(client, id, keys)
	for range 1 + pick.IntN(2) {
		wait := time.Duration([]int{200, 500, 1000, 2000, 4000}[pick.IntN(5)]) * time.Microsecond
		t, _ := s.try(ctx, pick, checks, wait)
		j.Tries = append(j.Tries, t)
	}
	last := time.Now().Add(finalWait)
	for time.Now().Before(last) && ctx.Err() == nil {
		t, decided := s.try(ctx, pick, checks, s.plan.Timeout)
		j.Tries = append(j.Tries, t)
		if decided {
			break
		}
	}
	return j
}

// try sends checks to a random node and disconnects after wait. decided reports whether all holders
// responded.
func (s *multiCheckLoad) try(ctx context.Context, pick *rand.Rand, checks []Check, wait time.Duration) (t Try, decided bool) {
	t.Called = s.now()
	node := s.balancer.anyNode(pick)
	if node == "" {
		return t, false
	}
	t.Asked = s.balancer.index(node)
	callCtx, hangUp := context.WithCancel(ctx) // a deadline would propagate to the node
	defer hangUp()
	defer time.AfterFunc(wait, hangUp).Stop()
	a, err := s.fleet.CheckAll(callCtx, node, checks)
	t.Returned = s.now()
	if err != nil {
		return t, false
	}
	t.Outcome, t.Degraded = either(a.Allowed, Allowed, Denied), a.Degraded
	return t, !a.Degraded
}

func (s *multiCheckLoad) addJoint(j Joint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.joints = append(s.joints, j)
}

// readLevels stores the checks and their keys' remaining tokens in h. It rereads unexpected counts
// for up to levelWait.
func (s *multiCheckLoad) readLevels(ctx context.Context, h *History) {
	h.Shared, h.spends, h.Joints = s.keys, s.spends, s.joints
	if len(h.Shared) == 0 {
		return
	}
	slices.SortFunc(h.Joints, func(a, b Joint) int { return cmp.Compare(a.Tries[0].Called, b.Tries[0].Called) })
	ctx, cancel := context.WithTimeout(ctx, levelWait)
	defer cancel()
	pick := rand.New(rand.NewPCG(s.plan.Seed, 0x6c6576656c)) //nolint:gosec // the choice of node is no secret
	for keys := h.Shared; len(keys) > 0; {
		for i := range keys {
			s.readLevel(ctx, pick, &keys[i])
		}
		if !h.isMischarged() || !clock.Pause(ctx, 500*time.Millisecond) {
			return
		}
	}
}

func (s *multiCheckLoad) readLevel(ctx context.Context, pick *rand.Rand, k *SharedKey) {
	c := Check{Key: k.Name, Limit: k.Limit.Limit, Durability: k.Limit.Durability, OnLost: k.Limit.OnLost, ColdStart: k.Limit.ColdStart}
	for ctx.Err() == nil {
		if left, err := s.fleet.Level(ctx, s.balancer.anyNode(pick), c); err == nil {
			k.Left = left
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

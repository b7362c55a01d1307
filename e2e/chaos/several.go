package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// A Joint is a check of several limits at once, whose client hung up early and sent it again with the same ID.
type Joint struct {
	ID    string
	Keys  []int32 // indices in History.Shared
	Tries []Try   // in order
}

// A Try is one request of a Joint. Times are relative, as in Record.
type Try struct {
	Called   time.Duration
	Returned time.Duration // when the answer came or the client hung up
	Asked    uint16        // index of the node in History.Nodes
	Outcome  Outcome
	Degraded bool
}

// A SharedKey is a key for Joints. Each request takes one token of it.
type SharedKey struct {
	Name  string
	Limit Limit
	Left  int64 // tokens at the end of the run, according to the holder; -1 if it is not known
	tried bool  // a client tried to take all tokens before any other request for the key
	spent bool  // the client got all tokens, so every check that needs this key is denied
}

// spendID is the ID of the requests that take all tokens of a key.
const spendID = "spend"

// Numbers and quotas of the keys in one round of checks of several limits. Tight keys have few tokens, so a check that is
// admitted twice but charged once makes them exceed their quota. Wide keys never run out: at the end, the number of tokens
// taken from them must equal the number of admissions. That holds only if each check is charged once, and checks that need a
// spent key are not charged.
const (
	tightKeys, tightQuota = 12, 100
	wideKeys, wideQuota   = 12, 1_000_000
	spentKeys, spentQuota = 3, 3

	hangers     = 4    // number of clients that hang up
	roundChecks = 1500 // checks of all these clients
	finalWait   = 5 * time.Second
	levelWait   = 6 * time.Second // tokens that are returned late are back by then
)

// several is the part of a run that sends checks of several limits at once.
type several struct {
	*runner
	fleet AllChecker

	mu     sync.Mutex
	keys   []SharedKey // guarded by mu
	spends [][]Try     // guarded by mu; see History.spends
	joints []Joint     // guarded by mu
}

// hangUp has clients check several limits at once, hang up, and send the checks again, for the duration of s.
func (r *runner) hangUp(ctx context.Context, s Step, lasting *sync.WaitGroup) error {
	if r.several.fleet == nil {
		return errors.New("this cluster does not support multi-limit checks")
	}
	lasting.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, s.For)
		defer cancel()
		for round := 0; ctx.Err() == nil; round++ {
			r.several.runRound(ctx, fmt.Sprintf("%d.%d", s.At.Milliseconds(), round))
		}
	})
	return nil
}

// runRound has clients check new keys, whose names contain label, until they have sent enough checks or ctx ends.
func (s *several) runRound(ctx context.Context, label string) {
	tight := s.addKeys("tight", label, tightKeys, Limit{Limit: fmt.Sprintf("quota %d", tightQuota), Durability: "sync", OnLost: "deny", ColdStart: "empty"})
	wide := s.addKeys("wide", label, wideKeys, Limit{Limit: fmt.Sprintf("quota %d", wideQuota), OnLost: "deny"})
	spent := s.addKeys("spent", label, spentKeys, Limit{Limit: fmt.Sprintf("quota %d", spentQuota), Durability: "sync", OnLost: "deny", ColdStart: "empty"})
	pick := rand.New(rand.NewPCG(s.plan.Seed, 0x7370656e74)) //nolint:gosec // which node is asked is no secret
	for _, k := range spent {
		if !s.spendKey(ctx, pick, k) {
			return
		}
	}
	var sent atomic.Int64
	var g sync.WaitGroup
	for client := range hangers {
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

// addKeys adds new keys with a limit, and returns their indices.
func (s *several) addKeys(kind, label string, count int, l Limit) (indexes []int32) {
	l.parsed, _ = bucket.ParseLimit(l.Limit) // the text is one of the constants above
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

// checks returns a check of one token for each key.
func (s *several) checks(client int, id string, keys []int32) []Check {
	s.mu.Lock()
	defer s.mu.Unlock()
	checks := make([]Check, len(keys))
	for i, k := range keys {
		l := s.keys[k].Limit
		checks[i] = Check{Key: s.keys[k].Name, Limit: l.Limit, Cost: 1, Durability: l.Durability, OnLost: l.OnLost, ColdStart: l.ColdStart, ID: id, Client: client}
	}
	return checks
}

// spendKey takes all tokens of a key, and reports whether that succeeded. If ctx ended first, the tokens may be gone
// nevertheless.
func (s *several) spendKey(ctx context.Context, pick *rand.Rand, key int32) bool {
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

// sendJoint sends a check and hangs up early, once or twice. Then it sends the check to other nodes until one has
// decided.
func (s *several) sendJoint(ctx context.Context, pick *rand.Rand, client int, id string, keys []int32) Joint {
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

// try sends checks to a random node, and hangs up after the given duration. The result decided reports whether all holders
// answered.
func (s *several) try(ctx context.Context, pick *rand.Rand, checks []Check, wait time.Duration) (t Try, decided bool) {
	t.Called = s.now()
	node := s.seats.anyNode(pick)
	if node == "" {
		return t, false
	}
	t.Asked = s.seats.index(node)
	asking, hangUp := context.WithCancel(ctx) // not a deadline, which the client would send to the node
	defer hangUp()
	defer time.AfterFunc(wait, hangUp).Stop()
	a, err := s.fleet.CheckAll(asking, node, checks)
	t.Returned = s.now()
	if err != nil {
		return t, false
	}
	t.Outcome, t.Degraded = either(a.Allowed, Allowed, Denied), a.Degraded
	return t, !a.Degraded
}

// addJoint adds a joint to the history.
func (s *several) addJoint(j Joint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.joints = append(s.joints, j)
}

// readLevels stores the joints and the shared keys in h, with the tokens that are left. If these are not as expected,
// it reads them again, until levelWait has passed.
func (s *several) readLevels(ctx context.Context, h *History) {
	h.Shared, h.spends, h.Joints = s.keys, s.spends, s.joints
	if len(h.Shared) == 0 {
		return
	}
	slices.SortFunc(h.Joints, func(a, b Joint) int { return int(a.Tries[0].Called - b.Tries[0].Called) })
	ctx, cancel := context.WithTimeout(ctx, levelWait)
	defer cancel()
	pick := rand.New(rand.NewPCG(s.plan.Seed, 0x6c6576656c)) //nolint:gosec // which node is asked is no secret
	for ask := h.Shared; len(ask) > 0; {
		for i := range ask {
			s.readLevel(ctx, pick, &ask[i])
		}
		if !h.isMischarged() || !loadgen.Sleep(ctx, 500*time.Millisecond) {
			return
		}
	}
}

// readLevel asks for the tokens that a key has left, until a node can answer.
func (s *several) readLevel(ctx context.Context, pick *rand.Rand, k *SharedKey) {
	c := Check{Key: k.Name, Limit: k.Limit.Limit, Durability: k.Limit.Durability, OnLost: k.Limit.OnLost, ColdStart: k.Limit.ColdStart}
	for ctx.Err() == nil {
		if left, err := s.fleet.Level(ctx, s.seats.anyNode(pick), c); err == nil {
			k.Left = left
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

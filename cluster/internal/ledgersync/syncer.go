package ledgersync

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"

	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/ring"
)

// A Syncer replicates the ledger (overrides and API keys). It is safe for concurrent use.
//
// Amend pushes changes to all members. For anti-entropy, the node compares digests with one holder
// every second, and on a mismatch each pulls from the other.
type Syncer struct {
	config Config
	store  localLedger
	trust  trustTracker
	load   func() error // reads the saved ledger, once
	skew   atomic.Int64 // ns that wallTime adds to the clock; 0 except in tests

	mayFetch   chan struct{} // closed when a node that starts knows the members
	isComplete atomic.Bool   // synced since startup, so joiners may rely on this copy
	completing sync.Mutex    // held while isComplete or the trust changes; taken before Core.Inspect
	misses     atomic.Uint64 // counts failed probes of a gateway's partner

	amending chan struct{} // semaphore for Amend
	isSealed atomic.Bool   // the node leaves, and makes no more changes
	wake     chan struct{} // signaled when a member may have new entries

	hasHandedOver atomic.Bool // confirmed or timed out
	hasWarned     atomic.Bool // HandOver has logged a warning

	peersMu sync.Mutex
	due     map[ring.Member]bool        // members to probe next round; guarded by peersMu
	pulled  map[ring.Member]ledger.Span // each member's copy at the start of the last complete pull; guarded by peersMu
}

const (
	// ledgerWait is the request timeout.
	ledgerWait = time.Second

	// probePause delays a pull, in case a push arrives first.
	probePause = 100 * time.Millisecond

	// emptyRounds is the probe interval of an empty ledger.
	emptyRounds = 3

	// collectAfter delays garbage collection, so that missed removals spread first after a long shutdown.
	collectAfter = 10 * time.Minute
)

// New returns the Syncer of a node. It starts nothing.
func New(c Config) *Syncer {
	s := &Syncer{config: c, mayFetch: make(chan struct{})}
	s.store.init(c.Dir, c.Log)
	s.trust = trustTracker{config: &s.config, store: &s.store, isRestored: c.Dir != nil && c.Dir.Info().Node != ""}
	s.load = sync.OnceValue(s.trust.load)
	s.amending, s.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	s.due, s.pulled = map[ring.Member]bool{}, map[ring.Member]ledger.Span{}
	s.store.entries.SetLoading(true)
	return s
}

// Load reads the saved ledger, and must precede Run. Later calls return the first result.
func (s *Syncer) Load() error { return s.load() }

// AllowFetch lets Run begin. The node calls it once, when it knows the members.
func (s *Syncer) AllowFetch() { close(s.mayFetch) }

// Entries returns the node's copy. The caller must not change it.
func (s *Syncer) Entries() *ledger.Map { return &s.store.entries }

// RunWriter saves what other nodes send, until ctx ends.
func (s *Syncer) RunWriter(ctx context.Context) error { return s.store.run(ctx) }

// Flush saves all that is only in memory. An error wraps persist.ErrNotSaved.
func (s *Syncer) Flush() error { return s.store.flush() }

// FlushErr returns the error of the last flush.
func (s *Syncer) FlushErr() error { return s.store.lastFailure() }

// WasDamaged reports whether Load has found damage.
func (s *Syncer) WasDamaged() bool { return s.store.wasDamaged.Load() }

// SetClockSkew shifts the ledger's wall clock, for tests.
func (s *Syncer) SetClockSkew(d time.Duration) { s.skew.Store(int64(d)) }

// HasStarted reports whether Run's initial sync has ended.
func (s *Syncer) HasStarted() bool { return !s.store.entries.IsLoading() }

func (s *Syncer) wallTime() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) }

func (s *Syncer) fullSpan() ledger.Span { return s.store.entries.View().Span("", "") }

// Run does the initial sync, then anti-entropy and garbage collection, until ctx ends.
func (s *Syncer) Run(ctx context.Context) error {
	if err := s.awaitLedger(ctx); err != nil {
		return err
	}
	s.store.entries.SetLoading(false)
	if err := s.store.entries.Distrust(); err != nil {
		s.config.Log.Warn("API keys cannot be verified yet; requests that use them get 503", "err", err)
	}
	for round := 1; ; round++ {
		if err := s.awaitRound(ctx); err != nil {
			return err
		}
		v := s.config.Peers.View()
		if v == nil {
			continue
		}
		s.collect()
		if !s.isComplete.Load() {
			outcomes, hasAll := s.fetch(ctx, v)
			s.complete(outcomes, hasAll || !s.trust.isTrusted()) // a silent member does not hold up a quorum
		}
		members, isEmpty := s.takeDue(v), s.store.entries.View().IsEmpty()
		if !isEmpty || round%emptyRounds == 0 {
			if m := s.partner(v); m != nil && !slices.Contains(members, m) {
				members = append(members, m)
			}
		}
		outcomes := s.exchange(ctx, members)
		s.complete(outcomes, false)
		for _, o := range failures(outcomes) {
			s.markDue(o.member.ID)
		}
	}
}

func (s *Syncer) awaitRound(ctx context.Context) error {
	if !s.trust.isTrusted() { // callers are rejected meanwhile
		return clock.Sleep(ctx, 2*probePause)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.config.NextTick():
		return nil
	case <-s.wake:
		return clock.Sleep(ctx, probePause)
	}
}

// collect drops old entries, once a day.
func (s *Syncer) collect() {
	before := s.store.entries.View()
	if time.Duration(s.config.Now()) < collectAfter || !s.store.entries.Collect(s.wallTime()) {
		return
	}
	s.peersMu.Lock()
	clear(s.pulled) // if a wrong clock was set back, the others have what this node has dropped too early
	s.peersMu.Unlock()
	if s.store.dir != nil && s.store.entries.View() != before {
		s.store.rewriteSoon()
	}
}

func withoutSelf(members []*peers.Member) []*peers.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m *peers.Member) bool { return m.Conn == nil })
}

// partner returns the holder to probe, or nil. A gateway keeps one until it fails, to save streams.
func (s *Syncer) partner(v *peers.View) *peers.Member {
	switch holders := withoutSelf(v.Holding); {
	case len(holders) == 0:
		return nil
	case s.config.IsGateway():
		return holders[(ring.Hash(string(s.config.Self))+s.misses.Load())%uint64(len(holders))]
	default:
		return holders[rand.IntN(len(holders))]
	}
}

// markDue probes id every round, until that succeeds or it is gone.
func (s *Syncer) markDue(id ring.Member) {
	if v := s.config.Peers.View(); v != nil && v.Member(id) != nil {
		s.peersMu.Lock()
		defer s.peersMu.Unlock()
		s.due[id] = true
	}
}

// takeDue also forgets former members.
func (s *Syncer) takeDue(v *peers.View) (members []*peers.Member) {
	s.peersMu.Lock()
	defer s.peersMu.Unlock()
	for id := range s.due {
		if m := v.Member(id); m != nil {
			members = append(members, m)
		}
	}
	clear(s.due)
	maps.DeleteFunc(s.pulled, func(id ring.Member, _ ledger.Span) bool { return v.Member(id) == nil })
	return withoutSelf(members)
}

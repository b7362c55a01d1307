package ledgersync

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/ring"
)

// A Syncer keeps the node's copy of the ledger equal to those of the other members. Its methods are safe for concurrent use.
//
// Amend pushes a change to all members. To repair what a push has missed, the node probes one holder every second: the two compare
// the digests of their copies, and if these differ, each pulls from the other.
type Syncer struct {
	config Config
	store  store
	trust  trustTracker
	load   func() error // reads the saved ledger, once
	skew   atomic.Int64 // ns that wallTime adds to the clock; 0 except in tests

	mayFetch   chan struct{} // closed when a node that starts knows the members
	isComplete atomic.Bool   // the node has got the fleet's ledger since it started, so that a joiner may rely on its copy
	completing sync.Mutex    // held while isComplete or the trust changes; taken before Core.Inspect
	misses     atomic.Uint64 // counts failed probes of a gateway's partner

	amending chan struct{} // has a value while Amend makes a change
	isSealed atomic.Bool   // the node leaves, and makes no more changes
	wake     chan struct{} // has a value when a member has entries that this node may lack

	hasHandedOver atomic.Bool // a member that stays has confirmed the ledger, or the time for that has run out
	hasWarned     atomic.Bool // HandOver has logged a warning

	peersMu sync.Mutex
	due     map[ring.Member]bool        // members to probe at the next turn; guarded by peersMu
	pulled  map[ring.Member]ledger.Span // each member's copy at the start of the last complete pull; guarded by peersMu
}

const (
	// ledgerWait is how long a member may take to answer about the ledger.
	ledgerWait = time.Second

	// probePause is how long a node waits before it pulls what a member has reported. A push may bring it meanwhile.
	probePause = 100 * time.Millisecond

	// emptyTurns is how many turns a node with an empty ledger takes from one probe to the next.
	emptyTurns = 3

	// collectAfter is how long a node runs before it collects. After a long stop of the fleet, all nodes first get the removals
	// that they have missed.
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

// HasStarted reports whether Run has finished waiting for the fleet's ledger.
func (s *Syncer) HasStarted() bool { return !s.store.entries.IsLoading() }

func (s *Syncer) wallTime() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) }

// whole returns the span of the node's whole copy.
func (s *Syncer) whole() ledger.Span { return s.store.entries.View().Span("", "") }

// Run fetches the fleet's ledger. Then it probes members and collects old entries, until ctx ends.
func (s *Syncer) Run(ctx context.Context) error {
	if err := s.awaitLedger(ctx); err != nil {
		return err
	}
	s.store.entries.SetLoading(false)
	if err := s.store.entries.Distrust(); err != nil {
		s.config.Log.Warn("API keys cannot be verified yet; requests that use them get 503", "err", err)
	}
	for turn := 1; ; turn++ {
		if err := s.awaitTurn(ctx); err != nil {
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
		if !isEmpty || turn%emptyTurns == 0 {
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

// awaitTurn returns at the next pulse, or soon after a member has reported entries that this node may lack.
func (s *Syncer) awaitTurn(ctx context.Context) error {
	if !s.trust.isTrusted() { // callers are rejected meanwhile
		return wait.Sleep(ctx, 2*probePause)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.config.Pulse():
		return nil
	case <-s.wake:
		return wait.Sleep(ctx, probePause)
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

// withoutSelf returns those of the given members that are other nodes.
func withoutSelf(members []*peers.Member) []*peers.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m *peers.Member) bool { return m.Conn == nil })
}

// partner returns the holder to probe, or nil if there is no other. A holder picks one at random. A gateway stays with one until
// a probe fails, which saves streams.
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

// markDue has Run probe a member at each turn, until that succeeds or the member is gone.
func (s *Syncer) markDue(id ring.Member) {
	if v := s.config.Peers.View(); v != nil && v.Member(id) != nil {
		s.peersMu.Lock()
		defer s.peersMu.Unlock()
		s.due[id] = true
	}
}

// takeDue returns and clears the members that are due. It forgets the pulls from nodes that are not members.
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

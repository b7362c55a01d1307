package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A ledgerSync keeps the node's copy of the ledger equal to those of the other members.
//
// Amend pushes a change to all members. To repair what a push has missed, the node probes one holder every second: the two compare
// the digests of their copies, and if these differ, each pulls from the other.
type ledgerSync struct {
	self   *self
	guard  *crash.Guard
	peers  *peers.Directory
	driver *driver.Driver

	store    ledgerStore
	trust    ledgerTrust
	load     func() error    // reads the saved ledger, once
	skew     atomic.Int64    // ns that wallTime adds to the clock; 0 except in tests
	problems func() []string // returns what keeps the node from being ready

	mayFetch   chan struct{} // closed when a node that starts knows the members
	isComplete atomic.Bool   // the node has got the fleet's ledger since it started, so that a joiner may rely on its copy
	completing sync.Mutex    // held while isComplete or the trust changes; taken before the core's lock
	misses     atomic.Uint64 // counts failed probes of a gateway's partner

	amending chan struct{} // has a value while Amend makes a change
	isSealed atomic.Bool   // the node leaves, and makes no more changes
	wake     chan struct{} // has a value when a member has entries that this node may lack

	hasHandedOver atomic.Bool // a member that stays has confirmed the ledger, or the time for that has run out
	hasWarned     atomic.Bool // handOver has logged a warning

	peersMu sync.Mutex
	due     map[ring.Member]bool        // members to probe at the next turn; guarded by peersMu
	pulled  map[ring.Member]ledger.Span // each member's copy at the start of the last complete pull; guarded by peersMu
}

const (
	// ledgerProtocol is the first version of the protocol with the ledger.
	ledgerProtocol = 8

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

func (l *ledgerSync) init(problems func() []string) {
	l.problems, l.mayFetch = problems, make(chan struct{})
	l.store.init(l.self.config.State, l.self.log)
	l.trust = ledgerTrust{self: l.self, peers: l.peers, driver: l.driver, store: &l.store, isRestored: l.self.config.State != nil && l.self.config.State.Info().Node != ""}
	l.load = sync.OnceValue(l.trust.load)
	l.amending, l.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	l.due, l.pulled = map[ring.Member]bool{}, map[ring.Member]ledger.Span{}
	l.store.entries.SetLoading(true)
}

// hasStarted reports whether awaitLedger has returned.
func (l *ledgerSync) hasStarted() bool { return !l.store.entries.IsLoading() }

func (l *ledgerSync) wallTime() time.Time { return time.Now().Add(time.Duration(l.skew.Load())) }

// whole returns the span of the node's whole copy.
func (l *ledgerSync) whole() ledger.Span { return l.store.entries.View().Span("", "") }

// run fetches the fleet's ledger. Then it probes members and collects old entries, until ctx ends.
func (l *ledgerSync) run(ctx context.Context) error {
	if err := l.awaitLedger(ctx); err != nil {
		return err
	}
	l.store.entries.SetLoading(false)
	if err := l.store.entries.Distrust(); err != nil {
		l.self.log.Warn("the ledger is not trusted, requests with API keys get 503", "err", err)
	}
	var warned *peers.View
	for turn := 1; ; turn++ {
		if err := l.awaitTurn(ctx); err != nil {
			return err
		}
		v := l.peers.View()
		if v == nil {
			continue
		}
		if l.collect(); !l.isComplete.Load() {
			outcomes, hasAll := l.fetch(ctx, v)
			l.complete(outcomes, hasAll || !l.trust.isTrusted()) // a silent member does not hold up a quorum
		}
		members, isEmpty := l.takeDue(v), l.store.entries.View().IsEmpty()
		if !isEmpty && v != warned {
			l.warnOfOlder(warned, v)
			warned = v
		}
		if !isEmpty || turn%emptyTurns == 0 {
			if m := l.partner(v); m != nil && !slices.Contains(members, m) {
				members = append(members, m)
			}
		}
		outcomes := l.exchange(ctx, members)
		l.complete(outcomes, false)
		for _, o := range failures(outcomes) {
			l.markDue(o.member.ID)
		}
	}
}

// awaitTurn returns at the next pulse, or soon after a member has reported entries that this node may lack.
func (l *ledgerSync) awaitTurn(ctx context.Context) error {
	if !l.trust.isTrusted() { // callers are rejected meanwhile
		return l.self.sleep(ctx, 2*probePause)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-l.self.pulse.next():
		return nil
	case <-l.wake:
		return l.self.sleep(ctx, probePause)
	}
}

// collect drops old entries, once a day.
func (l *ledgerSync) collect() {
	before := l.store.entries.View()
	if time.Duration(l.self.now()) < collectAfter || !l.store.entries.Collect(l.wallTime()) {
		return
	}
	l.peersMu.Lock()
	clear(l.pulled) // if a wrong clock was set back, the others have what this node has dropped too early
	l.peersMu.Unlock()
	if l.store.dir != nil && l.store.entries.View() != before {
		l.store.rewriteSoon()
	}
}

// warnOfOlder logs the members of v that have no ledger, unless they were in the view old, which may be nil.
func (l *ledgerSync) warnOfOlder(old, v *peers.View) {
	for _, m := range v.Members {
		if m.Speaks(ledgerProtocol) {
			continue
		}
		if old == nil || old.Member(m.ID) == nil || old.Member(m.ID).Boot != m.Boot {
			l.self.log.Warn("a member runs an earlier release, and ignores the overrides, grants and API keys of the ledger", "member", m.ID)
		}
	}
}

// withLedger returns those of the given members that are other nodes and have a ledger.
func withLedger(members []*peers.Member) []*peers.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m *peers.Member) bool { return m.Conn == nil || !m.Speaks(ledgerProtocol) })
}

// partner returns the holder to probe, or nil if there is no other. A holder picks one at random. A gateway stays with one until
// a probe fails, which saves streams.
func (l *ledgerSync) partner(v *peers.View) *peers.Member {
	switch holders := withLedger(v.Holding); {
	case len(holders) == 0:
		return nil
	case l.self.isGateway():
		return holders[(ring.Hash(string(l.self.name))+l.misses.Load())%uint64(len(holders))]
	default:
		return holders[rand.IntN(len(holders))]
	}
}

// markDue has run probe a member at each turn, until that succeeds or the member is gone.
func (l *ledgerSync) markDue(id ring.Member) {
	if v := l.peers.View(); v != nil && v.Member(id) != nil {
		l.peersMu.Lock()
		defer l.peersMu.Unlock()
		l.due[id] = true
	}
}

// takeDue returns and clears the members that are due. It forgets the pulls from nodes that are not members.
func (l *ledgerSync) takeDue(v *peers.View) (members []*peers.Member) {
	l.peersMu.Lock()
	defer l.peersMu.Unlock()
	for id := range l.due {
		if m := v.Member(id); m != nil {
			members = append(members, m)
		}
	}
	clear(l.due)
	maps.DeleteFunc(l.pulled, func(id ring.Member, _ ledger.Span) bool { return v.Member(id) == nil })
	return withLedger(members)
}

// covers reports whether this node has all of a member's copy, which has the given span. The two copies may still differ: this
// one may have more, or may have collected entries that the other keeps.
func (l *ledgerSync) covers(id ring.Member, theirs ledger.Span) bool {
	l.peersMu.Lock()
	defer l.peersMu.Unlock()
	return theirs.Count == 0 || theirs == l.whole() || theirs == l.pulled[id]
}

// An outcome is the result of an exchange with one member.
type outcome struct {
	member *peers.Member
	answer reconcile.Message // to the probe; zero if there was none
	err    error             // of the probe or the pull
}

// hasEntries reports whether the member has reported a copy that is not empty.
func (o *outcome) hasEntries() bool { return len(o.answer.Spans) == 1 && o.answer.Spans[0].Count > 0 }

// exchange probes the given members at once, and then pulls from each that has entries which this node may lack.
func (l *ledgerSync) exchange(ctx context.Context, members []*peers.Member) []outcome {
	if len(members) == 0 {
		return nil
	}
	outcomes := make([]outcome, len(members))
	probe := (&reconcile.Message{Flags: reconcile.Probe, Spans: []ledger.Span{l.whole()}}).Encode()
	var probes sync.WaitGroup
	for i, m := range members {
		o := &outcomes[i]
		o.member, o.err = m, ErrPanicked
		crash.Go(l.guard.Context(ctx), &probes, func() { o.answer, o.err = l.ask(ctx, m, probe) })
	}
	probes.Wait()
	for i := range outcomes {
		o := &outcomes[i]
		if o.err == nil {
			l.inherit(&o.answer)
			o.err = l.pull(ctx, o.member, o.answer.Spans)
		}
		if o.err != nil {
			l.misses.Add(1)
		}
	}
	return outcomes
}

// pull fetches the entries that this node lacks from m, which has answered a probe with the given spans.
func (l *ledgerSync) pull(ctx context.Context, m *peers.Member, spans []ledger.Span) error {
	if len(spans) != 1 {
		return fmt.Errorf("probe response has %d spans, expected 1", len(spans))
	}
	if l.covers(m.ID, spans[0]) {
		return nil
	}
	err := reconcile.Pull(&l.store.entries, spans[0], func(question reconcile.Message) (reconcile.Message, error) {
		answer, err := l.ask(ctx, m, question.Encode())
		l.store.merge(answer.Entries)
		return answer, err
	})
	if err == nil {
		l.peersMu.Lock()
		defer l.peersMu.Unlock()
		l.pulled[m.ID] = spans[0]
	}
	return err
}

// ask sends an encoded message to m and returns the answer.
func (l *ledgerSync) ask(ctx context.Context, m *peers.Member, body []byte) (reconcile.Message, error) {
	a := l.peers.NewAsk(protocol.OpLedger)
	a.Body, a.Wait = body, ledgerWait
	m.Conn.Ask(a)
	if err := awaitAsk(ctx, a); err != nil {
		return reconcile.Message{}, err // the transport still uses the ask
	}
	defer l.peers.ReleaseAsk(a)
	if err := errors.Join(a.Err, protocol.AnswerError(a)); err != nil {
		return reconcile.Message{}, err
	}
	return reconcile.Decode(a.Answer.Body)
}

// onLedger answers a message about the ledger. It does so at any time, even before the node has joined.
func (l *ledgerSync) onLedger(from ring.Member, a *Ask) {
	m, err := reconcile.Decode(a.Body)
	if err != nil {
		a.Answer.Status, a.Answer.Reason, a.Answer.Flaw = Invalid, err.Error(), FlawOther
		return
	}
	l.store.merge(m.Entries)
	var answer reconcile.Message
	switch {
	case m.Has(reconcile.Probe) && len(m.Spans) == 1:
		if answer, err = l.onProbe(from, m.Spans[0]); err != nil {
			a.Answer.Status, a.Answer.Reason, a.Answer.Flaw = Invalid, err.Error(), FlawOther
			return
		}
	case m.Has(reconcile.Confirm):
		answer = l.store.confirm(m.Done)
	default:
		answer = reconcile.Answer(l.store.entries.View(), m.Spans)
	}
	a.Answer.Status, a.Answer.Holder, a.Answer.Body = Decided, l.self.name, answer.Encode()
}

// onProbe answers a probe of a member whose copy has the given span. If this node may lack a part of that, it has run pull it.
func (l *ledgerSync) onProbe(from ring.Member, theirs ledger.Span) (answer reconcile.Message, _ error) {
	isLoading := !l.hasStarted() // before isComplete, so that a node that has just got the ledger reports one of the two
	if l.isComplete.Load() {     // before the span is made, which has to be that of the complete copy
		answer.Flags |= reconcile.Complete
	}
	if isLoading {
		answer.Flags |= reconcile.Loading
	}
	if l.self.leaving.Load() {
		answer.Flags |= reconcile.Leaving
	}
	if l.covers(from, theirs) {
		answer.Flags |= reconcile.Covers
	} else {
		l.markDue(from)
		signal(l.wake)
	}
	l.completing.Lock() // so that the flags describe the copy of the span
	defer l.completing.Unlock()
	flags, err := l.trust.flagsFor(from)
	answer.Flags, answer.Spans = answer.Flags|flags, []ledger.Span{l.whole()}
	return answer, err
}

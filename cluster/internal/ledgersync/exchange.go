package ledgersync

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// covers reports whether this node has all of a member's copy, which has the given span. The two copies may still differ: this
// one may have more, or may have collected entries that the other keeps.
func (s *Syncer) covers(id ring.Member, theirs ledger.Span) bool {
	s.peersMu.Lock()
	defer s.peersMu.Unlock()
	return theirs.Count == 0 || theirs == s.whole() || theirs == s.pulled[id]
}

var errPanicked = errors.New("the probe panicked")

// An outcome is the result of an exchange with one member.
type outcome struct {
	member *peers.Member
	answer reconcile.Message // to the probe; zero if there was none
	err    error             // of the probe or the pull
}

// hasEntries reports whether the member has reported a copy that is not empty.
func (o *outcome) hasEntries() bool { return len(o.answer.Spans) == 1 && o.answer.Spans[0].Count > 0 }

// exchange probes the given members at once, and then pulls from each that has entries which this node may lack.
func (s *Syncer) exchange(ctx context.Context, members []*peers.Member) []outcome {
	if len(members) == 0 {
		return nil
	}
	outcomes := make([]outcome, len(members))
	probe := (&reconcile.Message{Flags: reconcile.Probe, Spans: []ledger.Span{s.whole()}}).Encode()
	var probes sync.WaitGroup
	for i, m := range members {
		o := &outcomes[i]
		o.member, o.err = m, errPanicked
		crash.Go(ctx, &probes, func() { o.answer, o.err = s.ask(ctx, m, probe) })
	}
	probes.Wait()
	for i := range outcomes {
		o := &outcomes[i]
		if o.err == nil {
			s.inherit(&o.answer)
			o.err = s.pull(ctx, o.member, o.answer.Spans)
		}
		if o.err != nil {
			s.misses.Add(1)
		}
	}
	return outcomes
}

// pull fetches the entries that this node lacks from m, which has answered a probe with the given spans.
func (s *Syncer) pull(ctx context.Context, m *peers.Member, spans []ledger.Span) error {
	if len(spans) != 1 {
		return fmt.Errorf("probe response has %d spans, expected 1", len(spans))
	}
	if s.covers(m.ID, spans[0]) {
		return nil
	}
	err := reconcile.Pull(&s.store.entries, spans[0], func(question reconcile.Message) (reconcile.Message, error) {
		answer, err := s.ask(ctx, m, question.Encode())
		s.store.merge(answer.Entries)
		return answer, err
	})
	if err == nil {
		s.peersMu.Lock()
		defer s.peersMu.Unlock()
		s.pulled[m.ID] = spans[0]
	}
	return err
}

// ask sends an encoded message to m and returns the answer.
func (s *Syncer) ask(ctx context.Context, m *peers.Member, body []byte) (reconcile.Message, error) {
	a := s.config.Peers.NewAsk(protocol.OpLedger)
	a.Body, a.Wait = body, ledgerWait
	m.Conn.Ask(a)
	select {
	case <-a.Finished():
	case <-ctx.Done():
		return reconcile.Message{}, ctx.Err() // the transport still uses the ask
	}
	defer s.config.Peers.ReleaseAsk(a)
	if err := errors.Join(a.Err, protocol.AnswerError(a)); err != nil {
		return reconcile.Message{}, err
	}
	return reconcile.Decode(a.Answer.Body)
}

// Answer answers a message about the ledger. It does so at any time, even before the node has joined.
func (s *Syncer) Answer(from ring.Member, a *protocol.Ask) {
	m, err := reconcile.Decode(a.Body)
	if err != nil {
		a.Answer.Status, a.Answer.Reason, a.Answer.Flaw = protocol.Invalid, err.Error(), protocol.FlawOther
		return
	}
	s.store.merge(m.Entries)
	var answer reconcile.Message
	switch {
	case m.Has(reconcile.Probe) && len(m.Spans) == 1:
		if answer, err = s.onProbe(from, m.Spans[0]); err != nil {
			a.Answer.Status, a.Answer.Reason, a.Answer.Flaw = protocol.Invalid, err.Error(), protocol.FlawOther
			return
		}
	case m.Has(reconcile.Confirm):
		answer = s.store.confirm(m.Done)
	default:
		answer = reconcile.Answer(s.store.entries.View(), m.Spans)
	}
	a.Answer.Status, a.Answer.Holder, a.Answer.Body = protocol.Decided, s.config.Self, answer.Encode()
}

// onProbe answers a probe of a member whose copy has the given span. If this node may lack a part of that, it has Run pull it.
func (s *Syncer) onProbe(from ring.Member, theirs ledger.Span) (answer reconcile.Message, _ error) {
	isLoading := !s.HasStarted() // before isComplete, so that a node that has just got the ledger reports one of the two
	if s.isComplete.Load() {     // before the span is made, which has to be that of the complete copy
		answer.Flags |= reconcile.Complete
	}
	if isLoading {
		answer.Flags |= reconcile.Loading
	}
	if s.config.IsLeaving() {
		answer.Flags |= reconcile.Leaving
	}
	if s.covers(from, theirs) {
		answer.Flags |= reconcile.Covers
	} else {
		s.markDue(from)
		wait.Signal(s.wake)
	}
	s.completing.Lock() // so that the flags describe the copy of the span
	defer s.completing.Unlock()
	flags, err := s.trust.flagsFor(from)
	answer.Flags, answer.Spans = answer.Flags|flags, []ledger.Span{s.whole()}
	return answer, err
}

package ledgersync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/ring"
)

// maxLedgerWait bounds the wait for unresponsive members at startup and shutdown.
const maxLedgerWait = 10 * time.Second

// awaitLedger waits until a starting node has the cluster's ledger (overrides and API keys).
//
// One complete copy, which has synced since its node started, suffices. If there is none, the whole
// cluster is starting. A holder then merges the copies of all holders, ready or not, and of older
// gateways, which may have outlived them. A gateway waits while any holder is loading; without
// holders, it needs a complete gateway.
//
// The node skips silent members after maxLedgerWait, even if gossip drops them sooner, unless a
// current member has reported entries. Its copy stays incomplete until a later exchange. If absent
// nodes are needed to rule out a missing revocation (see trustTracker), it continues after
// Config.QuorumWait, so that nodes that start one by one can proceed.
func (s *Syncer) awaitLedger(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.mayFetch:
	}
	began := time.Now()
	logged, silentSince, missing := began, began, missingCopies{hasEntries: map[ring.Member]bool{}}
	return wait.Poll(ctx, func() bool {
		v := s.config.Peers.View()
		if v == nil {
			return false
		}
		outcomes, hasAll := s.fetch(ctx, v)
		missing.record(outcomes)
		isOverdue := time.Since(silentSince) >= maxLedgerWait && !missing.hasOwnerIn(v)
		s.complete(outcomes, hasAll && len(missing.hasEntries) == 0 || isOverdue && !s.trust.isTrusted())
		if s.isComplete.Load() {
			return true
		}
		if s.config.IsGateway() &&
			slices.ContainsFunc(outcomes, func(o outcome) bool { return o.response.Has(reconcile.Loading) && !o.member.Gateway }) {
			silentSince = time.Now()
		}
		switch waited := time.Since(began); {
		case len(s.config.Problems()) > 0, s.lacksHolder(v): // the node is not ready anyway, and logs why
			began, logged, silentSince = time.Now(), time.Now(), time.Now()
		case waited >= s.config.QuorumWait && len(missing.hasEntries) == 0 && s.trust.needsOthers(outcomes):
			return true
		case time.Since(silentSince) >= maxLedgerWait && !missing.hasOwnerIn(v):
			s.config.Log.Warn("override and API key sync timed out for some members; serving", "err", missing.why(), "waited", waited)
			return true
		case time.Since(logged) >= s.config.LogEvery:
			logged = time.Now()
			s.config.Log.Warn("not ready: overrides and API keys have not synced yet", "err", missing.why(), "waited", waited)
		}
		return false
	})
}

// complete marks the copy complete if it is trusted, and has merged either a complete copy or all
// others (hasAll).
func (s *Syncer) complete(outcomes []outcome, hasAll bool) {
	if s.isComplete.Load() || !hasAll && !anyMerged(outcomes, reconcile.Complete) {
		return
	}
	s.completing.Lock()
	wasReported := s.store.isDamaged.Load() || s.HasStarted() && !s.trust.isTrusted()
	s.isComplete.Store(s.trust.verify(outcomes))
	s.completing.Unlock()
	if wasReported && s.isComplete.Load() {
		s.config.Log.Info("overrides and API keys synced; accepting API keys")
	}
}

// inherit marks the local copy as untrusted if the responding member's is, unless the local one is
// complete: see trustTracker.
func (s *Syncer) inherit(response *reconcile.Message) {
	s.completing.Lock()
	defer s.completing.Unlock()
	if !s.isComplete.Load() {
		s.trust.inherit(response)
	}
}

// missingCopies tracks failed fetches during startup.
type missingCopies struct {
	hasEntries map[ring.Member]bool // by member; false if the member has reported none
	lastErr    error
}

// record counts a leaving member only if it reported entries, because it hands its copy off.
func (c *missingCopies) record(outcomes []outcome) {
	for _, o := range outcomes {
		id := o.member.ID
		has := c.hasEntries[id] || o.hasEntries()
		if o.err == nil || o.member.Draining && !has {
			delete(c.hasEntries, id)
		} else {
			c.hasEntries[id], c.lastErr = has, fmt.Errorf("%s: %w", id, o.err)
		}
	}
}

// hasOwnerIn reports whether a member of v has reported entries that are not fetched yet.
func (c *missingCopies) hasOwnerIn(v *peers.View) bool {
	return slices.ContainsFunc(v.Members, func(m *peers.Member) bool { return c.hasEntries[m.ID] })
}

func (c *missingCopies) why() error {
	if len(c.hasEntries) == 0 {
		return errors.New("no holder has the complete ledger yet")
	}
	return c.lastErr
}

func (s *Syncer) lacksHolder(v *peers.View) bool {
	return s.config.GatewayOnly && len(v.Holding) == 0
}

// fetch makes one attempt to complete the copy. hasAll means that it merged every copy needed for a
// start of the whole cluster.
func (s *Syncer) fetch(ctx context.Context, v *peers.View) (outcomes []outcome, hasAll bool) {
	if m := s.partner(v); m != nil {
		outcomes = s.exchange(ctx, []*peers.Member{m})
		if anyMerged(outcomes, reconcile.Complete) {
			return outcomes, false
		}
		if s.config.IsGateway() {
			if outcomes[0].err == nil {
				s.misses.Add(1) // another holder may be complete
			}
			return outcomes, false
		}
	}
	outcomes = s.exchange(ctx, slices.DeleteFunc(withoutSelf(v.Members), func(m *peers.Member) bool { return m.Gateway }))
	if anyMerged(outcomes, reconcile.Complete) { // so that a holder that joins opens no streams to gateways
		return outcomes, false
	}
	older := slices.DeleteFunc(withoutSelf(v.Members), func(m *peers.Member) bool { return !m.Gateway || m.Boot >= s.config.Boot })
	outcomes = append(outcomes, s.exchange(ctx, older)...)
	return outcomes, !s.lacksHolder(v) && !slices.ContainsFunc(outcomes, func(o outcome) bool { return o.err != nil })
}

func failures(all []outcome) []outcome {
	return slices.DeleteFunc(all, func(o outcome) bool { return o.err == nil })
}

// HandOver rejects further changes, and waits until a remaining member has the whole ledger, or
// none remains. Only in the latter case does a later call wait again, for new members. It warns at
// most once.
func (s *Syncer) HandOver(ctx context.Context) {
	s.isSealed.Store(true)
	if s.hasHandedOver.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxLedgerWait)
	defer cancel()
	select {
	case s.amending <- struct{}{}: // a change that was under way is in the ledger
		<-s.amending
	case <-ctx.Done():
	}
	if s.store.entries.View().IsEmpty() {
		return
	}
	isKept := false
	err := wait.Poll(ctx, func() (isDone bool) {
		v := s.config.Peers.View()
		if v == nil {
			return true
		}
		staying := slices.DeleteFunc(withoutSelf(v.Members), func(m *peers.Member) bool { return m.Draining })
		if holders := slices.DeleteFunc(slices.Clone(staying), func(m *peers.Member) bool { return m.Gateway }); len(holders) > 0 {
			staying = holders
		}
		isKept = slices.ContainsFunc(s.exchange(ctx, staying), func(o outcome) bool {
			return o.response.Has(reconcile.Covers) && !o.response.Has(reconcile.Leaving)
		})
		return isKept || len(staying) == 0 && v.HasAll(s.config.Gossiped().Members)
	})
	s.hasHandedOver.Store(isKept || err != nil)
	switch {
	case isKept, err == nil && s.store.dir != nil, s.hasWarned.Swap(true):
	case err != nil:
		s.config.Log.Warn("leaving before another member confirmed the latest overrides and API keys",
			"err", err, "saved", s.store.dir != nil)
	case hasValues(s.store.entries.View()):
		s.config.Log.Warn("last member is leaving without saved state; overrides, grants and API keys are lost unless another node saved them",
			"entry_count", s.store.entries.View().Len(), "help", "--state keeps them")
	}
}

// hasValues reports whether v has more than valueless entries, such as the names of budgets, which
// nodes write again.
func hasValues(v ledger.View) bool {
	for e := range v.From("") {
		if e.Value != "" {
			return true
		}
	}
	return false
}

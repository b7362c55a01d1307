package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/internal/reconcile"
)

// maxLedgerWait is how long a node that starts or leaves waits for members that do not answer about the ledger.
const maxLedgerWait = 10 * time.Second

// awaitLedger returns when a node that starts has the fleet's ledger, or with an error when ctx ends.
//
// The node needs the copy of one member that is complete. If no member is, the whole fleet starts. A holder then merges the copies
// of all holders, and of the gateways that are older than itself and so may have outlived all holders. They answer whether they are
// ready or not. A gateway waits for such a holder.
//
// If members stay silent for maxLedgerWait, the node goes on without them, unless one of them has reported entries. It is then not
// complete until a later exchange makes it so.
func (l *ledgerSync) awaitLedger(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-l.mayFetch:
	}
	began := time.Now()
	logged, owners := began, []*member(nil)
	return l.poll(ctx, func() bool {
		v := l.view.Load()
		if v == nil {
			return false
		}
		failed := l.fetch(ctx, v)
		if l.isComplete.Load() {
			return true
		}
		owners = slices.DeleteFunc(owners, func(m *member) bool { return v.member(m.ID) == nil })
		var reason error
		for _, o := range failed {
			if reason = o.err; len(o.answer.Spans) == 1 && o.answer.Spans[0].Count > 0 && !slices.Contains(owners, o.member) {
				owners = append(owners, o.member)
			}
		}
		switch waited := time.Since(began); {
		case len(l.problems()) > 0: // the node is not ready anyway, and logs why
			began = time.Now()
		case waited >= maxLedgerWait && len(owners) == 0:
			l.log.Warn("not all members have answered about the ledger, serving in spite of that", "err", reason, "waited", waited)
			return true
		case time.Since(logged) >= problemsTick:
			logged = time.Now()
			l.log.Warn("not ready: the ledger has not come yet", "err", reason, "waited", waited)
		}
		return false
	})
}

// fetch makes one attempt to complete the node's copy, and returns the exchanges that failed.
func (l *ledgerSync) fetch(ctx context.Context, v *view) (failed []outcome) {
	if m := l.partner(v); m != nil {
		failed = failures(l.exchange(ctx, []*member{m}))
	}
	if l.isComplete.Load() {
		return nil
	}
	if l.isGateway() && len(withLedger(v.holding)) > 0 {
		if len(failed) == 0 {
			l.misses.Add(1) // another holder may be complete
		}
		return failed
	}
	sources := slices.DeleteFunc(withLedger(v.members), func(m *member) bool { return m.Gateway && m.Boot >= l.boot })
	if failed = failures(l.exchange(ctx, sources)); len(failed) == 0 {
		l.isComplete.Store(true)
	}
	return failed
}

func failures(all []outcome) []outcome {
	return slices.DeleteFunc(all, func(o outcome) bool { return o.err == nil })
}

// handOver ends the node's changes, and waits until a member that stays has all of its ledger, or until there is no such member.
func (l *ledgerSync) handOver(ctx context.Context) {
	l.isSealed.Store(true)
	ctx, cancel := context.WithTimeout(ctx, maxLedgerWait)
	defer cancel()
	select {
	case l.amending <- struct{}{}: // a change that was under way is in the ledger
		<-l.amending
	case <-ctx.Done():
	}
	if l.store.entries.View().IsEmpty() {
		return
	}
	isKept := false
	err := l.poll(ctx, func() (isDone bool) {
		v := l.view.Load()
		if v == nil {
			return true
		}
		staying := slices.DeleteFunc(withLedger(v.members), func(m *member) bool { return m.Draining })
		if holders := slices.DeleteFunc(slices.Clone(staying), func(m *member) bool { return m.Gateway }); len(holders) > 0 {
			staying = holders
		}
		isKept = slices.ContainsFunc(l.exchange(ctx, staying), func(o outcome) bool {
			return o.answer.Has(reconcile.Covers) && !o.answer.Has(reconcile.Leaving)
		})
		return isKept || len(staying) == 0 && v.hasAll(l.openGossip().Members())
	})
	if !isKept && (err != nil || l.store.dir == nil) {
		l.log.Warn("leaving although no member that stays has confirmed the ledger", "err", err, "saved", l.store.dir != nil)
	}
}

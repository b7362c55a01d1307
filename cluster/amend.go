package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/ledger"
)

// ErrOlderMembers is wrapped by the error of Amend while a member runs a release that has no ledger.
var ErrOlderMembers = errors.New("members run an earlier release")

// Ledger returns the node's copy of the fleet's ledger. It is the same Map for the life of the node. Only Amend may change it.
// It is loading until the node has the ledger, which is before the node is ready.
func (n *Node) Ledger() *ledger.Map { return &n.ledger.store.entries }

// Amend changes the fleet's ledger. It calls plan with the present content, one call at a time, and applies the result as a
// whole. If plan returns an error, Amend returns it and changes nothing. An empty Amendment changes and sends nothing, and its
// Receipt misses no member. Each record is logged at this node, and the first ten become events.
//
// Amend returns when all members have the change, on their disks if they have Config.State, or after a second. Other errors wrap
// ErrNotReady, ErrOlderMembers, ErrNotSaved or ledger.ErrFull, or are ctx's or those of ledger.View.Prepare. After an error nothing
// is changed, except that a write to a hung disk may appear after a restart. With the first two, plan was not called.
func (n *Node) Amend(ctx context.Context, plan func(now time.Time, v ledger.View) (ledger.Amendment, error)) (ledger.Receipt, error) {
	l := &n.ledger
	entries, records, err := l.amendHere(ctx, plan)
	if err != nil {
		return ledger.Receipt{}, err
	}
	l.self.events.AddChanges(records)
	for _, r := range records {
		l.self.log.Info("an admin made a change", "who", r.Who, "why", r.Why, "action", r.Action, "limit", r.Limit, "for", r.For, "before", r.Before, "after", r.After)
	}
	receipt := l.push(ctx, entries)
	receipt.Records = records
	return receipt, nil
}

// amendHere makes the planned change in this node's copy, and returns its entries and records.
func (l *ledgerSync) amendHere(ctx context.Context, plan func(time.Time, ledger.View) (ledger.Amendment, error)) ([]ledger.Entry, []ledger.Record, error) {
	select {
	case l.amending <- struct{}{}:
		defer func() { <-l.amending }()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	if err := l.checkAmendable(); err != nil {
		return nil, nil, err
	}
	now, v := l.wallTime(), l.store.entries.View()
	a, err := plan(now, v)
	if err != nil {
		return nil, nil, err
	}
	entries, records, err := v.Prepare(a, string(l.self.name), now)
	if err != nil || len(entries) == 0 {
		return nil, nil, err
	}
	return entries, records, l.store.commit(entries)
}

// checkAmendable returns an error if the node may not change the ledger at the moment.
func (l *ledgerSync) checkAmendable() error {
	v := l.peers.View()
	switch {
	case v == nil || !l.hasStarted():
		return ErrNotReady
	case l.isSealed.Load():
		return fmt.Errorf("%w, or is leaving: make the change on another node", ErrNotReady)
	}
	var older []string
	for _, m := range v.Members {
		if !m.Speaks(ledgerProtocol) {
			older = append(older, string(m.ID))
		}
	}
	if len(older) > 0 {
		return fmt.Errorf("%w, and would ignore the change: upgrade %s first", ErrOlderMembers, strings.Join(older, ", "))
	}
	return nil
}

// push sends entries to all members at once, and waits for them for at most ledgerWait. It leaves the others to run.
func (l *ledgerSync) push(ctx context.Context, entries []ledger.Entry) ledger.Receipt {
	v := l.peers.View()
	if v == nil { // the node has just ended
		return ledger.Receipt{Members: 1, Saved: l.store.dir != nil}
	}
	r := ledger.Receipt{Members: len(v.Members), Saved: l.store.dir != nil}
	if len(entries) == 0 {
		return r
	}
	var bodies [][]byte
	for batch := range reconcile.Batches(slices.Values(entries)) {
		bodies = append(bodies, (&reconcile.Message{Flags: reconcile.Confirm, Entries: batch}).Encode())
	}
	ctx, cancel := context.WithTimeout(l.guard.Context(context.WithoutCancel(ctx)), ledgerWait) // the change is made, so it has to spread
	defer cancel()
	members := withLedger(v.Members)
	isConfirmed, isSaved := make([]bool, len(members)), make([]bool, len(members))
	var pushes sync.WaitGroup
	for i, m := range members {
		crash.Go(ctx, &pushes, func() { isConfirmed[i], isSaved[i] = l.pushTo(ctx, m, bodies) })
	}
	pushes.Wait()
	for i, m := range members {
		if r.Saved = r.Saved || isSaved[i]; !isConfirmed[i] {
			r.Missing = append(r.Missing, string(m.ID))
			l.markDue(m.ID)
		}
	}
	gone := l.recentlyMissing(v)
	r.Members, r.Missing = r.Members+len(gone), append(r.Missing, gone...)
	return r
}

// recentlyMissing returns the names of the nodes that have disappeared from v without leaving, and still count as members. They may
// be serving behind a network cut.
func (l *ledgerSync) recentlyMissing(v *peers.View) (names []string) {
	for _, m := range l.self.openGossip().View().Missing {
		if v.Member(m.ID) == nil && time.Since(m.Since) < driver.Read(l.driver, func(c *core.Core) time.Duration { return c.Forget }) {
			names = append(names, string(m.ID))
		}
	}
	return names
}

// pushTo sends messages to m, one after the other, until m confirms the last or ctx ends.
func (l *ledgerSync) pushTo(ctx context.Context, m *peers.Member, bodies [][]byte) (isConfirmed, isSaved bool) {
	_ = l.self.poll(ctx, func() bool {
		for {
			answer, err := l.ask(ctx, m, bodies[0])
			switch {
			case err != nil:
				return m.Draining // it may have left already
			case len(bodies) > 1:
				bodies = bodies[1:]
			case answer.Has(reconcile.Saving):
				bodies = [][]byte{(&reconcile.Message{Flags: reconcile.Confirm, Done: answer.Done}).Encode()}
				return false
			default:
				isConfirmed, isSaved = !answer.Has(reconcile.SaveFails), answer.Has(reconcile.Saved)
				return true
			}
		}
	})
	return isConfirmed, isSaved
}

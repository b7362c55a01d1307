package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/borrow"
	"github.com/noriahq/noria/cluster/internal/commit"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/denials"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/holds"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// A holder decides on the keys that this node holds, for its own callers and for other nodes.
type holder struct {
	self      *self
	guard     *crash.Guard
	peers     *peers.Directory
	driver    *driver.Driver
	store     *bucket.Store
	journal   *persist.Journal
	asker     *asker
	committer *commit.Committer
	chargeNow chan struct{}

	denials  *denials.Cache
	borrower *borrow.Borrower
	fallback *fallback
	grants   *holds.Grants
	refunds  *holds.Refunds // of this node's own checks
	deniedTo deniedTo
	given    atomic.Uint64 // counts how often a bucket was given tokens other than by refill
	batches  sync.Pool     // of *localBatch
}

// needsReplica reports whether the answer to r has to wait for a replica. d is the decision of the operation op on r.
func needsReplica(op Op, r *bucket.Request, d *bucket.Decision) bool {
	return r.Durability == bucket.Sync && (d.Allowed || d.BanBegan || op == OpDrain) && r.Cost > 0
}

// errUncertain is the error for a denial that is not certain, because other checks hold the missing tokens: see package holds.
var errUncertain = errors.New("other checks hold the missing tokens")

// mustSearch reports whether err, the result of a take in this node's own store, means that the request has to go the long way.
func mustSearch(err error) bool {
	return errors.Is(err, bucket.ErrMoved) || errors.Is(err, errUncertain)
}

// batchSize is the largest number of requests that takeAllHere decides on.
const batchSize = 8

// A localBatch is a buffer that takeAllHere and takeFor reuse.
type localBatch struct {
	reqs  [batchSize]bucket.Request
	items [batchSize]bucket.Item
}

// newBatch returns an empty localBatch. The caller clears it and puts it back into h.batches.
func (h *holder) newBatch() *localBatch {
	if b, ok := h.batches.Get().(*localBatch); ok {
		return b
	}
	return new(localBatch)
}

// takeAllHere decides on reqs if this node holds all of their keys, none needs a replica or a jointCheck, and no limit is DenyAll. Otherwise, or
// if a partition has just moved or a denial is not certain, it returns nil and takes nothing. The caller need not check reqs, because the store does. It
// is much cheaper than a jointCheck: see BenchmarkAllHere.
func (h *holder) takeAllHere(reqs []bucket.Request) (bucket.Decisions, error) {
	v := h.peers.View()
	if v == nil || len(reqs) == 0 || len(reqs) > batchSize {
		return nil, nil
	}
	var parts [batchSize]ring.Partition
	for i := range reqs {
		parts[i] = v.Table.Partition(ring.Hash(reqs[i].Key))
		if reqs[i].Durability == bucket.Sync || !reqs[i].Limit.Window.IsAsked() || !h.driver.Holds(parts[i]) || reqs[i].Limit.HasBan() {
			return nil, nil
		}
	}
	now := h.self.now()
	if !h.driver.Decides(now) {
		return nil, nil
	}
	b := h.newBatch()
	items := b.items[:len(reqs)]
	for i := range reqs {
		b.reqs[i] = reqs[i]
		items[i] = bucket.Item{Partition: int(parts[i]), Request: &b.reqs[i]}
	}
	_, err := h.store.TakeAll(now, items, false)
	if err == nil && h.grants.TicketForAll(now, items, 0) != 0 {
		err = errUncertain
	}
	ds := make(bucket.Decisions, len(reqs))
	for i := range items {
		ds[i] = items[i].Decision
		ds[i].Node = string(h.self.name)
	}
	clear(items)
	clear(b.reqs[:len(reqs)])
	h.batches.Put(b)
	switch {
	case mustSearch(err):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return ds, nil
}

// onTake takes the costs of the ask's checks, and records how long the asker may cache denials. A goroutine that gives tokens
// back at the same time may not see that record yet. So onTake checks h.given afterwards, and makes the nodes drop the denials
// itself.
func (h *holder) onTake(now bucket.Instant, id holds.ID, a *Ask) error {
	given := h.given.Load()
	if err := h.takeFor(now, id, a); err != nil {
		return err
	}
	for i := range a.Checks {
		c := &a.Checks[i]
		wait := denials.Lifetime(&c.Request, &c.Decision)
		if wait <= 0 {
			continue
		}
		h.deniedTo.extend(c.Request.Key, now+bucket.Instant(wait))
		if h.given.Load() != given {
			h.forgetUnlessBlocked(now, c.Partition, c.Request.Key)
		}
	}
	return nil
}

// takeFor takes the costs of the ask's checks. If a refund may follow, it records the tokens under id.
func (h *holder) takeFor(now bucket.Instant, id holds.ID, a *Ask) error {
	if len(a.Checks) == 1 && id.Number == 0 && !a.Checks[0].Request.Limit.HasBan() {
		c := &a.Checks[0]
		err := h.store.TakeInto(now, int(c.Partition), &c.Request, &c.Decision)
		if d := &c.Decision; err == nil && (!d.Allowed || d.Remaining < c.Request.Cost) { // an allowed request may lead to a cached denial
			a.Answer.Ticket = h.grants.TicketFor(now, c.Partition, &c.Request, &c.Decision, a.Ticket)
		}
		return err
	}
	b := h.newBatch()
	items := appendItems(b.items[:0], a.Checks)
	defer func() {
		clear(b.items[:min(len(items), batchSize)])
		h.batches.Put(b)
	}()
	revoked, ticket, err := h.grants.TakeForPeer(now, id, items, a.Ticket)
	if len(revoked) > 0 {
		h.refundHere(now, id, a.Checks, revoked)
	}
	if err != nil {
		return err
	}
	for i := range items {
		a.Checks[i].Decision = items[i].Decision
	}
	a.Answer.Ticket = ticket
	return nil
}

// appendItems converts checks to items for the store, and appends these. They point into the slice of checks.
func appendItems(items []bucket.Item, checks []Check) []bucket.Item {
	items = slices.Grow(items, len(checks))
	for i := range checks {
		items = append(items, bucket.Item{Partition: int(checks[i].Partition), Request: &checks[i].Request})
	}
	return items
}

// onRefund gives back the tokens that an earlier ask with the same id took.
func (h *holder) onRefund(now bucket.Instant, id holds.ID, a *Ask) error {
	if !h.refundHere(now, id, a.Checks, h.grants.Revoke(now, id)) {
		return bucket.ErrMoved
	}
	return nil
}

// refundHere gives back the tokens that an attempt has taken here: those of the given holds, and those that the store has
// recorded for the given checks. It returns false if this node does not hold one of the partitions any more.
func (h *holder) refundHere(now bucket.Instant, id holds.ID, checks []Check, taken []bucket.Hold) bool {
	h.store.Refund(now, taken)
	all, by := true, id.Attempt()
	for i := range checks {
		if c := &checks[i]; h.store.Cancel(now, int(c.Partition), &c.Request, by) != nil {
			all = false
		}
	}
	h.given.Add(1)
	h.grants.OnRefund(h.self.now(), checks)
	for i := range checks {
		if c := &checks[i]; h.deniedTo.has(now, c.Request.Key) {
			h.forgetUnlessBlocked(now, c.Partition, c.Request.Key)
		}
	}
	return all
}

// onGiven is called after tokens were given back to key, which is in p. If other nodes may have cached a denial of key, onGiven
// calls forgetUnlessBlocked and returns its result. Otherwise dropped is nil.
func (h *holder) onGiven(now bucket.Instant, p ring.Partition, key string) (dropped <-chan struct{}) {
	h.given.Add(1)
	if h.deniedTo.has(now, key) {
		return h.forgetUnlessBlocked(now, p, key)
	}
	return nil
}

// resetHere refills the bucket of key, and makes all nodes drop its cached denials. It returns the channel from forgetDenials.
func (h *holder) resetHere(p ring.Partition, key string) (dropped <-chan struct{}, err error) {
	h.store.State(h.self.now(), int(p), key) // closes a period that has just ended, so that the reset spares its spend
	if err := h.store.Reset(int(p), key); err != nil {
		return nil, err
	}
	h.given.Add(1)
	return h.forgetDenials(p, key), nil
}

// settleHere settles s in this node's own store. The returned channel comes from onGiven.
func (h *holder) settleHere(now bucket.Instant, p ring.Partition, s *bucket.Settlement) (settled bucket.Settled, dropped <-chan struct{}, err error) {
	settled, err = h.store.Settle(now, int(p), s)
	if err == nil && freesTokens(s, settled) {
		dropped = h.onGiven(now, p, s.Key)
	}
	return settled, dropped, err
}

// freesTokens reports whether s, which has the given answer, may have raised its bucket's level.
func freesTokens(s *bucket.Settlement, answer bucket.Settled) bool {
	return answer.Charged < answer.Reserved || s.Outcome == bucket.Cleared
}

// chargeHere charges r in this node's own store.
func (h *holder) chargeHere(now bucket.Instant, p ring.Partition, r *bucket.Request) error {
	if isPastCost(r) {
		return h.store.Overdraw(now, int(p), r)
	}
	return h.store.Charge(now, int(p), r)
}

// giveOrDrain carries out an OpGive or an OpDrain in this node's own store. The returned channel comes from onGiven.
func (h *holder) giveOrDrain(now bucket.Instant, op Op, p ring.Partition, r *bucket.Request) (d bucket.Decision, dropped <-chan struct{}, err error) {
	if op == OpDrain {
		// A drain cannot be repeated, so it begins no ban while any token may still be refunded.
		r.Tentative = r.Limit.HasBan() && h.grants.TicketFor(now, p, r, &bucket.Decision{Remaining: r.Cost - 1}, 0) != 0
		_, d, err = h.store.Drain(now, int(p), r)
		return d, nil, err
	}
	given, d, err := h.store.Give(now, int(p), r)
	if err == nil && given != 0 {
		dropped = h.onGiven(now, p, r.Key)
	}
	return d, dropped, err
}

// forgetDenials makes all nodes drop their cached denials of key. It does not wait, and the caller may reuse the memory of key.
// The capacity of the returned channel is the number of members. The channel gets a value for each member that has dropped its
// denial or cannot be reached. For a member that did not answer the last time, it gets the value at once.
func (h *holder) forgetDenials(p ring.Partition, key string) (dropped <-chan struct{}) {
	return h.broadcastForget(p, key, 0)
}

// forgetUnlessBlocked is forgetDenials after a refund. It returns nil if a block outlasts the cached denials: they still apply, and
// other nodes would take the message for a reset.
func (h *holder) forgetUnlessBlocked(now bucket.Instant, p ring.Partition, key string) (dropped <-chan struct{}) {
	if s, _ := h.store.State(now, int(p), key); s.Penalty.BannedFor > timing.MaxRepeat && !s.Limit.HasBan() {
		return nil
	}
	return h.forgetDenials(p, key)
}

// onForget drops this node's cached denial of key, and its lease if the key was blocked. It records whether the key is blocked.
func (h *holder) onForget(key string, blockFor time.Duration) {
	now := h.self.now()
	h.denials.Forget(now, key)
	if blockFor == 0 {
		h.fallback.blocks.Lift(now, key)
		return
	}
	h.fallback.blocks.Add(now, key, blockFor)
	h.borrower.Recall(key)
}

// broadcastForget makes all nodes call onForget. It is otherwise like forgetDenials.
func (h *holder) broadcastForget(p ring.Partition, key string, blockFor time.Duration) (dropped <-chan struct{}) {
	h.onForget(key, blockFor)
	v := h.peers.View()
	if v == nil {
		return nil
	}
	key = strings.Clone(key) // the key may be sent after this call has returned
	done := make(chan struct{}, len(v.Members))
	for _, m := range v.Members {
		if m.Conn == nil {
			done <- struct{}{}
			continue
		}
		isSilent := m.IsSilent()
		a := h.peers.NewAsk(OpForget)
		a.Checks = append(a.Checks, Check{Partition: p, Request: bucket.Request{Key: key}, BlockFor: blockFor})
		a.Wait = timing.MaxDenial
		isSent := h.guard.Go(func() {
			<-a.Finished() // after an error the denial stays cached until it expires
			h.peers.ReleaseAsk(a)
			if !isSilent {
				done <- struct{}{}
			}
		})
		if isSent {
			m.Conn.Ask(a)
		}
		if !isSent || isSilent {
			done <- struct{}{}
		}
	}
	return done
}

// awaitDropped waits until all members have dropped their denials, for Config.PeerWait and some round trips at most. The channels come from
// forgetDenials.
func (h *holder) awaitDropped(ctx context.Context, all ...<-chan struct{}) {
	end := time.NewTimer(min(h.self.config.PeerWait+h.peers.View().LongestLag(), h.asker.slowWait()))
	defer end.Stop()
	for _, dropped := range all {
		for range cap(dropped) {
			select {
			case <-dropped:
			case <-end.C:
				return
			case <-ctx.Done():
				return
			}
		}
	}
}

// deniedTo records, for each key, until when other nodes may cache a denial from this node. If a key is given tokens before that
// time, other than by refill, this node makes the others drop their denials. Keys with the same hash bits share an entry, so a
// denial may be dropped needlessly, but none is missed.
type deniedTo [1 << 13]atomic.Int64

func (t *deniedTo) entry(key string) *atomic.Int64 { return &t[ring.Hash(key)>>40%uint64(len(t))] }

// extend records that another node may cache a denial of key up to the given Instant.
func (t *deniedTo) extend(key string, until bucket.Instant) {
	for at := t.entry(key); ; {
		was := at.Load()
		if was >= int64(until) || at.CompareAndSwap(was, int64(until)) {
			return
		}
	}
}

// has reports whether another node may have a cached denial of key.
func (t *deniedTo) has(now bucket.Instant, key string) bool { return t.entry(key).Load() > int64(now) }

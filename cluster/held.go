package cluster

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// A check of several limits takes its tokens before it knows whether all limits allow it, and a check that succeeds sends no
// message. So a holder does not know which of the tokens taken under a hold are spent. It finds out only when that matters:
//
//  1. A bucket denies a request, and would allow it if the tokens taken under holds came back.
//  2. The holder answers with a ticket, and inquires at the nodes that took these tokens until their checks have ended.
//  3. The request is sent again with its ticket. If no tokens came back, the first denial was right, and the holder denies for
//     good. Later holds do not delay that, so the denials of a hot key end too.

// heldTokens records, for each key, the tokens that this node has given out under holds and that may still come back.
type heldTokens struct {
	isUsed atomic.Bool // there may be entries

	mu         sync.Mutex
	young, old map[uint64]*heldKey // by the hash of the key; an entry lasts for at least bucket.HoldFor; guarded by mu
	agedAt     bucket.Instant      // when young was empty; guarded by mu
	events     uint64              // numbers tickets and refunds in their order; guarded by mu
}

// maxHeldKeys bounds each of the two maps of heldTokens, some 20 MB. Beyond it, entries last for less than bucket.HoldFor.
const maxHeldKeys = 1 << 17

// A heldKey is the entry of one key. Its fields are guarded by the mu of heldTokens.
type heldKey struct {
	tokens    int64          // taken by checks that are not known to have ended
	takenAt   bucket.Instant // of the last hold
	askers    []takenID      // the last hold of each node that has taken tokens since the last inquiry began
	room      [1]takenID     // for askers
	cleared   uint64         // all checks that took tokens before this event have ended
	refunded  uint64         // the event of the last refund, 0 if there was none
	refundAt  bucket.Instant
	isInquiry bool // an inquiry is under way
	imported  Term // the term of the partition at which the holds of its earlier holder were added, 0 if they were not
}

// A ticket has the number of its event in the upper bits, and some bits of the hash of its key in the lower ones.
const ticketKeyBits = 16

func ticketOf(event, hash uint64) uint64 { return event<<ticketKeyBits | hash>>(64-ticketKeyBits) }

// find returns the entry of the key with that hash, or nil. The caller holds mu.
func (t *heldTokens) find(hash uint64) *heldKey {
	if k := t.young[hash]; k != nil {
		return k
	}
	return t.old[hash]
}

// add records that the take with the given id holds tokens of the key with that hash, and returns its entry. The caller holds mu.
func (t *heldTokens) add(now bucket.Instant, id takenID, hash uint64, tokens int64) *heldKey {
	k := t.young[hash]
	if k == nil {
		if k = t.old[hash]; k == nil {
			k = new(heldKey)
			k.askers = k.room[:0]
		}
		if t.young == nil || len(t.young) >= maxHeldKeys {
			t.age(now)
		}
		t.young[hash] = k
	}
	k.tokens, k.takenAt = min(k.tokens+tokens, 1<<62), now
	if i := slices.IndexFunc(k.askers, func(o takenID) bool { return o.from == id.from }); i >= 0 {
		k.askers[i].hold = max(k.askers[i].hold, id.hold)
	} else {
		k.askers = append(k.askers, id)
	}
	return k
}

// age drops the old entries, and makes the young ones old. The caller holds mu.
func (t *heldTokens) age(now bucket.Instant) {
	t.old, t.young, t.agedAt = t.young, make(map[uint64]*heldKey), now
}

// sweep drops entries whose tokens cannot come back any more.
func (t *heldTokens) sweep(now bucket.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isUsed.Load() && now.Sub(t.agedAt) > bucket.HoldFor {
		t.age(now)
		t.isUsed.Store(len(t.old) > 0)
	}
}

// onRefund records that the keys of the given checks have got tokens back, at now or before.
func (t *heldTokens) onRefund(now bucket.Instant, checks []Check) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events++
	for i := range checks {
		if k := t.find(ring.Hash(checks[i].Request.Key)); k != nil {
			k.refunded, k.refundAt = t.events, now
		}
	}
}

// takeHeld is Store.TakeFor for the take with the given id. If id has a hold, it records the tokens. That happens under one lock
// with the take, so that no denial misses them.
func (h *holder) takeHeld(now bucket.Instant, id takenID, items []bucket.Item) ([]bucket.Hold, error) {
	if id.hold == 0 {
		return h.store.TakeFor(now, items, bucket.Attempt{})
	}
	t := &h.held
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isUsed.Store(true)
	holds, err := h.store.TakeFor(now, items, attemptOf(id.from, id.hold))
	if len(holds) > 0 {
		for i := range items {
			t.add(now, id, ring.Hash(items[i].Request.Key), items[i].Request.Cost)
		}
	}
	return holds, err
}

// addImported records the holds on key that came with its partition p from an earlier holder, once in each term.
func (h *holder) addImported(now bucket.Instant, p ring.Partition, key string) {
	t, v, hash := &h.held, h.peers.View(), ring.Hash(key)
	_, term := h.driver.Route(p)
	t.mu.Lock()
	defer t.mu.Unlock()
	if k := t.find(hash); v == nil || k != nil && k.imported == term {
		return
	}
	for by, tokens := range h.store.ImportedHolds(now, int(p), key) {
		if i := slices.IndexFunc(v.Members, func(m *peers.Member) bool { return attemptOf(m.ID, by.Number) == by }); i >= 0 {
			t.isUsed.Store(true)
			t.add(now, takenID{v.Members[i].ID, by.Number}, hash, tokens).imported = term
		}
	}
}

// ticketFor returns 0 if it is certain that the bucket of r cannot pay for r. The decision d was made after now, and has the
// bucket's level. Otherwise it returns the ticket with which to ask again. The argument last is the request's earlier ticket, or 0.
func (h *holder) ticketFor(now bucket.Instant, p ring.Partition, r *bucket.Request, d *bucket.Decision, last uint64) uint64 {
	if h.driver.MayHaveImportedHolds(now) {
		h.addImported(now, p, r.Key)
	}
	if !h.held.isUsed.Load() {
		return 0
	}
	lack := r.Cost - d.Remaining
	if r.Limit.Queue > 0 { // d does not show the room in the queue
		lack = 1
	}
	ticket, k := h.held.issueTicket(now, ring.Hash(r.Key), lack, last)
	if k != nil {
		check := Check{Partition: p, Request: bucket.Request{Key: strings.Clone(r.Key)}}
		h.guard.Go(func() { h.inquire(k, check) })
	}
	return ticket
}

// issueTicket is ticketFor for a request that lacks the given number of tokens. If it returns an entry, the caller has to inquire.
func (t *heldTokens) issueTicket(now bucket.Instant, hash uint64, lack int64, last uint64) (ticket uint64, toInquire *heldKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := t.find(hash)
	if k == nil {
		return 0, nil
	}
	if k.refunded != 0 && k.refundAt >= now { // the tokens may have come back just after the denial
		return ticketOf(k.refunded, hash), nil
	}
	event := last >> ticketKeyBits
	isValid := last == ticketOf(event, hash) && event > k.refunded
	if k.tokens < lack || isValid && k.cleared >= event {
		return 0, nil
	}
	if !isValid {
		t.events++
		event = t.events
	}
	if !k.isInquiry {
		k.isInquiry, toInquire = true, k
	}
	return ticketOf(event, hash), toInquire
}

// ticketForAll is ticketFor for items that were decided together. One certain denial makes the answer certain.
func (h *holder) ticketForAll(now bucket.Instant, items []bucket.Item, last uint64) (ticket uint64) {
	for i := range items {
		it := &items[i]
		if it.Decision.Allowed {
			continue
		}
		one := h.ticketFor(now, ring.Partition(it.Partition), it.Request, &it.Decision, last)
		if one == 0 {
			return 0
		}
		if ticket != last || last == 0 {
			ticket = one
		}
	}
	return ticket
}

// inquire waits until the checks that hold tokens of k have ended, and records that. The given check has the key of k.
func (h *holder) inquire(k *heldKey, check Check) {
	t := &h.held
	t.mu.Lock()
	askers, tokens, event, end := slices.Clone(k.askers), k.tokens, t.events, k.takenAt+bucket.Instant(bucket.HoldFor)
	k.askers = k.askers[:0]
	t.mu.Unlock()
	for pause := pauseMin; ; pause = min(2*pause, pauseMax) {
		askers = h.keepOpen(askers, check)
		if len(askers) == 0 || h.guard.IsClosing() || h.self.now() >= end {
			break
		}
		time.Sleep(pause)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	k.tokens, k.cleared, k.isInquiry = k.tokens-tokens, event, false
}

// keepOpen returns those of the given nodes that may still refund tokens of the check's key, up to their holds. A node that is
// not a member any more sends no refund. Nodes of older releases call the inquiry invalid, and count as done.
func (h *holder) keepOpen(askers []takenID, check Check) (open []takenID) {
	v := h.peers.View()
	if v == nil {
		return nil
	}
	asks := make([]*Ask, len(askers))
	for i, id := range askers {
		switch m := v.Member(id.from); {
		case m == nil:
		case m.Conn != nil:
			a := h.peers.NewAsk(OpInquire)
			a.Hold, a.Wait, a.Most, a.Checks = id.hold, h.self.config.PeerWait, h.asker.slowWait(), append(a.Checks, check)
			m.Conn.Ask(a)
			asks[i] = a
		case h.mayRefund(check.Request.Key, id.hold):
			open = append(open, id)
		}
	}
	for i, a := range asks {
		if a == nil {
			continue
		}
		if <-a.Finished(); a.Err != nil || a.Answer.Held > 0 {
			open = append(open, askers[i])
		}
		h.peers.ReleaseAsk(a)
	}
	return open
}

package holds

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Grants records, for each key, the tokens that this node has given out under holds and that may still come back.
// It is safe for concurrent use.
type Grants struct {
	config    Config
	mayRefund func(key string, upTo uint64) bool // answers for this node's own checks
	receipts  receipts                           // has its own lock, so that its sweep delays no denial
	isUsed    atomic.Bool                        // there may be entries

	mu         sync.Mutex
	young, old map[uint64]*heldKey // by the hash of the key; an entry lasts for at least bucket.HoldFor; guarded by mu
	agedAt     bucket.Instant      // when young was empty; guarded by mu
	events     uint64              // numbers tickets and refunds in their order; guarded by mu
}

// maxHeldKeys bounds each of the two maps of Grants, some 20 MB. Beyond it, entries last for less than bucket.HoldFor.
const maxHeldKeys = 1 << 17

// A heldKey is the entry of one key. Its fields are guarded by the mu of Grants.
type heldKey struct {
	tokens    int64          // taken by checks that are not known to have ended
	takenAt   bucket.Instant // of the last hold
	askers    []ID           // the last hold of each node that has taken tokens since the last inquiry began
	room      [1]ID          // for askers
	cleared   uint64         // all checks that took tokens before this event have ended
	refunded  uint64         // the event of the last refund, 0 if there was none
	refundAt  bucket.Instant
	isInquiry bool          // an inquiry is under way
	imported  protocol.Term // the term of the partition at which the holds of its earlier holder were added, 0 if they were not
}

// A ticket has the number of its event in the upper bits, and some bits of the hash of its key in the lower ones.
const ticketKeyBits = 16

func ticketOf(event, hash uint64) uint64 { return event<<ticketKeyBits | hash>>(64-ticketKeyBits) }

// find returns the entry of the key with that hash, or nil. The caller holds mu.
func (g *Grants) find(hash uint64) *heldKey {
	if k := g.young[hash]; k != nil {
		return k
	}
	return g.old[hash]
}

// add records that the take with the given id holds tokens of the key with that hash, and returns its entry. The caller holds mu.
func (g *Grants) add(now bucket.Instant, id ID, hash uint64, tokens int64) *heldKey {
	k := g.young[hash]
	if k == nil {
		if k = g.old[hash]; k == nil {
			k = new(heldKey)
			k.askers = k.room[:0]
		}
		if g.young == nil || len(g.young) >= maxHeldKeys {
			g.age(now)
		}
		g.young[hash] = k
	}
	k.tokens, k.takenAt = min(k.tokens+tokens, 1<<62), now
	if i := slices.IndexFunc(k.askers, func(o ID) bool { return o.From == id.From }); i >= 0 {
		k.askers[i].Number = max(k.askers[i].Number, id.Number)
	} else {
		k.askers = append(k.askers, id)
	}
	return k
}

// age drops the old entries, and makes the young ones old. The caller holds mu.
func (g *Grants) age(now bucket.Instant) {
	g.old, g.young, g.agedAt = g.young, make(map[uint64]*heldKey), now
}

// Sweep drops entries whose tokens cannot come back any more.
func (g *Grants) Sweep(now bucket.Instant) {
	g.receipts.sweep(now)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isUsed.Load() && now.Sub(g.agedAt) > bucket.HoldFor {
		g.age(now)
		g.isUsed.Store(len(g.old) > 0)
	}
}

// OnRefund records that the keys of the given checks have got tokens back, at now or before.
func (g *Grants) OnRefund(now bucket.Instant, checks []protocol.Check) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.events++
	for i := range checks {
		if k := g.find(ring.Hash(checks[i].Request.Key)); k != nil {
			k.refunded, k.refundAt = g.events, now
		}
	}
}

// Take is Store.TakeFor for the take with the given id, followed by TicketForAll. A denial with a ticket begins no ban.
func (g *Grants) Take(now bucket.Instant, id ID, items []bucket.Item, last uint64) (holds []bucket.Hold, ticket uint64, err error) {
	if hasBan(items) {
		return g.takeOrBan(now, id, items, last)
	}
	return g.takeOnce(now, id, items, last)
}

func (g *Grants) takeOnce(now bucket.Instant, id ID, items []bucket.Item, last uint64) (holds []bucket.Hold, ticket uint64, err error) {
	if holds, err = g.takeAndRecord(now, id, items); err == nil {
		ticket = g.TicketForAll(now, items, last)
	}
	return holds, ticket, err
}

// takeAndRecord records the taken tokens if id has a hold. That happens under one lock with the take, so that no denial misses them.
func (g *Grants) takeAndRecord(now bucket.Instant, id ID, items []bucket.Item) ([]bucket.Hold, error) {
	if id.Number == 0 {
		return g.config.Store.TakeFor(now, items, bucket.Attempt{})
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isUsed.Store(true)
	holds, err := g.config.Store.TakeFor(now, items, id.Attempt())
	if len(holds) > 0 {
		for i := range items {
			g.add(now, id, ring.Hash(items[i].Request.Key), items[i].Request.Cost)
		}
	}
	return holds, err
}

// ErrRefunded is the error for a take that arrives after its own refund.
var ErrRefunded = errors.New("the request was refunded before it arrived")

// TakeForPeer is Take for another node, and keeps the holds for Revoke. If the refund came during the take, it returns them with
// ErrRefunded, and the caller gives them back.
func (g *Grants) TakeForPeer(now bucket.Instant, id ID, items []bucket.Item, last uint64) (revoked []bucket.Hold, ticket uint64, err error) {
	if id.Number != 0 && g.receipts.isRefunded(id) {
		return nil, 0, ErrRefunded
	}
	holds, ticket, err := g.Take(now, id, items, last)
	if err == nil && len(holds) > 0 && !g.receipts.add(now, id, holds) {
		return holds, 0, ErrRefunded
	}
	return nil, ticket, err
}

// Revoke records another node's refund of id, and returns the holds that the caller gives back.
func (g *Grants) Revoke(now bucket.Instant, id ID) []bucket.Hold { return g.receipts.refund(now, id) }

// addImported records the holds on key that came with its partition p from an earlier holder, once in each term.
func (g *Grants) addImported(now bucket.Instant, p ring.Partition, key string) {
	v, hash := g.config.Peers.View(), ring.Hash(key)
	_, term := g.config.Routes.Route(p)
	g.mu.Lock()
	defer g.mu.Unlock()
	if k := g.find(hash); v == nil || k != nil && k.imported == term {
		return
	}
	for by, tokens := range g.config.Store.ImportedHolds(now, int(p), key) {
		if i := slices.IndexFunc(v.Members, func(m *peers.Member) bool { return ID{m.ID, by.Number}.Attempt() == by }); i >= 0 {
			g.isUsed.Store(true)
			g.add(now, ID{v.Members[i].ID, by.Number}, hash, tokens).imported = term
		}
	}
}

// TicketFor returns 0 if it is certain that the bucket of r cannot pay for r. The decision d was made after now, and has the
// bucket's level. Otherwise it returns the ticket with which to ask again. The argument last is the request's earlier ticket, or 0.
func (g *Grants) TicketFor(now bucket.Instant, p ring.Partition, r *bucket.Request, d *bucket.Decision, last uint64) uint64 {
	if g.config.Routes.MayHaveImportedHolds(now) {
		g.addImported(now, p, r.Key)
	}
	if !g.isUsed.Load() || d.Banned { // no refund lifts a ban
		return 0
	}
	lack := r.Cost - d.Remaining
	if r.Limit.Queue > 0 { // d does not show the room in the queue
		lack = 1
	}
	ticket, k := g.issueTicket(now, ring.Hash(r.Key), lack, last)
	if k != nil {
		check := protocol.Check{Partition: p, Request: bucket.Request{Key: strings.Clone(r.Key)}}
		g.config.Tasks.Go(func() { g.inquire(k, check) })
	}
	return ticket
}

// issueTicket is TicketFor for a request that lacks the given number of tokens. If it returns an entry, the caller has to inquire.
func (g *Grants) issueTicket(now bucket.Instant, hash uint64, lack int64, last uint64) (ticket uint64, toInquire *heldKey) {
	g.mu.Lock()
	defer g.mu.Unlock()
	k := g.find(hash)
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
		g.events++
		event = g.events
	}
	if !k.isInquiry {
		k.isInquiry, toInquire = true, k
	}
	return ticketOf(event, hash), toInquire
}

// TicketForAll is TicketFor for items that were decided together. One certain denial makes the answer certain.
func (g *Grants) TicketForAll(now bucket.Instant, items []bucket.Item, last uint64) (ticket uint64) {
	for i := range items {
		it := &items[i]
		if it.Decision.Allowed {
			continue
		}
		one := g.TicketFor(now, ring.Partition(it.Partition), it.Request, &it.Decision, last)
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
func (g *Grants) inquire(k *heldKey, check protocol.Check) {
	g.mu.Lock()
	askers, tokens, event, end := slices.Clone(k.askers), k.tokens, g.events, k.takenAt+bucket.Instant(bucket.HoldFor)
	k.askers = k.askers[:0]
	g.mu.Unlock()
	for pause := g.config.MinPause; ; pause = min(2*pause, g.config.MaxPause) {
		askers = g.keepOpen(askers, check)
		if len(askers) == 0 || g.config.Tasks.IsClosing() || g.config.Now() >= end {
			break
		}
		time.Sleep(pause)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	k.tokens, k.cleared, k.isInquiry = k.tokens-tokens, event, false
}

// keepOpen returns those of the given nodes that may still refund tokens of the check's key, up to their holds. A node that is
// not a member any more sends no refund.
func (g *Grants) keepOpen(askers []ID, check protocol.Check) (open []ID) {
	v := g.config.Peers.View()
	if v == nil {
		return nil
	}
	asks := make([]*protocol.Ask, len(askers))
	for i, id := range askers {
		switch m := v.Member(id.From); {
		case m == nil:
		case m.Conn != nil:
			a := g.config.Peers.NewAsk(protocol.OpInquire)
			a.Hold, a.Wait, a.Most, a.Checks = id.Number, g.config.PeerWait, g.config.SlowWait, append(a.Checks, check)
			m.Conn.Ask(a)
			asks[i] = a
		case g.mayRefund(check.Request.Key, id.Number):
			open = append(open, id)
		}
	}
	for i, a := range asks {
		if a == nil {
			continue
		}
		<-a.Finished()
		if a.Err != nil || a.Answer.Held > 0 {
			open = append(open, askers[i])
		}
		g.config.Peers.ReleaseAsk(a)
	}
	return open
}

package bucket

import (
	"encoding/base64"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/limit"
)

// Between stores, each hold is a Reserved whose ID identifies the charge and the attempt. A node of an older version
// treats it as a reservation that is never settled, so its charge stays. The fields mean:
//
//   - Least: the most that a refund can return. If Undone is set, the amount that the refund returned.
//   - Settled: the charge is final.
//   - Undone without Least: the attempt gave up its hold.
//
// For a Sync charge, the message that replicates the charge also carries its holds. The message that replicates a
// refund also carries the end of the last hold.

// holdPrefix begins the ID of a Reserved that is a hold. The Round of a hold is holdRound, which is higher than any
// round of a reservation. If the charge was for a reservation, the round of the reservation is added.
const (
	holdPrefix = "\x00="
	holdRound  = 1 << 62
)

// isHold reports whether r is a hold.
func (r *Reserved) isHold() bool { return r.Round >= holdRound && strings.HasPrefix(r.ID, holdPrefix) }

// holdID returns the ID of an attempt's hold on the charge with that name.
func holdID(name uint64, by Attempt) string {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 24), name)
	b = binary.BigEndian.AppendUint64(b, by.Asker)
	b = binary.BigEndian.AppendUint64(b, by.Number)
	return holdPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// readHoldID returns the name and the attempt in a holdID. ok is false if id is not a holdID.
func readHoldID(id string) (name uint64, by Attempt, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(id, holdPrefix))
	if err != nil || len(b) != 24 {
		return 0, by, false
	}
	by.Asker, by.Number = binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])
	return binary.BigEndian.Uint64(b), by, true
}

// A holdChange is a change to a hold that no replica has confirmed. Every message about the bucket includes it until a
// replica confirms one of these messages. The reason is that any message may be the last before a replica becomes the
// holder. The new holder must know which attempts can still give up their charges.
type holdChange struct {
	charge  *charge
	attempt Attempt
	ended   bool
}

// holdChangesMost is how many changes to holds are queued for one key. If there are more, the oldest are dropped, and
// their charges stay.
const holdChangesMost = 1 << 12

// The caller of each unexported method below has locked the shard.

// nameCharge gives c a name, so that other stores can know which attempts hold it.
func (s *Store) nameCharge(c *charge) {
	if c.name == 0 {
		s.linkCharge(c)
		c.name = max(rand.Uint64(), 1)
		c.siblings.listByName(c)
	}
	c.isReplicated = true
}

// queueHold queues a change for replicas: an attempt has a hold on c, or has given it up. It queues nothing if no
// replica can know c.
func (s *Store) queueHold(c *charge, by Attempt) {
	if !c.isReplicated || c.silent || !s.tracks.Load() || s.shardOf(c.part).isFrozen(s.numberOf(c.part)) {
		return
	}
	r := s.find(c.part, c.key.key)
	if r == nil {
		return
	}
	s.markChanged(c.part, r, 0)
	k, ended := c.siblings, c.final || !slices.Contains(c.attempts, by)
	if at := k.findHoldChange(c.name, by); at >= 0 {
		k.changes[at].ended = ended
		return
	}
	if len(k.changes) == holdChangesMost {
		k.changes = slices.Delete(k.changes, 0, holdChangesMost/2)
	}
	k.changes = append(k.changes, holdChange{c, by, ended})
}

// findHoldChange returns the index of the change to an attempt's hold on the charge with that name, -1 if there is none.
func (k *keyCharges) findHoldChange(name uint64, by Attempt) int {
	return slices.IndexFunc(k.changes, func(h holdChange) bool { return h.attempt == by && h.charge.name == name })
}

// confirmHold records that a replica of partition part has received the hold r.
func (s *Store) confirmHold(part int, r *Reserved) {
	name, by, _ := readHoldID(r.ID)
	k := s.findCharges(part, r.Key)
	if k == nil {
		return
	}
	if at := k.findHoldChange(name, by); at >= 0 && k.changes[at].ended == (r.Undone || r.Settled) {
		k.changes = slices.Delete(k.changes, at, at+1)
	}
}

// RetellHolds marks the buckets of partition part that have unconfirmed changes to holds, so that Changes returns them
// again.
func (s *Store) RetellHolds(part int) {
	if !s.hasPartition(part) {
		return
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	all := s.charges[part>>s.width]
	if all == nil || sh.isFrozen(s.numberOf(part)) {
		return
	}
	for _, k := range all.byKey {
		if k.key.number != s.numberOf(part) || len(k.changes) == 0 {
			continue
		}
		if r := s.find(part, k.key.key); r != nil {
			s.markChanged(part, r, lowered) // the end of a hold may have caused a refund
		}
	}
}

// requeueHold queues the hold r, in partition part, again.
func (s *Store) requeueHold(part int, r *Reserved) {
	name, by, _ := readHoldID(r.ID)
	if k := s.findCharges(part, r.Key); k != nil && k.named[name] != nil {
		s.queueHold(k.named[name], by)
	}
}

// clearHoldChanges clears the changes to holds of partition part.
func (s *Store) clearHoldChanges(part int) {
	if all := s.charges[part>>s.width]; all != nil {
		for _, k := range all.byKey {
			if k.key.number == s.numberOf(part) {
				k.changes = nil
			}
		}
	}
}

// pendingHolds returns the unconfirmed changes to holds on charges of r, in shard i. The argument most limits their
// number. If there are more, it returns the newest ones.
func (s *Store) pendingHolds(now Instant, i, most int, r *record) (holds []Reserved) {
	all := s.charges[i]
	if all == nil {
		return nil
	}
	k := all.byKey[s.shardKey(r)]
	if k == nil {
		return nil
	}
	for _, h := range k.changes[max(len(k.changes)-most, 0):] {
		holds = append(holds, s.exportHold(now, h.charge, h.attempt))
	}
	return holds
}

// holdsOfRequest returns the holds on the charge for the request with id. The request's key is that of r, in shard i.
func (s *Store) holdsOfRequest(now Instant, i int, r *record, id string) (holds []Reserved) {
	all := s.charges[i]
	if all == nil || id == "" {
		return nil
	}
	k := all.byKey[s.shardKey(r)]
	if k == nil {
		return nil
	}
	if c := k.named[chargeName(id)]; c != nil && c.isReplicated && !c.final {
		for _, by := range c.attempts {
			holds = append(holds, s.exportHold(now, c, by))
		}
	}
	return holds
}

// exportHold returns an attempt's hold on c in the form that other stores import.
func (s *Store) exportHold(now Instant, c *charge, by Attempt) Reserved {
	r := Reserved{
		Key: c.key.key, ID: holdID(c.name, by), Limit: c.plan.Limit(), Cost: c.plan.Tokens(c.receipt.Units()), Round: holdRound + c.round,
		Left: max(c.until.Sub(now), 1),
	}
	switch {
	case c.refunded:
		r.Undone, r.Least = true, c.givenBack
	case c.final:
		r.Settled, r.Charged = true, r.Cost
	case !slices.Contains(c.attempts, by):
		r.Undone = true
	default:
		if rec := s.find(c.part, r.Key); rec != nil && countsAlike(s.plans.at(rec.plan()), c.plan) {
			r.Debt = s.owed(now, c.part>>s.width, rec)
			r.Least = rec.bucket.Slack(now, c.plan, c.receipt, s.loweredSince(now, rec, c, refundsRead))
		}
	}
	return r
}

// exportHolds returns the holds on charges of partition part that attempts may still give up. Even an old hold is
// among them, because the node that gives it up may have been paused, or may not have reached the holder.
func (s *Store) exportHolds(now Instant, part int) (holds []Reserved) {
	all := s.charges[part>>s.width]
	if all == nil {
		return nil
	}
	for c := range all.queue.all() {
		if c.part != part || c.final || c.until < now {
			continue
		}
		s.nameCharge(c)
		for _, by := range c.attempts {
			holds = append(holds, s.exportHold(now, c, by))
		}
	}
	return holds
}

// importHold imports the hold r, in partition part, under the plan with that number.
func (s *Store) importHold(now Instant, part int, number planNumber, r *Reserved) {
	name, by, ok := readHoldID(r.ID)
	if !ok {
		return
	}
	var c *charge
	if k := s.findCharges(part, r.Key); k != nil {
		c = k.named[name]
	}
	if round := r.Round - holdRound; c != nil && !c.final && round > c.round && c.round > 0 {
		c.final, c.refunded = true, true // the ID is reserved anew, and the message with the refund is late or lost
	}
	switch {
	case c != nil && !c.final && r.Round > holdRound && r.Round-holdRound < c.round: // a hold of an earlier round
	case r.Settled:
		if c != nil {
			c.final = true
		}
	case r.Undone && c == nil:
		s.importUnknownEnd(now, part, number, name, by, r)
	case r.Undone:
		if c.recordGivenUp(by); !c.final {
			c.importGivenUp(by, r.Least)
		}
	case c != nil && slices.Contains(c.gaveUp, by) && s.charges[part>>s.width].merging[s.numberOf(part)] == nil: // a later message arrived first
	case c == nil || c.refunded: // the imported copy still owes the tokens that were refunded here
		s.importNewCharge(now, part, number, name, by, r)
	case !c.final:
		if !slices.Contains(c.attempts, by) {
			c.attempts = append(c.attempts, by)
			c.listImportedHold(by)
		}
		c.until = max(c.until, now+Instant(min(r.Left, unnamedFor)))
		s.confirmInBothCopies(now, c, r.Least)
	}
}

// importGivenUp records that an attempt gave up its hold on c at the partition's holder. If that was the last hold,
// the holder refunded units. The bucket here does not owe them, because its state was replaced.
func (c *charge) importGivenUp(by Attempt, units int64) {
	if at := slices.Index(c.attempts, by); at >= 0 {
		c.attempts = slices.Delete(c.attempts, at, at+1)
		c.unlistImportedHold(by)
	}
	if len(c.attempts) == 0 {
		c.final, c.refunded = true, true
	}
	if there := &c.siblings.there; units > 0 { // these tokens count as refunded, and not as forgotten
		tokens := min(c.plan.TokensUp(units), there.forgotten)
		there.forgotten -= tokens
		there.given += tokens
	}
}

// importUnknownEnd remembers that an attempt gave up a charge that is unknown here. The message with that charge may
// still arrive.
func (s *Store) importUnknownEnd(now Instant, part int, number planNumber, name uint64, by Attempt, r *Reserved) {
	c := &charge{
		key: s.openCharges(part, r.Key).key, part: part, name: name, plan: s.plans.at(number),
		until: now + Instant(min(r.Left, unnamedFor)), imported: true, final: true, refunded: true,
	}
	c.recordGivenUp(by)
	s.addCharge(now, c)
}

// importNewCharge adds a charge that is unknown here, with the attempt's hold r on it.
func (s *Store) importNewCharge(now Instant, part int, number planNumber, name uint64, by Attempt, r *Reserved) {
	k := s.openCharges(part, r.Key)
	c := &charge{
		key: k.key, part: part, name: name, plan: s.plans.at(number), until: now + Instant(min(r.Left, unnamedFor)),
		round: r.Round - holdRound, isReplicated: true, imported: true, attemptRoom: [1]Attempt{by},
	}
	c.attempts = c.attemptRoom[:]
	s.addCharge(now, c)
	c.listImportedHold(by)
	s.importReceipt(now, c, r)
}

// ImportedHolds returns the attempts that hold charges of key which another store has made, with the tokens that each of them may
// still get back. The key is in partition part. The result is nil if there are none.
func (s *Store) ImportedHolds(now Instant, part int, key string) (tokens map[Attempt]int64) {
	if !s.hasPartition(part) {
		return nil
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	k := s.findCharges(part, key)
	if k == nil {
		return nil
	}
	for by, charges := range k.imported {
		for _, c := range charges {
			if c.final || c.until < now {
				continue
			}
			if tokens == nil {
				tokens = make(map[Attempt]int64)
			}
			tokens[by] += int64(c.plan.TokensUp(c.receipt.Units()))
		}
	}
	return tokens
}

// listImportedHold records that Cancel has to find c for the given attempt. c must have keyCharges.
func (c *charge) listImportedHold(by Attempt) {
	k := c.siblings
	if k.imported == nil {
		k.imported = make(map[Attempt][]*charge)
	}
	k.imported[by] = append(k.imported[by], c)
}

// unlistImportedHold undoes listImportedHold. It does nothing if the hold is not listed.
func (c *charge) unlistImportedHold(by Attempt) {
	k := c.siblings
	if k == nil {
		return
	}
	switch all := k.imported[by]; {
	case !slices.Contains(all, c):
	case len(all) == 1:
		delete(k.imported, by)
	default: // a copy, because Cancel may be reading the list
		k.imported[by] = slices.DeleteFunc(slices.Clone(all), func(o *charge) bool { return o == c })
	}
}

// importReceipt sets the receipt of c from r, a hold on c. If the bucket owes more than r.Debt, it comes from a copy
// without the charge, and there will be no refund.
func (s *Store) importReceipt(now Instant, c *charge, r *Reserved) {
	c.credits, c.receipt = c.siblings.there, new(limit.Bucket).ReceiptOf(now, c.plan, c.plan.Units(r.Cost), 0)
	i, rec := c.part>>s.width, s.find(c.part, r.Key)
	if rec == nil || !countsAlike(s.plans.at(rec.plan()), c.plan) {
		return
	}
	owes, least := s.owed(now, i, rec), r.Least
	if owes > r.Debt {
		return
	}
	if m := s.charges[i].merging[c.key.number]; m != nil {
		if owed, ok := m.owed[c.key]; ok {
			c.inOneCopy, least = true, min(least, owes-owed)
		}
	}
	c.receipt = rec.bucket.ReceiptOf(now, c.plan, c.plan.Units(r.Cost), least)
}

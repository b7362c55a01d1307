package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/noriahq/noria/ring"
)

// This file tracks what each node has received of each partition, from the messages that it has
// accepted. A new holder may lack only the changes that no available node had received, and may
// start cold only if the copies that it needs are unavailable.

// A stamp orders the changes and copies of a run.
type stamp uint64

func (s *sim) nextStamp() stamp {
	s.stamps++
	return s.stamps
}

// A receipt says that a node has had a key's changes up to a stamp.
type receipt struct {
	at   stamp  // when the node got them
	key  string // "" for all keys of the partition
	id   string // of a reservation, which travels apart from the others of its key
	upTo stamp
}

// A simCopy is what one node has received of one partition, in order.
type simCopy struct {
	receipts   []receipt
	newestFull stamp // of any full copy, including those that the node has released
	newest     stamp // of any change or copy
	heldUntil  stamp // the last one that it made as the holder

	passedTo *simNode // the target that took its frozen buckets, without becoming the holder
}

// hasDroppedReplica reports whether pl made to, the next heir, drop a replica that may have missed changes.
func hasDroppedReplica(from, to *simNode, pl *Parcel) bool {
	q, former := &to.core.parts[pl.Partition], from.core.parts[pl.Partition].replication.get().formerHeir
	return pl.fillSeq > 0 && former != nil && former.id != to.id &&
		q.state == absent && !q.saved().get().Exists() && q.replica.get().FullSeq() == 0
}

func (c *simCopy) add(r receipt) {
	c.receipts, c.newest = append(c.receipts, r), max(c.newest, r.upTo)
	if r.key == "" {
		c.newestFull = max(c.newestFull, r.upTo)
	}
}

func (c *simCopy) has(change *simChange) bool {
	for _, r := range slices.Backward(c.receipts) {
		if r.at < change.stamp {
			break
		}
		if r.upTo >= change.stamp && (r.key == "" || r.key == change.key.name && r.id == change.id) {
			return true
		}
	}
	return false
}

// contents returns the fewest receipts that describe c.
func (c *simCopy) contents() []receipt {
	all := []receipt{{}}
	for _, r := range slices.Backward(c.receipts) {
		switch {
		case r.at < all[0].upTo:
			return all
		case r.key == "":
			all[0].upTo = max(all[0].upTo, r.upTo)
		default:
			all = append(all, r)
		}
	}
	return all
}

// A simPartition is the checkers' knowledge of a partition.
type simPartition struct {
	holder  *simNode // the latest
	changes []*simChange

	confirmedAlone stamp // the last sync change of a holder that saw no member to keep a replica

	isMarked      bool       // it has had a cold mark
	losses        int        // cold starts and split brains
	missing       []*simNode // whose copies the cold starts lacked
	appearsLost   bool       // they seemed to have exited
	isDiscarded   bool       // a leaver has reported its loss
	wasOutlived   bool       // it started cold from a copy that an exited quorum may have replaced
	hasFailedOver bool       // copies of different holders may have been merged
	hasSplit      bool       // two nodes may have decided since they last had one copy

	involvedAt map[*simNode]time.Duration // when each node was last its holder, heir or next holder
	vacancy    vacancy
}

// hasLostCopies reports whether a process with a missing copy has ended, or seemed to. Others only need time.
func (p *simPartition) hasLostCopies() bool {
	return p.appearsLost || slices.ContainsFunc(p.missing, func(n *simNode) bool { return !n.alive && (!n.hasLeft || p.isDiscarded) })
}

// A simChange is an async change that a failover may lose.
type simChange struct {
	key    *simKey
	id     string // as in receipt
	by     *simNode
	stamp  stamp
	isLost bool
	onLost func()
}

// stampHeld records that n, the holder, has everything so far.
func (s *sim) stampHeld(n *simNode, p ring.Partition) stamp {
	c := &n.copies[p]
	c.heldUntil, c.passedTo = s.nextStamp(), nil
	c.add(receipt{at: c.heldUntil, upTo: c.heldUntil})
	return c.heldUntil
}

// recordChange tracks a change that n has just made. It calls onLost if a later holder may lack it.
func (s *sim) recordChange(n *simNode, k *simKey, id string, onLost func()) *simChange {
	c := &simChange{key: k, id: id, by: n, stamp: s.stampHeld(n, k.part), onLost: onLost}
	s.parts[k.part].changes = append(s.parts[k.part].changes, c)
	s.traceKey(k.part, k.name, "%s makes change %d", n.id, c.stamp)
	s.excuses.count(unreplicated, false)
	if s.excuses.count(splitBrain, s.isSplit(k.part)) {
		c.lose()
	}
	return c
}

func (c *simChange) lose() {
	c.isLost = true
	c.onLost()
}

// A transfer identifies the parcels of one full copy.
type transfer struct {
	from  *simNode
	kind  Kind
	part  ring.Partition
	round uint64
}

// contentsOf returns what each parcel of msg tells its receiver. A full copy counts once it is complete.
func (s *sim) contentsOf(n *simNode, msg *Message) (all [][]receipt) {
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		var contents []receipt
		if pl.Chunks > 0 && n.holds[pl.Partition] {
			s.stampHeld(n, pl.Partition)
		}
		if pl.Chunks > 0 {
			contents = n.copies[pl.Partition].contents()
		}
		for _, c := range pl.Changes {
			upTo := n.copies[pl.Partition].heldUntil
			contents = append(contents, receipt{key: c.Key, upTo: upTo})
			for _, r := range c.Reserved {
				contents = append(contents, receipt{key: c.Key, id: r.ID, upTo: upTo})
			}
		}
		all = append(all, contents)
	}
	return all
}

// tell passes a message to a node, and records what that has accepted.
func (s *sim) tell(from, to *simNode, msg *Message, contents [][]receipt) *Reply {
	var wasFull [simPartitions]bool
	for i := range msg.Parts {
		wasFull[msg.Parts[i].Partition] = to.core.parts[msg.Parts[i].Partition].replica.get().FullSeq() > 0
	}
	r := to.core.Receive(s.clock(to), from.id, msg)
	s.traceParcels(from, to, msg)
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		p, c := pl.Partition, &to.copies[pl.Partition]
		if msg.Kind == Release && r.Known && !to.hasCopy(p) {
			c.receipts = nil
		}
		isTaken := slices.Contains(r.Taken, p) || msg.Kind == Replicate && r.Confirms(p)
		if isTaken && msg.Kind == Replicate && wasFull[p] && c.newestFull > 0 && hasDroppedReplica(from, to, pl) {
			c.receipts, c.newestFull = nil, 0
		}
		isRefused := !isTaken && !slices.Contains(r.Partial, p) && !(msg.isEvacuation && r.Known)
		if isRefused || pl.Chunks > 0 && !to.addChunk(transfer{from, msg.Kind, p, pl.Round}, pl) || !isTaken {
			continue
		}
		if msg.Kind == Handoff && pl.Stale && from == s.parts[p].holder {
			from.copies[p].passedTo = to
		}
		for _, got := range contents[i] {
			got.at = s.nextStamp()
			c.add(got)
		}
	}
	return r
}

// addChunk reports whether all chunks of t have arrived.
func (n *simNode) addChunk(t transfer, pl *Parcel) bool {
	if n.chunks[t] == nil {
		n.chunks[t] = map[int]bool{}
	}
	n.chunks[t][pl.Chunk] = true
	return len(n.chunks[t]) >= pl.Chunks
}

func (n *simNode) hasCopy(p ring.Partition) bool {
	q := &n.core.parts[p]
	return q.state != absent || q.replica.get().Exists() || q.saved().get().Exists()
}

// inheritCopies gives n what d has of its last node's copies. A tick journals all changes.
func (n *simNode) inheritCopies(d *simDisk) {
	was, until := d.last, d.last.tickStamp
	if len(d.buffered) > 0 || !d.isIntact {
		until = min(until, d.writtenUntil)
	}
	for p := range n.copies {
		for _, r := range was.copies[p].receipts {
			if r.at <= until {
				n.copies[p].add(r)
			}
		}
		n.inherited[p] = n.copies[p].newest
	}
}

// isAvailable reports whether a failover at n could ask o.
func (s *sim) isAvailable(o, n *simNode) bool {
	m, ok := n.view[o.id]
	return o.alive && ok && m.Boot == o.boot && !m.Gateway && (o == n || n.core.members[o.id] != nil)
}

// checkCopies judges the copies from which n has begun to hold p.
func (s *sim) checkCopies(n *simNode, p ring.Partition, wasHandoff bool) {
	part := &s.parts[p]
	_, isCold := n.store.Cold(int(p))
	missing := s.missingCopies(n, p)
	isOutlived := isCold && s.hasOutlivedCopy(p)
	part.wasOutlived = part.wasOutlived || isOutlived
	if isOutlived && len(missing) == 0 { // the mark is justified, but all spend must count
		s.startCold(p)
	} else if isCold && !part.isMarked && len(missing) == 0 {
		s.fail("%s takes partition %d for lost, although a complete copy was available%s", n.id, p, s.describe(p))
	}
	part.isMarked = part.isMarked || isCold
	isLoss := isCold && len(missing) > 0
	if !wasHandoff && part.holder != nil {
		s.excuses.count(lostCopies, isLoss)
		part.hasFailedOver = true
	}
	if isLoss {
		s.trace("partition %d starts cold", p)
		part.losses++
		part.missing, part.appearsLost = append(part.missing, missing...), part.appearsLost || s.now < s.evidence.firewallUntil
		s.startCold(p)
	}
	for _, c := range part.changes {
		// A key that starts empty needs no copy, so it may lack only what no heir had received.
		startsEmpty := isLoss && c.key.startsEmpty()
		has := func(o *simNode) bool {
			return (s.isAvailable(o, n) || startsEmpty && o != c.by) && o.copies[p].has(c)
		}
		switch {
		case c.isLost:
		case isLoss && !startsEmpty:
			c.lose()
		case !slices.ContainsFunc(s.started, has), s.isBehindHeir(c, has):
			s.excuses[unreplicated].excused++
			c.lose()
		}
	}
	part.holder = n
	s.stampHeld(n, p)
}

// isBehindHeir reports whether c is available only from its crashed holder's disk, and a replica has
// reached that disk's last change. The replica then wins, or it would lose confirmed refunds and resets.
// That loses "what the heir had not received", as if the holder had returned after the failover.
func (s *sim) isBehindHeir(c *simChange, has func(*simNode) bool) bool {
	p, restarted := c.key.part, s.nodes[c.by.id]
	return restarted != c.by && !slices.ContainsFunc(s.started, func(o *simNode) bool { return o != restarted && has(o) }) &&
		slices.ContainsFunc(s.alive, func(o *simNode) bool {
			return o != restarted && o.copies[p].newestFull > 0 && o.copies[p].newest >= restarted.inherited[p]
		})
}

// hasOutlivedCopy reports whether an outlived node has a copy of p, or has left after passing one on.
func (s *sim) hasOutlivedCopy(p ring.Partition) bool {
	return slices.ContainsFunc(s.started, func(o *simNode) bool {
		hasPassedOn := o.evacuatedTo != nil || o.copies[p].passedTo != nil
		return o.copies[p].newest > 0 && (o.leftOutlived && hasPassedOn || o.alive && s.isOutlived(o))
	})
}

// isOutlived reports whether n has stalled, and a quorum of the voters has exited before responding
// again, or has been removed while silent. It receives the same messages whether or not they replaced its copies.
func (s *sim) isOutlived(n *simNode) bool {
	running := func(v *simNode) bool { return v.alive && !s.mayAppearExited(v) && n.core.voters.Votes(v.id) }
	return n.wasOutlived || len(slices.DeleteFunc(slices.Clone(n.unheard), running)) > n.votersAtStall/2
}

// recordStall records the voters that n knows as it begins to stall.
func (s *sim) recordStall(n *simNode) {
	n.votersAtStall = n.core.Size()
	for _, r := range n.core.voters.Incarnations() {
		if v := s.nodes[r.ID]; v != n && !slices.Contains(n.unheard, v) {
			n.unheard = append(n.unheard, v)
		}
	}
}

func (s *sim) onHeard(n, voter *simNode) {
	n.wasOutlived = s.isOutlived(n) // a late response does not undo n's conclusion
	n.unheard = slices.DeleteFunc(n.unheard, func(v *simNode) bool { return v == voter })
	if len(n.unheard) <= n.votersAtStall/2 {
		n.unheard = nil
	}
}

// missingCopies returns the nodes whose absence justifies a cold start at n, if any. They are the last
// holder, and all with a full copy that is as new as any available one.
func (s *sim) missingCopies(n *simNode, p ring.Partition) (missing []*simNode) {
	holder, newest := s.parts[p].holder, stamp(0)
	for _, o := range s.started {
		if !s.isMissing(o, n, p) {
			newest = max(newest, o.copies[p].newestFull)
		}
	}
	for _, o := range s.started {
		if c := &o.copies[p]; o != holder && s.isMissing(o, n, p) && c.newestFull > 0 && c.newest >= newest {
			missing = append(missing, o)
		}
	}
	hasOtherSide := s.parts[p].losses > 0 && s.allowsSplitBrain() // neither side's copy is complete
	if holder == nil || !s.isMissing(holder, n, p) || len(missing) == 0 && newest > s.parts[p].confirmedAlone && !hasOtherSide {
		return nil
	}
	return append(missing, holder)
}

// isMissing reports whether n cannot get o's copy of p. A node that has left must have passed it on, unless
// the loss of p was reported, a silent node has a copy, or it saw no other place for a replica.
func (s *sim) isMissing(o, n *simNode, p ring.Partition) bool {
	next, isKept := s.nodes[o.id], slices.ContainsFunc(s.alive, func(k *simNode) bool { return k.hasCopy(p) && !s.isAvailable(k, n) })
	switch {
	case s.isAvailable(o, n), o.disk != nil && next.disk == o.disk && o.disk.isIntact && s.isAvailable(next, n):
		return false
	case !o.hasLeft, o.missedDeadline && (s.parts[p].isDiscarded || isKept), o != s.parts[p].holder && o.dropsReplicas:
		return true
	}
	taker := cmp.Or(o.copies[p].passedTo, o.evacuatedTo)
	return taker != nil && s.isMissing(taker, n, p)
}

// isSplit reports whether p has a split brain that is permitted, or whose copies have yet to merge.
func (s *sim) isSplit(p ring.Partition) bool {
	part, copies := &s.parts[p], 0
	if !s.allowsSplitBrain() {
		part.hasSplit = false
		return false
	}
	for _, n := range s.alive {
		if q := &n.core.parts[p]; q.state != absent || q.saved().get().Exists() {
			copies++
		}
	}
	if !part.hasSplit && s.countSides(p) > 1 {
		part.hasSplit = true
		part.losses++
	}
	part.hasSplit = part.hasSplit && copies > 1
	return part.hasSplit
}

// countSides counts the holders of p. It includes a deciding node that no holder sees, and that is about
// to serve its frozen buckets again.
func (s *sim) countSides(p ring.Partition) int {
	holders := s.holdersOf(p)
	sides := len(holders)
	for _, n := range s.alive {
		sees := func(id ring.Member) bool { return s.isAvailable(n, s.nodes[id]) }
		if n.core.parts[p].state == stale && n.core.rings.isTarget(int(p)) && n.core.Decides(s.clock(n)) && !slices.ContainsFunc(holders, sees) {
			sides++
		}
	}
	return sides
}

// expectReplication verifies the bound on what a crash loses with async durability.
func (s *sim) expectReplication(c *simChange) {
	p, at := c.key.part, s.now
	hasHeir := func() bool { return c.by.core.rings.heirOf(int(p)) != nil }
	if !s.isLosslessSince(at) || !hasHeir() || c.key.limit.Lendable() { // the last may refill first
		return
	}
	s.after(2*simTick+2*s.net.delay+s.net.replicaDelay, func() {
		isReplicated := slices.ContainsFunc(s.started, func(o *simNode) bool { return o != c.by && o.copies[p].has(c) })
		if !isReplicated && hasHeir() && !s.wasTouched(c.by, p, at) {
			s.fail("no other node has the change that %s made to %s, partition %d, at %v%s", c.by.id, c.key.name, p, at, s.describe(p))
		}
	})
}

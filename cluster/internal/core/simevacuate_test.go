package core

import (
	"slices"
	"time"
)

// A simDrain models cluster.Node.Leave with a deadline, and package evacuation.
type simDrain struct {
	*sim
	node       *simNode
	evacuation Evacuation
	deadline   time.Duration
}

func (s *sim) drainWithin(n *simNode, timeout time.Duration) {
	d := &simDrain{sim: s, node: n, evacuation: EvacuationOf(n.core), deadline: s.now + timeout}
	s.trace("%s leaves within %v", n.id, timeout)
	s.openFaults++
	n.draining = true
	s.runAt(n, func() {
		d.evacuation.RejectOthers()
		n.view[n.id] = n.member()
		s.announce(n)
		d.poll(d.deadline-timeout/2, d.isHandedOff, d.sendCopies)
	})
}

// poll calls then once isDone, or at the given time.
func (d *simDrain) poll(until time.Duration, isDone func() bool, then func()) {
	d.runAt(d.node, func() {
		done := d.now >= until || isDone()
		d.sendOutbox(d.node)
		if done {
			then()
			return
		}
		d.after(simTick, func() { d.poll(until, isDone, then) })
	})
}

func (d *simDrain) isHandedOff() bool {
	c := d.node.core
	return c.Drained() && !c.MustStay() || len(d.receivers()) == 0 && !d.evacuation.HasSilentHolder(d.clock(d.node))
}

// receivers returns the staying members, with those in the view before the missing ones.
func (d *simDrain) receivers() (all []*simNode) {
	n := d.node
	for _, id := range sortedKeys(n.view) {
		if !n.view[id].Draining {
			all = append(all, d.nodes[id])
		}
	}
	for _, r := range n.core.Absent(d.clock(n)) {
		if o := d.nodes[r.ID]; o.alive && !o.draining && !slices.Contains(all, o) {
			all = append(all, o)
		}
	}
	return all
}

// deliver offers messages to another receiver every second, until one takes all or time is up.
func (d *simDrain) deliver(pack func() (all []*Message, copies int), then func(isTaken bool)) {
	isTaken, attempts, next := false, 0, d.now
	d.poll(d.deadline, func() bool {
		if all := d.receivers(); !isTaken && d.now >= next && len(all) > 0 {
			messages, copies := pack()
			pending := len(messages)
			for _, msg := range messages {
				d.request(all[attempts%len(all)], msg, func(r *Reply) {
					pending, copies = pending-1, copies-len(r.Taken)
					isTaken = isTaken || pending == 0 && copies == 0
				})
			}
			isTaken, attempts, next = len(messages) == 0, attempts+1, d.now+time.Second
		}
		return isTaken
	}, func() { then(isTaken) })
}

// request calls then if the receiver accepts msg.
func (d *simDrain) request(to *simNode, msg *Message, then func(*Reply)) {
	from, wire, contents := d.node, msg.Append(nil), d.contentsOf(d.node, msg)
	if delay, ok := d.travel(from.id, to.id); ok {
		d.after(delay, func() {
			d.runAt(to, func() {
				msg := d.decode(wire)
				r := d.reencodeReply(d.tell(from, to, msg, contents))
				if len(r.Taken) > 0 {
					from.evacuatedTo = to
				}
				if r.Known && !to.draining {
					d.onResignations(msg, to)
				}
				to.disk.commit()
				d.sendOutbox(to)
				if back, ok := d.travel(to.id, from.id); ok && r.Known {
					d.after(back, func() { then(r) })
				}
			})
		})
	}
}

func (d *simDrain) onResignations(msg *Message, to *simNode) {
	if msg.resigns {
		d.node.resignedTo = to
	}
	for _, r := range msg.Exited {
		d.nodes[r.ID].resignedTo = to
	}
}

// hasRenounced reports whether a member that has not left knows of n's resignation.
func (n *simNode) hasRenounced() bool { return n.resignedTo != nil && !n.resignedTo.hasLeft }

func (d *simDrain) sendCopies() {
	n := d.node
	n.dropsReplicas = n.core.rings.countStaying() < 2
	if all, _ := d.evacuation.Remaining(); len(all) == 0 {
		d.poll((d.now+d.deadline)/2, func() bool { return n.core.Resign(d.clock(n)) }, d.sendResignation)
		return
	}
	d.trace("%s evacuates", n.id)
	d.slowness.evacuated++
	d.deliver(func() (all []*Message, copies int) {
		for queue, _ := d.evacuation.Remaining(); len(queue) > 0; {
			messages, count, rest := d.evacuation.Pack(d.clock(n), queue)
			all, copies, queue = append(all, messages...), copies+count, rest
		}
		msg, _ := d.resignation()
		return append(all, d.evacuation.LastMessages(msg)...), copies
	}, func(isTaken bool) {
		if !isTaken {
			lost := d.evacuation.Abandon(d.clock(n)) // Leave reports these
			d.trace("%s discards partitions %v", n.id, lost)
			n.missedDeadline = true
			for _, p := range lost {
				d.parts[p].isDiscarded = true
			}
		}
		n.core.Resign(d.clock(n))
		d.sendResignation()
	})
}

func (d *simDrain) resignation() (msg *Message, isDone bool) {
	n := d.node
	msg, isDone = d.evacuation.Resignation(d.clock(n))
	d.slowness.hasSealed = d.slowness.hasSealed || n.core.sealed
	if n.disk != nil && !n.core.voters.Votes(n.id) {
		n.disk.since = n.boot + 1 // its next run has no vote
	}
	return msg, isDone
}

func (d *simDrain) sendResignation() {
	var msg *Message
	d.poll(d.deadline-(d.deadline-d.now)/10, func() (isDone bool) {
		msg, isDone = d.resignation()
		return isDone
	}, func() {
		if len(d.evacuation.LastMessages(msg)) == 0 {
			d.exit()
			return
		}
		if msg != nil {
			d.trace("%s renounces its vote", d.node.id)
			d.slowness.renounced++
		}
		d.deliver(func() ([]*Message, int) { return d.evacuation.LastMessages(msg), 0 }, func(bool) { d.exit() })
	})
}

// passOnWatermarks is the part of sendResignation that applies to a leaver without a deadline. It takes no time.
func (s *sim) passOnWatermarks(n *simNode) {
	d := &simDrain{sim: s, node: n, evacuation: EvacuationOf(n.core)}
	receivers := d.receivers()
	i := slices.IndexFunc(receivers, func(o *simNode) bool { return o.alive && s.now >= o.paused && s.reaches(n.id, o.id) })
	if i < 0 || s.now < n.paused {
		return
	}
	for _, msg := range d.evacuation.LastMessages(nil) {
		if s.tell(n, receivers[i], s.decode(msg.Append(nil)), s.contentsOf(n, msg)).Known && !receivers[i].draining {
			d.onResignations(msg, receivers[i])
		}
		receivers[i].disk.commit()
	}
}

func (d *simDrain) exit() {
	n := d.node
	d.trace("%s has left", n.id)
	d.openFaults--
	n.disk.commit()
	d.setFault(&n.faultyUntil, true)
	n.hasLeft, n.leftOutlived = true, d.isOutlived(n)
	d.stopNode(n, true)
	for _, o := range d.alive {
		d.forgetLater(o, n, d.gossipDelay(), true)
	}
}

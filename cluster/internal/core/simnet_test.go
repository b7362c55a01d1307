package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// This file is the simulator's network.

// travel returns how long a message takes, and whether it arrives.
func (s *sim) travel(from, to ring.Member) (time.Duration, bool) {
	d := s.net.delay/2 + s.randomTime(s.net.delay+1)
	if s.rng.Float64() < s.net.spike {
		d *= time.Duration(1 + s.rng.IntN(60))
	}
	if s.kind == slowNodes {
		d = s.streamDelay(from, to, d)
	}
	if s.isRelayed(from, to) {
		return d + s.net.delay, s.rng.Float64() >= s.net.loss
	}
	return d, s.rng.Float64() >= s.net.loss && !s.blocked[[2]ring.Member{from, to}]
}

// sendOutbox must follow every call into the core.
func (s *sim) sendOutbox(n *simNode) {
	s.checkHolds(n)
	for _, o := range n.core.Outbox() {
		s.deliver(n, o)
	}
	if fences := n.core.roster.Fences(); !n.hasExtended && fences.Own() > timing.Fence {
		s.trace("%s extends its fence to %v", n.id, fences.Own())
		n.hasExtended = true
		s.slowness.extended++
	}
	s.checkVoters(n)
	if err := checkPartitions(n.core); err != nil {
		s.fail("%v", err)
	}
}

func (s *sim) deliver(n *simNode, o Envelope) { s.deliverThen(n, o, func(*Reply) {}) }

// deliverThen passes the reply, or nil, to then.
func (s *sim) deliverThen(n *simNode, o Envelope, then func(r *Reply)) {
	s.hashIn(uint64(s.now), uint64(o.To[0]), uint64(o.Msg.Kind), uint64(len(o.Msg.Wanted)), uint64(len(o.Msg.Parts)))
	to := s.nodes[o.To]
	done, sentAt := false, s.now
	finish := func(r *Reply) {
		if done {
			return
		}
		s.runAt(n, func() {
			if !done {
				done = true
				if r != nil && r.Known && sentAt >= n.paused && n.core.members[o.To] != nil {
					s.onHeard(n, to)
				}
				n.core.Done(s.clock(n), o, r)
				s.sendOutbox(n)
				then(r)
			}
		})
	}
	if o.Msg.NeedsCommit() {
		n.disk.commit()
	}
	d, ok := s.travel(n.id, o.To)
	if !to.alive && to.refuses {
		s.after(2*d, func() { finish(nil) })
		return
	}
	if s.net.replicaDelay > 0 && o.Msg.Kind == Replicate && len(o.Msg.Parts) > 0 && o.Msg.Parts[0].Chunks > 0 {
		d += s.randomTime(s.net.replicaDelay + 1)
	}
	timeout := messageTimeout
	if s.kind == slowNodes && ok { // the simulator does not model TCP's retransmissions
		timeout = timing.MaxFence
	}
	s.after(timeout, func() { finish(nil) })
	sent, wire := s.now, o.Msg.Append(nil) // the core may reuse o.Msg before a late copy arrives
	s.hashIn(xxhash.Sum64(wire))
	contents := s.contentsOf(n, o.Msg)
	arrive := func() {
		s.runAt(to, func() {
			msg := s.decode(wire)
			s.recordTransit(n, to, msg, s.now-sent)
			s.recordMerge(to, msg, s.now-sent)
			r := s.tell(n, to, msg, contents)
			s.countHandoff(msg, r)
			isRefused := (msg.IsAwaited() || msg.HasCopies()) && !to.disk.commit() && msg.IsAwaited()
			s.sendOutbox(to)
			if back, ok := s.travel(o.To, n.id); ok && !isRefused {
				s.after(back, func() { finish(s.reencodeReply(r)) })
			} else if s.kind == slowNodes {
				s.after(messageTimeout, func() { finish(nil) })
			}
		})
	}
	if ok {
		s.after(d, arrive)
	}
	if s.rng.Float64() < s.net.duplicate {
		d, ok := s.travel(n.id, o.To)
		if ok {
			s.after(d+s.randomTime(3*time.Second), arrive)
		}
	}
}

// traceKey traces an event of -key, in -partition.
func (s *sim) traceKey(p ring.Partition, key, format string, args ...any) {
	if s.keepTrace && int(p) == *tracedPartition && key == *tracedKey {
		s.traceLines = append(s.traceLines, fmt.Sprintf("%8v %s", s.now.Round(time.Millisecond), fmt.Sprintf(format, args...)))
	}
}

// traceParcels traces the messages about -partition, with the entries of -key.
func (s *sim) traceParcels(from, to *simNode, msg *Message) {
	for _, pl := range msg.Parts {
		if !s.keepTrace || int(pl.Partition) != *tracedPartition {
			continue
		}
		line := fmt.Sprintf("%8v %s to %s: kind %d #%d, term %x round %d, chunk %d of %d, stale %v cold %v",
			s.now.Round(time.Millisecond), from.id, to.id, msg.Kind, msg.Round, pl.Term, pl.Round, pl.Chunk, pl.Chunks, pl.Stale, pl.Cold)
		states := slices.Clone(pl.States)
		for _, c := range pl.Changes {
			states = append(states, c.State)
		}
		for _, st := range states {
			if st.Key == *tracedKey {
				line += fmt.Sprint(", debt ", st.Debt)
			}
		}
		for _, r := range pl.Reserved {
			if r.Key == *tracedKey {
				line += fmt.Sprintf(", %q costs %d (settled %v at %d)", r.ID, r.Cost, r.Settled, r.Charged)
			}
		}
		s.traceLines = append(s.traceLines, line)
	}
}

func (s *sim) countHandoff(msg *Message, r *Reply) {
	if msg.Kind != Handoff || len(r.Taken)+len(r.Partial) == 0 {
		return
	}
	s.handoffs++
	if slices.ContainsFunc(r.Partial, func(p ring.Partition) bool { return !slices.Contains(r.Taken, p) }) {
		s.splitHandoffs++
	}
}

// recordMerge accounts for refill lost in transit, if the receiver already holds the
// partition and will still merge msg.
func (s *sim) recordMerge(to *simNode, msg *Message, d time.Duration) {
	for i := range msg.Parts {
		pl := &msg.Parts[i]
		q := &to.core.parts[pl.Partition]
		isLateHandoff := msg.Kind == Handoff && pl.Round == q.claimRound && pl.Round != q.accepted.get().round
		if isMerged := isLateHandoff || msg.Kind == Merge && pl.Chunks > 0; !isMerged || q.state != holding {
			continue
		}
		for _, k := range s.keys {
			if k.part == pl.Partition {
				k.checker.loseRefill(d)
			}
		}
	}
}

// decode returns a message that is valid until the next call.
func (s *sim) decode(wire []byte) *Message {
	got, err := s.decoder.ReadMessage(wire)
	if err != nil {
		s.fail("%x: %v", wire, err)
	}
	return got
}

func (s *sim) reencodeReply(r *Reply) *Reply {
	s.buf = r.Append(s.buf[:0])
	s.hashIn(xxhash.Sum64(s.buf))
	got, err := ReadReply(s.buf)
	if err != nil {
		s.fail("%+v: %v", r, err)
	}
	return got
}

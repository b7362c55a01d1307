package quorum

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

const extended = 8 * time.Second

// slowCluster returns five nodes that see each other. The first requests an extension.
func slowCluster() *chaosCluster {
	s := newChaosCluster(0)
	s.setView(s.nodes...)
	s.exchange(s.nodes...)
	own := &s.nodes[0].table.fences.own
	own.measured = extended
	own.updateRequest()
	return s
}

func (s *chaosCluster) setView(nodes ...*node) {
	var peers []Peer
	for _, n := range nodes {
		peers = append(peers, n.Peer)
	}
	for _, n := range nodes {
		n.table.View(s.now, peers)
	}
}

// exchange lets 100 ms pass, in which the nodes send each other heartbeats.
func (s *chaosCluster) exchange(nodes ...*node) {
	s.exchangeWith(Local{ViewsAgree: true, MayExtend: true}, nodes...)
}

func (s *chaosCluster) exchangeWith(local Local, nodes ...*node) {
	s.now += bucket.Instant(100 * time.Millisecond)
	for _, from := range nodes {
		for _, to := range nodes {
			if from != to {
				to.agreement.Observe(s.now, from.ID, from.agreement.Status(to.ID))
				status := to.agreement.Status(from.ID)
				from.agreement.Observe(s.now, to.ID, status)
				from.agreement.Confirm(to.ID, s.now, status)
			}
		}
		from.agreement.Advance(s.now, local)
	}
}

func (s *chaosCluster) sync(nodes ...*node) {
	for _, n := range nodes {
		n.saved = n.unsaved
		n.agreement.Saved(n.seq)
	}
}

func (s *chaosCluster) grant(t *testing.T) {
	t.Helper()
	for range 3 {
		s.exchange(s.nodes...)
		s.sync(s.nodes...)
	}
	if got := s.nodes[0].table.fences.Own(); got != extended {
		t.Fatalf("the fence is %v, want %v", got, extended)
	}
}

func TestExtensionNeedsEveryVotersDisk(t *testing.T) {
	s := slowCluster()
	for range 5 {
		s.exchange(s.nodes...)
		s.sync(s.nodes[:4]...)
	}
	if got := s.nodes[0].table.fences.Own(); got != time.Second {
		t.Errorf("the fence is %v before the last voter has saved it", got)
	}
	s.grant(t)
}

// A node that restarts next to a dead voter must not mistake a live member's extension for that voter's.
func TestExtensionIsAssumedOnlyForItsOwner(t *testing.T) {
	s := slowCluster()
	s.grant(t)
	live := s.nodes[:4]
	live[1].saved = record{set: live[1].table.set}.encode()
	live[1].start(s.now)
	s.setView(live...)
	for range 20 {
		s.exchange(live...)
		s.sync(live...)
	}
	if live[1].table.OthersMayDecide(s.now) {
		t.Error("the restarted node waits for the dead voter")
	}
}

func TestExtensionIsWaitedOutAfterRestarts(t *testing.T) {
	for name, restart := range map[string]func(s *chaosCluster){
		"none": func(*chaosCluster) {},
		"all others": func(s *chaosCluster) {
			for _, n := range s.nodes[1:] {
				n.start(s.now)
			}
		},
		"all but one, with older records": func(s *chaosCluster) {
			for _, n := range s.nodes[2:] {
				n.saved = record{set: n.table.set}.encode()
				n.start(s.now)
			}
		},
	} {
		s := slowCluster()
		s.grant(t)
		servesUntil, others := s.now+bucket.Instant(extended), s.nodes[1:]
		restart(s)
		s.setView(others...)
		for s.now < servesUntil+bucket.Instant(time.Second) {
			s.exchange(others...)
			for _, n := range others {
				if s.now <= servesUntil && !n.table.OthersMayDecide(s.now) {
					t.Fatalf("restart of %s: %s stops waiting %v early", name, n.ID, servesUntil.Sub(s.now))
				}
			}
		}
		for _, n := range others {
			if r, _ := readRecord(n.unsaved); n.table.OthersMayDecide(s.now) || r.longestFence != 0 {
				t.Errorf("restart of %s: %s still waits, or saves a fence of %v", name, n.ID, r.longestFence)
			}
		}
	}
}

// A member that one node has dropped can still renew its fence with the others.
func TestExtensionIsWaitedOutOnceQuorumHasDroppedIt(t *testing.T) {
	for name, tt := range map[string]struct {
		seen       int // by the first node that drops it, including itself
		viewsAgree bool
	}{"the views differ": {4, false}, "only a minority agrees": {2, true}} {
		s := slowCluster()
		s.grant(t)
		first, others := s.nodes[1], s.nodes[1:]
		var view []Peer
		for _, n := range others[:tt.seen] {
			view = append(view, n.Peer)
		}
		first.table.View(s.now, view)
		for range 50 {
			s.exchangeWith(Local{ViewsAgree: tt.viewsAgree, MayExtend: true}, others[:tt.seen]...)
		}
		s.setView(others...)
		for servesUntil := s.now + bucket.Instant(extended); s.now < servesUntil; s.exchange(others...) {
			if !first.table.OthersMayDecide(s.now) {
				t.Fatalf("%s: %s stops waiting %v early", name, first.ID, servesUntil.Sub(s.now))
			}
		}
	}
}

// A leaver delays failovers only if it may have a partition or a vote, or may have handed off unseen.
func TestEmptyLeaverDelaysNoFailover(t *testing.T) {
	for name, tt := range map[string]struct{ isDrained, isStopping, isRemoved, mayHaveMoved, waits bool }{
		"it is done":                {isDrained: true, isStopping: true, isRemoved: true},
		"it has partitions":         {isStopping: true, isRemoved: true, waits: true},
		"it is not stopping":        {isDrained: true, isRemoved: true, waits: true},
		"it still votes":            {isDrained: true, isStopping: true, waits: true},
		"it saw unknown successors": {isDrained: true, isStopping: true, isRemoved: true, mayHaveMoved: true, waits: true},
	} {
		s := newChaosCluster(0)
		s.setView(s.nodes...)
		leaver, other := s.nodes[0], s.nodes[1]
		leaver.table.self.status.isStopping = tt.isStopping
		leaver.agreement.Advance(s.now, Local{IsDrained: tt.isDrained})
		other.agreement.Observe(s.now, leaver.ID, leaver.agreement.Status(other.ID))
		if tt.isRemoved {
			other.agreement.adopt(s.now, other.table.set.without(leaver.ID))
		}
		other.table.AwaitFence(leaver.ID, s.now+bucket.Instant(time.Second), tt.mayHaveMoved)
		if s.setView(s.nodes[1:]...); other.table.OthersMayDecide(s.now) != tt.waits {
			t.Errorf("%s: waiting is %t", name, !tt.waits)
		}
	}
}

// The last responses of a leaver that has renounced its vote can extend only a running node's fence.
func TestRenouncedLeaverDelaysFailoverOnlyOfRunningMembers(t *testing.T) {
	for name, tt := range map[string]struct {
		state                                             state
		isEmpty, hasDisk, hasMoved, leaverHasMoved, waits bool
	}{
		"it is present":                       {state: present},
		"it has exited":                       {state: exited},
		"it has left without partitions":      {state: left, isEmpty: true},
		"it is silent":                        {state: missing, isEmpty: true, waits: true},
		"it has left with partitions":         {state: left, waits: true},
		"it seems to have exited with a disk": {state: exited, hasDisk: true, waits: true},
		"it saw unknown successors":           {state: exited, hasMoved: true, waits: true},
		"the leaver saw unknown successors":   {state: exited, leaverHasMoved: true, waits: true},
	} {
		s := newChaosCluster(0)
		s.setView(s.nodes...)
		table := s.nodes[0].table
		leaver, other := table.roster.all[s.nodes[1].ID], table.roster.all[s.nodes[2].ID]
		leaver.hasRenounced, leaver.mayHaveMoved = true, tt.leaverHasMoved
		table.forgetRenounced(s.now, leaver)
		table.roster.setState(other, tt.state)
		other.status.isEmpty, other.voter.Durable, other.mayHaveMoved = tt.isEmpty, tt.hasDisk, tt.hasMoved
		table.reindex()
		if table.OthersMayDecide(s.now) != tt.waits {
			t.Errorf("%s: waiting is %t", name, !tt.waits)
		}
	}
}

// A member may have handed off to a holder that this node has yet to see, but only to an admitted one.
func TestExitEndsWaitForUnseenSuccessorsAfterConsensus(t *testing.T) {
	for name, tt := range map[string]struct{ hasExited, isRemoved, isForced, isForcedLater, isForeign, hasDisk, waits bool }{
		"it was removed and has exited": {hasExited: true, isRemoved: true},
		"a later change was forced":     {hasExited: true, isRemoved: true, isForcedLater: true},
		"it may be alive":               {isRemoved: true, waits: true},
		"it is still in the set":        {hasExited: true, waits: true},
		"a minority removed it":         {hasExited: true, isRemoved: true, isForced: true, waits: true},
		"the set is another cluster's":  {hasExited: true, isRemoved: true, isForeign: true, waits: true},
		"it is protected":               {hasExited: true, isRemoved: true, hasDisk: true, waits: true},
	} {
		s := newChaosCluster(0)
		s.setView(s.nodes...)
		gone, table := s.nodes[0], s.nodes[1].table
		table.config.Durable = tt.hasDisk
		next := table.set.successor()
		if tt.isRemoved {
			next = table.set.without(gone.ID)
		}
		for i := range next.Voters {
			next.Voters[i].Durable = tt.hasDisk
		}
		if tt.isForced {
			next.Forced++
		}
		if tt.isForeign {
			next.Origin++
		}
		table.setVoters(s.now, next)
		if next = next.successor(); tt.isForcedLater {
			next.Forced++
		}
		table.setVoters(s.now, next)
		table.AwaitFence(gone.ID, s.now+bucket.Instant(time.Second), true)
		s.setView(s.nodes[1:]...)
		if tt.hasExited {
			table.Exit(s.now, Incarnation{ID: gone.ID, Boot: gone.Boot})
		}
		if table.OthersMayDecide(s.now) != tt.waits {
			t.Errorf("%s: waiting is %t", name, !tt.waits)
		}
	}
}

func TestLapsedExtensionNeedsNewAcknowledgments(t *testing.T) {
	s := slowCluster()
	s.grant(t)
	s.now += bucket.Instant(extended)
	s.exchange(s.nodes[0])
	s.exchange(s.nodes[:4]...)
	s.exchange(s.nodes[:4]...)
	if got := s.nodes[0].table.fences.Own(); got != time.Second {
		t.Errorf("the fence is %v, although a silent voter may have forgotten the extension", got)
	}
	s.grant(t)
}

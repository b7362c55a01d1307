package core

import (
	"flag"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// simSaves tracks snapshots, and what a blackout (a full-cluster stop) may lose.
type simSaves struct {
	graceful bool // nodes always save before stopping, and no message is lost
	disks    map[ring.Member]map[ring.Partition]simSaved
	stops    int           // blackouts
	until    time.Duration // the time of the last one
}

// simSaved is the saved state of a partition.
type simSaved struct {
	at   time.Duration // the true time of the save
	upTo stamp
	msgs [][]byte
}

const saveEvery = time.Second

// loadSaved restores n and starts periodic saves.
func (s *sim) loadSaved(n *simNode) {
	if s.kind != blackouts || n.gateway {
		return
	}
	if s.saves.disks == nil {
		s.saves.disks = map[ring.Member]map[ring.Partition]simSaved{}
	}
	for _, p := range sortedKeys(s.saves.disks[n.id]) {
		rec := s.saves.disks[n.id][p]
		n.copies[p].add(receipt{at: s.nextStamp(), upTo: rec.upTo})
		for _, b := range rec.msgs {
			msg, err := readRecord(b)
			if err == nil {
				err = n.core.Load(s.clock(n), s.clock(n)-bucket.Instant(s.now-rec.at), msg)
			}
			if err != nil {
				s.fail("%s loads its saved state: %v", n.id, err)
			}
		}
	}
	if len(s.saves.disks[n.id]) > 0 {
		n.core.AwaitOthers()
	}
	for p := range n.hadAt {
		n.hadAt[p] = -time.Hour
	}
	s.after(s.randomTime(saveEvery), func() { s.saveLoop(n) })
}

func (s *sim) saveLoop(n *simNode) {
	if n.alive {
		s.saveState(n, n.draining)
		s.after(saveEvery, func() { s.saveLoop(n) })
	}
}

// saveState keeps a handed-off partition's snapshot until the new holder has saved it, or forever
// if n is stopping.
func (s *sim) saveState(n *simNode, ends bool) {
	was := s.saves.disks[n.id]
	disk := map[ring.Partition]simSaved{}
	for p := range ring.Partition(simPartitions) {
		parcels, has := n.core.Save(s.clock(n), p)
		if has || n.core.IsUnmerged(p) {
			n.hadAt[p] = s.now
		}
		switch old, ok := was[p]; {
		case ok && n.core.IsUnmerged(p): // a fetched copy must not replace buckets that it does not include yet
			disk[p] = old
		case len(parcels) > 0:
			rec := simSaved{at: s.now, upTo: n.copies[p].heldUntil}
			for _, msg := range Messages(parcels) {
				rec.msgs = append(rec.msgs, msg.AppendRecord(nil))
			}
			disk[p] = rec
		case ok && !has && (ends || s.now-n.hadAt[p] <= 3*saveEvery):
			disk[p] = old
		}
	}
	s.saves.disks[n.id] = disk
}

// blackout restarts all nodes, either gracefully or by crashing.
func (s *sim) blackout() {
	if len(s.alive) == 0 || s.saves.stops == 3 || s.now-s.saves.until < 4*time.Second && s.saves.stops > 0 {
		return
	}
	s.saves.stops++
	stop := s.saves.graceful || s.rng.IntN(2) == 0
	s.trace("all end, by a stop: %v", stop)
	s.openFaults++
	all := append([]*simNode(nil), s.alive...)
	if stop {
		for _, n := range all {
			s.saveState(n, true)
		}
	}
	for _, n := range all {
		s.setFault(&n.faultyUntil, true)
		s.stopNode(n, true)
	}
	s.saves.until = s.now
	first := s.now + s.randomTime(2*time.Second)
	back := map[*simNode]time.Duration{}
	for _, n := range all {
		back[n] = first + s.randomTime(time.Second)
		if !s.saves.graceful && s.rng.IntN(6) == 0 { // a straggler
			back[n] += 3*time.Second + s.randomTime(3*time.Second)
		}
	}
	soon := 0
	for _, n := range all {
		s.openFaults++
		s.after(back[n]-s.now, func() {
			s.openFaults--
			if s.nodes[n.id] == n {
				s.trace("%s starts again", n.id)
				s.start(n.id)
				s.nodes[n.id].joined = soon == 0
				soon++
			}
		})
	}
	s.after(first-s.now, func() { s.openFaults-- })
}

func newSavedSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways, s.hasJournals = blackouts, false, false
	if s.saves.graceful = seed%2 == 0; s.saves.graceful {
		s.net.loss, s.net.duplicate, s.net.spike = 0, 0, 0
	}
	return s
}

var savedSeeds = flag.Uint64("saved-seeds", defaultSavedSeeds, "how many seeds TestSimSaved tries")

// A graceful full-cluster restart loses nothing, and a crash only unsaved admissions.
func TestSimSaved(t *testing.T) {
	testtier.Slow(t)
	stops := 0
	trySeeds(t, *savedSeeds, newSavedSim, func(s *sim) { stops += s.saves.stops })
	isRepresentative := *from == 1 || *savedSeeds >= 50 // a few new seeds may have few stops by chance
	if *seed == 0 && isRepresentative && stops < int(*savedSeeds)/2 {
		t.Errorf("only %d stops in %d seeds", stops, *savedSeeds)
	}
}

func TestSimSavedPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range savedBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return newSavedSim(seed, bug, tables).simulate() })
	}
}

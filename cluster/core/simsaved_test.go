package core

import (
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// simSaves tracks snapshots, and what a blackout (a full-cluster stop) may lose.
type simSaves struct {
	graceful bool // nodes always save before stopping, and no message is lost
	disks    map[ring.Member]map[ring.Partition]simSaved
	left     time.Duration                // when the last node left for good
	stops    int                          // blackouts
	since    [simPartitions]time.Duration // later admissions may be lost
	until    time.Duration                // the time of the last blackout
	late     [simPartitions]*simDelay
	begun    [simPartitions]bool // held since the last blackout
}

// simSaved is the saved state of a partition.
type simSaved struct {
	at   time.Duration // the true time of the save
	term Term
	msgs [][]byte
}

// simDelay identifies the node with a partition's newest snapshot, which may return late.
type simDelay struct {
	id   ring.Member
	boot uint64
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
		for _, b := range rec.msgs {
			msg, err := ReadMessage(b)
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
		if has || n.core.IsUnsaved(p) {
			n.hadAt[p] = s.now
		}
		switch old, ok := was[p]; {
		case ok && n.core.IsUnsaved(p): // a fetched copy must not replace buckets that it does not include yet
			disk[p] = old
		case len(parcels) > 0:
			rec := simSaved{at: s.now, term: parcels[0].Term}
			for _, msg := range Messages(parcels) {
				rec.msgs = append(rec.msgs, msg.Append(nil))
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
	leaves := s.saves.left > 0 && s.now-s.saves.left < 4*saveEvery
	for _, n := range all {
		leaves = leaves || n.draining
	}
	for _, n := range all {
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
	s.recordBlackout(all, stop, leaves)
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

// recordBlackout records which admissions may be lost: none after a graceful stop, and otherwise
// the unsaved ones. All are missing until the newest snapshot returns.
func (s *sim) recordBlackout(all []*simNode, stop, leaves bool) {
	for p := range ring.Partition(simPartitions) {
		last, was := simSaved{at: -1}, s.saves.since[p]
		s.saves.late[p] = nil
		for _, n := range all {
			if rec, ok := s.saves.disks[n.id][p]; ok && rec.at >= last.at {
				last = rec
				s.saves.late[p] = &simDelay{n.id, n.boot}
			}
		}
		s.saves.since[p] = last.at
		if !leaves {
			s.saves.since[p] = max(last.at, s.now-2*saveEvery)
		}
		if stop && !leaves {
			s.saves.since[p] = s.now
		}
		if s.saves.stops > 1 && !s.saves.begun[p] { // the previous blackout's losses may still show
			s.saves.since[p] = min(s.saves.since[p], was)
		}
		s.saves.begun[p] = false
	}
}

func (s *sim) mayBeUnsaved(p int, at time.Duration) bool {
	if s.saves.stops == 0 || at > s.saves.until {
		return false
	}
	if d := s.saves.late[p]; d != nil && s.nodes[d.id].boot == d.boot {
		return true // the newest snapshot has not returned
	}
	return at >= s.saves.since[p]
}

func newSavedSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.hasGateways, s.hasJournals = blackouts, false, false
	if s.saves.graceful = seed%2 == 0; s.saves.graceful {
		s.net.loss, s.net.duplicate, s.net.spike = 0, 0, 0
	}
	return s
}

// simulateSaved also checks that all saved state gets merged.
func simulateSaved(s *sim) error {
	if err := s.simulate(); err != nil {
		return err
	}
	for _, n := range s.alive {
		if left := n.core.Unsaved(); left > 0 {
			return fmt.Errorf("%s has not merged its saved state of %d partitions", n.id, left)
		}
	}
	return nil
}

var savedSeeds = flag.Uint64("saved-seeds", defaultSavedSeeds, "how many seeds TestSimSaved tries")

// A graceful full-cluster restart loses nothing, and a crash only unsaved admissions.
func TestSimSaved(t *testing.T) {
	testtier.Slow(t)
	tables := newTables()
	if *seed != 0 {
		s := newSavedSim(*seed, noBug, tables)
		s.keepTrace = true
		err := simulateSaved(s)
		for _, n := range s.traceLines {
			t.Log(n)
		}
		if err != nil {
			t.Errorf("seed %d: %v", *seed, err)
		}
		return
	}
	var failed, stops atomic.Int64
	eachSeed(*from, *savedSeeds, func(i uint64) bool {
		s := newSavedSim(i, noBug, tables)
		if err := simulateSaved(s); err != nil {
			t.Errorf("seed %d: %v", i, err)
			failed.Add(1)
		}
		stops.Add(int64(s.saves.stops))
		return failed.Load() < *maxFailures
	})
	if stops.Load() < int64(*savedSeeds)/2 {
		t.Errorf("only %d stops in %d seeds", stops.Load(), *savedSeeds)
	}
	t.Logf("%d seeds, %d stops of all nodes", *savedSeeds, stops.Load())
}

func TestSimSavedPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range savedBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return simulateSaved(newSavedSim(seed, bug, tables)) })
	}
}

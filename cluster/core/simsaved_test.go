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

// simSaves has the saved state of a fleet, and the possible losses of a blackout.
type simSaves struct {
	gentle bool // the nodes can always save their state before they stop, and no message is lost
	disks  map[ring.Member]map[ring.Partition]simSaved
	left   time.Duration                // when the last node left for good
	stops  int                          // blackouts
	since  [simPartitions]time.Duration // the last blackout may have destroyed admissions after this time
	until  time.Duration                // the time of the last blackout
	late   [simPartitions]*simDelay
	begun  [simPartitions]bool // the partition has had a holder since the last blackout
}

// simSaved is the saved state of a partition.
type simSaved struct {
	at   time.Duration // the true time of the save
	term Term
	msgs [][]byte
}

// simDelay identifies the node with the newest saved state of a partition. That node may come back late, after others have
// started the partition.
type simDelay struct {
	id   ring.Member
	boot uint64 // the Boot of the run that stopped
}

// saveEvery is how often a node saves its state.
const saveEvery = time.Second

// savedConfig returns the store and the epoch that a core needs to load saved state.
func (s *sim) savedConfig(n *simNode) (saved *bucket.Store, epoch time.Time) {
	if s.kind != blackouts {
		return nil, time.Time{}
	}
	return simStore(), time.Unix(eraZero+1000, 0).Add(n.born - time.Second)
}

// loadSaved loads the state that n's last run saved, and makes n save its own state from then on.
func (s *sim) loadSaved(n *simNode) {
	if s.kind != blackouts || n.gateway {
		return
	}
	if s.saves.disks == nil {
		s.saves.disks = map[ring.Member]map[ring.Partition]simSaved{}
	}
	for _, p := range keysOf(s.saves.disks[n.id]) {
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
	s.after(s.randomTime(saveEvery), func() { s.saveOften(n) })
}

func (s *sim) saveOften(n *simNode) {
	if n.alive {
		s.saveState(n, n.draining)
		s.after(saveEvery, func() { s.saveOften(n) })
	}
}

// saveState makes n save its partitions. If n has handed over a partition, its older saved state stays until the new holder has
// saved the partition too. If n is stopping, that state stays for good.
func (s *sim) saveState(n *simNode, ends bool) {
	was := s.saves.disks[n.id]
	disk := map[ring.Partition]simSaved{}
	for p := range ring.Partition(simPartitions) {
		parcels, has := n.core.Save(s.clock(n), p)
		if has || n.core.IsUnsaved(p) {
			n.hadAt[p] = s.now
		}
		switch old, ok := was[p]; {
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

// blackout ends all nodes and starts them again. Either all nodes save their state before they stop, or all crash.
func (s *sim) blackout() {
	if len(s.alive) == 0 || s.saves.stops == 3 || s.now-s.saves.until < 4*time.Second && s.saves.stops > 0 {
		return
	}
	s.saves.stops++
	stop := s.saves.gentle || s.rng.IntN(2) == 0
	s.note("all end, by a stop: %v", stop)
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
		s.endNode(n, true)
	}
	s.saves.until = s.now
	first := s.now + s.randomTime(2*time.Second)
	back := map[*simNode]time.Duration{}
	for _, n := range all {
		back[n] = first + s.randomTime(time.Second)
		if !s.saves.gentle && s.rng.IntN(6) == 0 { // this node comes back later than the others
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
				s.note("%s starts again", n.id)
				s.start(n.id)
				s.nodes[n.id].joined = soon == 0
				soon++
			}
		})
	}
	s.after(first-s.now, func() { s.openFaults-- })
}

// recordBlackout records which admissions a blackout may have destroyed. If all nodes could save their state, there are none.
// Otherwise they are the admissions since the last saves. If the node with the newest saved state of a partition comes back late,
// all admissions are missing until then.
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
		if s.saves.stops > 1 && !s.saves.begun[p] { // the losses of the blackout before it may still show
			s.saves.since[p] = min(s.saves.since[p], was)
		}
		s.saves.begun[p] = false
	}
}

// mayBeUnsaved reports whether the last blackout may have destroyed an admission for p at that time.
func (s *sim) mayBeUnsaved(p int, at time.Duration) bool {
	if s.saves.stops == 0 || at > s.saves.until {
		return false
	}
	if d := s.saves.late[p]; d != nil && s.nodes[d.id].boot == d.boot {
		return true // the node with the newest saved state has not come back
	}
	return at >= s.saves.since[p]
}

// newSavedSim returns the fleet of a seed. The fleet has blackouts, and starts again from saved state.
func newSavedSim(seed uint64, bug string, tables *simTables) *sim {
	s := newSim(seed, bug, tables)
	s.kind, s.mixed, s.hasJournals = blackouts, false, false
	if s.saves.gentle = seed%2 == 0; s.saves.gentle {
		s.net.loss, s.net.twice, s.net.spike = 0, 0, 0
	}
	return s
}

// savedStory runs s, and checks that all saved state is merged in the end.
func savedStory(s *sim) error {
	if err := s.runStory(); err != nil {
		return err
	}
	for _, n := range s.alive {
		if left := n.core.Unsaved(); left > 0 {
			return fmt.Errorf("%s has not merged its saved state of %d partitions", n.id, left)
		}
	}
	return nil
}

var savedSeeds = flag.Uint64("saved-seeds", savedMost, "how many seeds TestSimSaved tries")

// If a whole fleet stops and starts again from saved state, it keeps all promises. If a whole fleet crashes, it forgets only the
// admissions since it last saved its state.
func TestSimSaved(t *testing.T) {
	testtier.Slow(t)
	tables := newTables()
	if *seed != 0 {
		s := newSavedSim(*seed, noBug, tables)
		s.keepNotes = true
		err := savedStory(s)
		for _, n := range s.notes {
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
		if err := savedStory(s); err != nil {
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

// For each planted bug, one of a few hundred fleets that start again breaks a promise.
func TestSimSavedPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range savedBugs {
		findBug(t, bug, func(seed uint64, bug string) error { return savedStory(newSavedSim(seed, bug, tables)) })
	}
}

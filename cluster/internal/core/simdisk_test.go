package core

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A simDisk is a state directory, which survives restarts.
type simDisk struct {
	written  []simRecord // the snapshot, and then the journal
	buffered []simRecord // records that a crash loses
	voters   []byte
	since    uint64 // the first incarnation that had it
	state    diskState
	failedAt time.Duration

	last         *simNode // that mounted it
	writtenUntil stamp    // its last tick before the last write
	isIntact     bool     // it was never restored from a backup
}

type simRecord struct {
	at   time.Duration
	wire []byte
}

type diskState string

const (
	diskWorks diskState = ""
	diskHung  diskState = "hung" // writes complete when the fault ends
	diskFull  diskState = "full" // writes fail, and the next snapshot closes the gap
)

func (d *simDisk) works() bool { return d == nil || d.state == diskWorks }

func (d *simDisk) commit() bool {
	if d != nil && d.works() {
		d.written, d.buffered = append(d.written, d.buffered...), d.buffered[:0]
		d.writtenUntil = d.last.tickStamp
	}
	return d.works()
}

func (s *sim) mountDisk(n *simNode, c *Config) {
	if !s.hasJournals || n.gateway && s.kind != promotions {
		return
	}
	if s.disks[n.id] == nil {
		s.disks[n.id] = &simDisk{since: n.boot, isIntact: true}
	}
	d := s.disks[n.id]
	n.disk, d.last, d.buffered = d, n, nil
	n.tickStamp = s.stamps
	c.Saved = simStore()
	c.Voters, c.SaveVoters = d.voters, func(record []byte, seq uint64) { s.saveVoters(n, record, seq) }
	c.Journal = func(msg *Message) {
		wire := msg.AppendRecord(nil)
		s.hashIn(xxhash.Sum64(wire))
		d.buffered = append(d.buffered, simRecord{s.now, wire})
		if len(d.buffered) == 1 {
			s.after(simTick, func() { s.runAt(n, func() { d.commit() }) })
		}
	}
}

// loadDisk restores n from its disk, and schedules a snapshot.
func (s *sim) loadDisk(n *simNode) {
	if n.disk == nil {
		return
	}
	for _, r := range n.disk.written {
		if err := loadRecord(n.core, s.clock(n), s.clock(n)-bucket.Instant(s.now-r.at), r.wire); err != nil {
			s.fail("%s loads its journal: %v", n.id, err)
		}
	}
	s.after(s.randomTime(20*time.Second), func() { s.runAt(n, func() { s.writeSnapshot(n) }) })
}

func (s *sim) writeSnapshot(n *simNode) {
	d := n.disk
	if !d.works() {
		return
	}
	d.written, d.buffered = nil, nil
	for p := range ring.Partition(simPartitions) {
		for _, msg := range n.core.SaveMessages(s.clock(n), p) {
			d.written = append(d.written, simRecord{s.now, msg.AppendRecord(nil)})
		}
	}
	n.core.RecordFleet()
	d.commit()
}

// failDisk temporarily hangs or fills a disk. Without disks, it breaks a link.
func (s *sim) failDisk() {
	n := pick(s, s.voters())
	if n.disk == nil || !n.disk.works() {
		s.breakLink()
		return
	}
	s.failDiskOf(n, s.halfBrokenFor())
}

func (s *sim) failDiskOf(n *simNode, lasts time.Duration) {
	d := n.disk
	d.state, d.failedAt = pick(s, []diskState{diskHung, diskFull}), s.now
	s.trace("the disk of %s is %s for %v", n.id, d.state, lasts)
	s.expectService(lasts)
	s.updateFaults()
	s.faultAfter(lasts, func() {
		s.trace("the disk of %s works", n.id)
		hasGap, n := d.state == diskFull, s.nodes[n.id]
		d.state = diskWorks
		if n.alive && n.disk == d && d.commit() && hasGap {
			s.writeSnapshot(n)
		}
		s.updateFaults()
	})
}

func (s *sim) loseDisk(n *simNode) {
	if n.disk != nil {
		s.trace("%s loses its disk", n.id)
		delete(s.disks, n.id)
	}
}

func (s *sim) isMounted(d *simDisk) bool {
	return slices.ContainsFunc(s.voters(), func(n *simNode) bool { return n.disk == d })
}

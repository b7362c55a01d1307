package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/snapshot"
)

// A journal passes the core's records to the files of Config.State. The zero value is that of a node that saves nothing.
type journal struct {
	files    *snapshot.Journal // nil for a node that saves nothing
	isAlways bool              // Config.StateSyncAlways
	wallTime func() time.Time

	hasRecords chan struct{} // signaled when a record waits to be written
	isDirty    atomic.Bool   // there are records since the last save began
	refused    atomic.Uint64 // changes with the durability sync that could not be recorded
}

// syncEvery is how long a record may stay in the memory of the operating system.
const syncEvery = time.Second

// record is core.Config.Journal.
func (j *journal) record(msg *core.Message) {
	j.isDirty.Store(true)
	if j.files.Append(j.wallTime(), msg.Append) {
		signal(j.hasRecords)
	}
}

// isFailing reports whether records are being lost, as on a full or hung disk. That lasts until the saver has written a complete
// snapshot, which it tries every repairEvery, also on an idle node. It never waits for the disk, and the caller may hold the core's lock.
func (j *journal) isFailing() bool { return j.files != nil && j.files.Failing() }

// commit returns when all records so far outlast the process, or with Config.StateSyncAlways the machine. If the disk hangs, it
// fails after about two seconds, and from then on immediately.
func (j *journal) commit() error {
	if j.files == nil {
		return nil
	}
	if err := j.files.Err(); err != nil { // Flush and Sync might wait for an attempt at repair
		signal(j.hasRecords)
		return err
	}
	if j.isAlways {
		return j.files.Sync()
	}
	return j.files.Flush()
}

// writeJournal writes the records for which no request waits, a tick after the first one. It runs until ctx ends.
func (s *saver) writeJournal(ctx context.Context) error {
	for s.dir != nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.journal.hasRecords:
		}
		if err := s.self.sleep(ctx, driver.Tick); err != nil {
			return err
		}
		if signal(s.hasWritten); s.journal.files.Flush() != nil || s.journal.files.Size() > s.longJournal.Load() {
			signal(s.saveNow)
		}
	}
	return nil
}

// syncJournal puts the records on the disk, syncEvery after the first one. It runs until ctx ends.
func (s *saver) syncJournal(ctx context.Context) error {
	for s.dir != nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.hasWritten:
		}
		if err := s.self.sleep(ctx, syncEvery-2*driver.Tick); err != nil {
			return err
		}
		if s.journal.files.Sync() != nil {
			signal(s.saveNow)
		}
	}
	return nil
}

// heirUnrecorded begins the reason for which an heir refuses a change that it cannot record.
const heirUnrecorded = "the heir cannot write its journal: "

// commitTells commits the records of the messages among asks, if their senders rely on that. If the journal fails, the sender of a
// change for which a request waits gets no reply. Partitions are taken all the same: their former holder may be leaving.
func (n *Node) commitTells(asks []Ask, awaited []int) {
	err := n.journal.commit()
	if err == nil {
		return
	}
	for _, i := range awaited {
		n.journal.refused.Add(1)
		asks[i].Answer = Answer{Status: Invalid, Flaw: FlawOther, Reason: heirUnrecorded + err.Error()}
	}
}

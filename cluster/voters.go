package cluster

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/snapshot"
)

// A voterFile saves the core's latest record of the voters in the background. The zero value is that of a node without state.
type voterFile struct {
	dir       *snapshot.Dir
	log       *slog.Logger
	latest    atomic.Pointer[voterRecord]
	changed   chan struct{}
	isFailing atomic.Bool
}

type voterRecord struct {
	bytes []byte
	seq   uint64
}

// open returns the record of the last run, or nil.
func (f *voterFile) open(dir *snapshot.Dir, log *slog.Logger) []byte {
	f.dir, f.log, f.changed = dir, log, make(chan struct{}, 1)
	record, err := dir.Voters()
	if err != nil {
		log.Error("the voters file is damaged, so the other voters must admit this node again", "err", err)
	}
	return record
}

// save is core.Config.SaveVoters.
func (f *voterFile) save(record []byte, seq uint64) {
	f.latest.Store(&voterRecord{record, seq})
	signal(f.changed)
}

// run writes the records until ctx ends, and calls onSaved after each.
func (f *voterFile) run(ctx context.Context, onSaved func(seq uint64)) error {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-f.changed:
		case <-retry:
		}
		r := f.latest.Load()
		err := f.dir.WriteVoters(r.bytes)
		if wasFailing := f.isFailing.Swap(err != nil); err != nil && !wasFailing {
			f.log.Error("cannot save the voters file, so this node does not vote on membership changes", "err", err)
		}
		if retry = nil; err != nil {
			retry = time.After(repairEvery)
		} else {
			onSaved(r.seq)
		}
	}
}

const twoVotersWarning = "budgets need three nodes: with two, a failure can stop all decisions or cause a split brain"

// warnOfTwoVoters logs once if the cluster has had two voters for a minute, which is longer than a rolling restart takes for a node.
func (f *voterFile) warnOfTwoVoters(ctx context.Context, p *pulse, voters func() int64) error {
	for since := time.Now(); f.dir != nil; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.next():
		}
		if voters() != 2 {
			since = time.Now()
		} else if time.Since(since) >= time.Minute {
			f.log.Warn(twoVotersWarning)
			break
		}
	}
	return nil
}

package persist

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// A VoterFile saves the core's latest record of the voters (the holders that count toward the
// quorum) in the background. Its methods are safe for concurrent use.
type VoterFile struct {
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

// OpenVoterFile returns the VoterFile of dir, which may be nil, and the record of the last run, or nil.
func OpenVoterFile(dir *snapshot.Dir, log *slog.Logger) (*VoterFile, []byte) {
	f := &VoterFile{dir: dir, log: log, changed: make(chan struct{}, 1)}
	if dir == nil {
		return f, nil
	}
	record, err := dir.Voters()
	if err != nil {
		log.Error("the voters file is damaged, so the other voters must admit this node again", "err", err)
	}
	return f, record
}

// IsFailing reports whether the last write has failed.
func (f *VoterFile) IsFailing() bool { return f.isFailing.Load() }

// Save is core.Config.SaveVoters.
func (f *VoterFile) Save(record []byte, seq uint64) {
	f.latest.Store(&voterRecord{record, seq})
	wait.Signal(f.changed)
}

// Run writes the records until ctx ends, and calls onSaved after each.
func (f *VoterFile) Run(ctx context.Context, onSaved func(seq uint64)) error {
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
		retry = nil
		if err != nil {
			retry = time.After(timing.RepairEvery)
		} else {
			onSaved(r.seq)
		}
	}
}

// TwoVotersWarning is the warning about a cluster with state and two voters.
const TwoVotersWarning = "budgets need three nodes: with two, a failure can stop all decisions or cause a split brain"

// WarnOfTwoVoters logs once if the cluster has had two voters for a minute, which is longer than a
// rolling restart takes for a node.
func (f *VoterFile) WarnOfTwoVoters(ctx context.Context, nextTick func() <-chan struct{}, voters func() int64) error {
	for since := time.Now(); f.dir != nil; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-nextTick():
		}
		if voters() != 2 {
			since = time.Now()
		} else if time.Since(since) >= time.Minute {
			f.log.Warn(TwoVotersWarning)
			break
		}
	}
	return nil
}

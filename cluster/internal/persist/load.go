package persist

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// maxElapsed caps the age of saved buckets, in case of a broken clock.
const maxElapsed = 50 * 366 * 24 * time.Hour

// Load reads the snapshot and the journal. It skips what cannot be read. BeginJournal must follow.
func (s *Saver) Load(ctx context.Context) {
	if s.config.Dir == nil {
		return
	}
	began, info := time.Now(), s.config.Dir.Info()
	for _, err := range s.config.Dir.Skipped() {
		s.config.Log.Error("skipped an unreadable snapshot file", "err", err)
	}
	skipped, err := s.loadFiles(ctx)
	if ctx.Err() != nil {
		s.writing <- struct{}{}
		defer func() { <-s.writing }()
		s.isFinal = true // a save would drop what is not loaded
		return
	}
	if err != nil {
		skipped++
		s.config.Log.Error("skipped unreadable saved buckets", "err", err)
	}
	upgraded, upgradeErr := s.config.Dir.RecordUpgrade()
	if upgradeErr != nil { // stored data without a journal
		s.config.Log.Error("cannot keep the member count of state from an earlier release", "err", upgradeErr)
	}
	loaded, predatesVoters := 0, false
	s.config.Core.Inspect(func(c *core.Core) {
		if upgraded > 0 {
			core.UpgradeOf(c).Begin(s.config.Now(), upgraded)
		}
		if info.Members > 1 {
			c.AwaitOthers()
		}
		if err != nil {
			c.LoadDamage(false)
		}
		if skipped+len(s.config.Dir.Skipped()) > 0 {
			c.MarkSavedLost()
		}
		loaded, predatesVoters = c.Unmerged(), core.UpgradeOf(c).PredatesVoters()
	})
	s.statusMu.Lock()
	s.status.Loaded, s.status.PredatesVoters = loaded, predatesVoters
	s.status.Skipped += skipped
	s.statusMu.Unlock()
	if info.Node != "" {
		s.config.Log.Info("saved buckets loaded", "partition_count", loaded, "took", time.Since(began))
	}
}

// BeginJournal begins this process's journal, which binds a new directory to the node's name. The
// node calls it once its ports are open, so that a start on another port can still choose another
// name.
func (s *Saver) BeginJournal() {
	if s.config.Dir == nil {
		return
	}
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	if !s.isFinal && s.journal.files.Begin(s.head(false)) != nil {
		wait.Signal(s.saveNow) // which logs the error, and tries again
	}
}

// loadFiles passes all saved messages to the core. It returns the number of damaged places in the
// journal, and the last error.
func (s *Saver) loadFiles(ctx context.Context) (damaged int, err error) {
	now, decoder, invalid := s.journal.WallTime(), new(core.Decoder), error(nil)
	began := s.config.Now() // the same moment, so that the time for loading counts as downtime
	isOlder := s.hasOlderSnapshot()
	load := func(saved time.Time, message []byte) error {
		msg, err := decoder.ReadRecord(message)
		if err == nil {
			err = s.loadMessage(began-bucket.Instant(min(max(now.Sub(saved), 0), maxElapsed)), msg, isOlder)
		}
		invalid = cmp.Or(err, invalid)
		return ctx.Err()
	}
	err = s.config.Dir.Read(func(p snapshot.Part) error { return load(p.Saved, p.Message) })
	isOlder = false
	journalErr := s.config.Dir.ReadJournal(load, func(d snapshot.Damage) {
		if d.IsEnd {
			s.config.Log.Warn("journal ends in an incomplete write, as after a power loss; loaded the rest", "err", d.Err)
		} else {
			damaged++
			s.config.Log.Error("journal is corrupted; its spend is unknown unless another holder has a copy", "err", d.Err)
		}
		s.config.Core.Inspect(func(c *core.Core) { c.LoadDamage(d.IsEnd) })
	})
	return damaged, errors.Join(err, journalErr, invalid)
}

func (s *Saver) loadMessage(saved bucket.Instant, msg *core.Message, isOfOlderRelease bool) (err error) {
	s.config.Core.Inspect(func(c *core.Core) {
		if isOfOlderRelease {
			core.UpgradeOf(c).FilterCarried(msg)
		}
		err = c.Load(s.config.Now(), saved, msg)
	})
	return err
}

// hasOlderSnapshot reports whether a release without a journal has written the last snapshot, or there is none.
func (s *Saver) hasOlderSnapshot() bool { return s.config.Dir.Info().Journal == 0 }

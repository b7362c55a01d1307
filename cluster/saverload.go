package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/snapshot"
)

// maxElapsed is the greatest age of saved buckets. A greater one comes from a broken clock.
const maxElapsed = 50 * 366 * 24 * time.Hour

// load reads the snapshot and the journal, and begins this run's journal. It skips what cannot be read.
func (s *saver) load(ctx context.Context) {
	if s.dir == nil {
		return
	}
	began, info := time.Now(), s.dir.Info()
	for _, err := range s.dir.Skipped() {
		s.self.log.Error("a file of saved buckets cannot be read, it is skipped", "err", err)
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
		s.self.log.Error("some saved buckets cannot be read, they are skipped", "err", err)
	}
	upgraded, upgradeErr := s.dir.RecordUpgrade()
	if upgradeErr != nil {
		s.self.log.Error("cannot keep the member count of state from an earlier release", "err", upgradeErr)
	}
	beginErr := s.journal.files.Begin(s.head(false))
	loaded := driver.Read(s.driver, func(c *core.Core) int {
		if upgraded > 0 {
			core.UpgradeOf(c).Begin(s.self.now(), upgraded)
		}
		if info.Members > 1 {
			c.AwaitOthers()
		}
		if err != nil {
			c.LoadDamage(false)
		}
		if skipped+len(s.dir.Skipped()) > 0 {
			c.LostSaved()
		}
		return c.Unsaved()
	})
	if beginErr != nil {
		signal(s.saveNow) // which logs the error, and tries again
	}
	s.statusMu.Lock()
	s.status.Loaded = loaded
	s.status.Skipped += skipped
	s.statusMu.Unlock()
	if info.Node != "" {
		s.self.log.Info("loaded the saved buckets", "partition_count", loaded, "partition", loaded, "took", time.Since(began))
	}
}

// loadFiles passes all saved messages to the core. It returns the number of damaged places in the journal, and the last error.
func (s *saver) loadFiles(ctx context.Context) (damaged int, err error) {
	now, decoder, invalid := s.wallTime(), new(core.Decoder), error(nil)
	load := func(saved time.Time, message []byte) error {
		msg, err := decoder.ReadMessage(message)
		if err == nil {
			err = s.loadMessage(now.Sub(saved), msg)
		}
		if err != nil {
			invalid = err
		}
		return ctx.Err()
	}
	err = s.dir.Read(func(p snapshot.Part) error { return load(p.Saved, p.Message) })
	journalErr := s.dir.ReadJournal(load, func(d snapshot.Damage) {
		if d.IsEnd {
			s.self.log.Warn("the end of a journal is torn, as after a loss of power; the rest is loaded", "err", d.Err)
		} else {
			damaged++
			s.self.log.Error("a journal is damaged; its keys are unknown unless another holder has them", "err", d.Err)
		}
		s.driver.Inspect(func(c *core.Core) { c.LoadDamage(d.IsEnd) })
	})
	return damaged, errors.Join(err, journalErr, invalid)
}

// loadMessage passes a saved message to the core. The argument elapsed is the time since the save by the wall clock. If it is
// negative, it counts as 0.
func (s *saver) loadMessage(elapsed time.Duration, msg *core.Message) error {
	return driver.Read(s.driver, func(c *core.Core) error {
		now := s.self.now()
		return c.Load(now, now-bucket.Instant(min(max(elapsed, 0), maxElapsed)), msg)
	})
}

package persist

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/snapshot"
)

// A slowCore takes a minute of its own clock for each access.
type slowCore struct {
	core *core.Core
	now  bucket.Instant
}

func (s *slowCore) Partitions() int { return 1 }

func (s *slowCore) Step(do func(*core.Core, bucket.Instant)) {
	s.now += bucket.Instant(time.Minute)
	do(s.core, s.now)
}

func (s *slowCore) Inspect(do func(*core.Core)) {
	s.Step(func(c *core.Core, _ bucket.Instant) { do(c) })
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// loadSlowly begins a run at the given wall time, and loads the files in path.
func loadSlowly(t *testing.T, path string, wall time.Time) (*Saver, *slowCore) {
	t.Helper()
	s, c := newSaver(path, wall)
	s.Load(t.Context())
	s.BeginJournal()
	return s, c
}

func newSaver(path string, wall time.Time) (*Saver, *slowCore) {
	dir := must(snapshot.Open(path, "a", "noria"))
	journal := NewJournal(dir, false)
	newStore := func() *store.Store { return must(store.New(store.Config{Partitions: 1})) }
	c := &slowCore{core: must(core.New(core.Config{
		Self: "a", Boot: 1, Partitions: 1, Epoch: wall, Journal: journal.Record,
		Store: newStore(), Replicas: newStore(), Saved: newStore(), NewSaved: newStore,
	}))}
	journal.WallTime = func() time.Time { return wall.Add(time.Duration(c.now)) }
	return NewSaver(Config{
		Core: c, Self: "a", Dir: dir, Every: time.Minute, Log: slog.New(slog.DiscardHandler), Modified: c.core.Store.Modified,
		Now: func() bucket.Instant { return c.now }, View: func() *peers.View { return new(peers.View) },
		PanicErr: func() error { return nil },
	}, journal), c
}

// A saved ban ends at the same wall time, however long the files take to load.
func TestLoadingCountsAsDowntime(t *testing.T) {
	path := t.TempDir()
	s, _ := loadSlowly(t, path, time.Date(2026, 3, 5, 12, 0, 0, 0, time.UTC))
	saved := s.journal.WallTime()
	banned := store.State{Key: "k", Limit: bucket.MustParseLimit("5/m"), Penalty: store.Penalty{BannedFor: time.Hour}}
	s.journal.Record(&core.Message{Kind: core.Merge, Parts: []core.Parcel{{Term: 1, Chunks: 1, States: []store.State{banned}}}})
	if err := errors.Join(s.journal.Commit(), s.config.Dir.Close()); err != nil {
		t.Fatal(err)
	}

	s, c := loadSlowly(t, path, saved.Add(10*time.Minute))
	defer s.config.Dir.Close()
	got, _ := c.core.Saved.State(c.now, 0, "k")
	if want := saved.Add(time.Hour).Sub(s.journal.WallTime()); got.Penalty.BannedFor != want {
		t.Errorf("the ban has %v left, expected %v", got.Penalty.BannedFor, want)
	}
}

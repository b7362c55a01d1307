package ledgersync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/internal/disk/disktest"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Through any errors, crashes and power losses, a store keeps the entries that it has committed or
// confirmed, never applies one that it rejected with "nothing was changed", and does not report
// damage.
//
// Zeros in place of only an append's last four bytes or fewer look like a corrupt, confirmed batch,
// and do count as damage. These entries have no stamp, so their batches end in four zeros anyway.
func TestCrashHistories(t *testing.T) { checkHistories(t, 60) }

func TestManyCrashHistories(t *testing.T) {
	testtier.Long(t)
	checkHistories(t, 5000)
}

// openDir returns a directory whose files a test replaces with loadStore.
func openDir(t *testing.T) *snapshot.Dir {
	t.Helper()
	dir, err := snapshot.Open(t.TempDir(), "a", "noria")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}

func loadStore(dir *snapshot.Dir, files *disktest.FS) (*localLedger, error) {
	files.Mount(dir.Guard(), dir.Path())
	s := new(localLedger)
	s.init(dir, slog.New(slog.DiscardHandler))
	return s, s.load()
}

func checkHistories(t *testing.T, count int) {
	dir := openDir(t)
	disktest.Histories(t, count, func(t *testing.T, random *rand.Rand, start func() (*disktest.Process, *disktest.FS)) {
		h := &history{t: t, random: random, isPresent: map[string]bool{}}
		for i := 0; i < 6 && !t.Failed(); i++ {
			p, files := start()
			if s, err := loadStore(dir, files); err == nil {
				h.check(s)
				h.run(p, s)
			} else if p.Faults().All == 0 {
				t.Errorf("load on a healthy disk: %v", err)
			}
		}
	})
}

// A history is what a store has told its callers.
type history struct {
	t         *testing.T
	random    *rand.Rand
	isPresent map[string]bool // by key; one whose outcome is unknown is not listed
	lastKey   int
}

func (h *history) check(s *localLedger) {
	if s.isDamaged.Load() {
		h.t.Error("the ledger counts as damaged")
	}
	for key, want := range h.isPresent {
		if _, got := s.entries.View().Get(key); got != want {
			h.t.Errorf("key %s is present: %t, expected %t", key, got, want)
		}
	}
}

func (h *history) run(p *disktest.Process, s *localLedger) {
	ctx, cancel := context.WithCancel(h.t.Context())
	var writer sync.WaitGroup
	writer.Go(func() { s.run(ctx) })
	for steps := h.random.IntN(15); steps > 0 && !p.HasCrashed(); steps-- {
		time.Sleep([]time.Duration{1, 300 * time.Microsecond, time.Second}[h.random.IntN(3)])
		h.lastKey++
		entry := ledger.Entry{Key: strconv.Itoa(h.lastKey), Value: strings.Repeat("v", 1<<h.random.IntN(10))}
		switch action := h.random.IntN(8); {
		case action < 3:
			h.commit(p, s, entry)
		case action < 5:
			s.merge([]ledger.Entry{entry})
		case action < 7:
			h.confirm(p, s)
		default:
			s.rewriteSoon()
		}
	}
	p.Crash()
	cancel()
	writer.Wait()
}

func (h *history) commit(p *disktest.Process, s *localLedger, entry ledger.Entry) {
	err := s.commit([]ledger.Entry{entry})
	if _, isApplied := s.entries.View().Get(entry.Key); isApplied != (err == nil) || err != nil && p.Faults().All == 0 {
		h.t.Errorf("key %s is applied: %t, after %d faults; %v", entry.Key, isApplied, p.Faults().All, err)
	}
	if err == nil || strings.Contains(err.Error(), "nothing was changed") {
		p.Acknowledge(fmt.Sprintf("commit %s: %v", entry.Key, err), func(disktest.Faults) { h.isPresent[entry.Key] = err == nil })
	}
}

// confirm polls as a peer does. The confirmation covers all entries, including loaded ones, which
// the peer may have sent again.
func (h *history) confirm(p *disktest.Process, s *localLedger) {
	view, response := s.entries.View(), s.confirm(0)
	for range 10 {
		if response.Has(reconcile.Saving) {
			time.Sleep(200 * time.Microsecond)
			response = s.confirm(response.Flush)
		}
	}
	if response.Has(reconcile.Saved) {
		p.Acknowledge("confirmed", func(disktest.Faults) {
			for e := range view.From("") {
				h.isPresent[e.Key] = true
			}
		})
	}
}

func mustLoad(t *testing.T, dir *snapshot.Dir, files *disktest.FS) *localLedger {
	t.Helper()
	s, err := loadStore(dir, files)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// A process is killed before its fsync. Its successor loads the entry, and confirms it to a peer.
func TestLoadedEntriesAreSyncedBeforeConfirmation(t *testing.T) {
	dir, files := openDir(t), disktest.New(1)
	var killed *disktest.FS
	files.Fault = func(op, path string) error {
		if op == "sync" && filepath.Base(path) == "ledger" {
			killed = files.AfterCrash()
		}
		return nil
	}
	s := mustLoad(t, dir, files)
	if err := errors.Join(s.commit([]ledger.Entry{{Key: "first"}}), s.commit([]ledger.Entry{{Key: "second"}})); err != nil {
		t.Fatal(err)
	}
	s = mustLoad(t, dir, killed)
	if err := s.flush(); err != nil || s.confirm(0).Flags != reconcile.Saved {
		t.Fatalf("no confirmation; %v", err)
	}
	for range 10 {
		if _, ok := mustLoad(t, dir, killed.AfterPowerLoss()).entries.View().Get("second"); !ok {
			t.Fatal("a confirmed entry is lost")
		}
	}
}

// Rewriting a damaged ledger gives it valid checksums. No power loss makes it look repaired.
func TestDamageSurvivesRewrite(t *testing.T) {
	dir, files := openDir(t), disktest.New(1)
	path := filepath.Join(dir.Path(), "ledger")
	err := mustLoad(t, dir, files).commit([]ledger.Entry{{Key: "lost"}})
	if err := errors.Join(err, files.Truncate(path, 3), files.Sync(path)); err != nil {
		t.Fatal(err)
	}
	var states []*disktest.FS
	files.Fault = func(string, string) error {
		states = append(states, files.AfterPowerLoss())
		return nil
	}
	if err := mustLoad(t, dir, files).flush(); err != nil {
		t.Fatal(err)
	}
	for i, state := range append(states, files.AfterPowerLoss()) {
		if !mustLoad(t, dir, state).isDamaged.Load() {
			t.Errorf("a power loss at operation %d hides the damage", i)
		}
	}
}

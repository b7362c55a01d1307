package snapshot_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/disk/disktest"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A holder with the real core and package persist recovers what it has acknowledged:
//
//   - A sync charge survives a crash once it is committed, and any other after about 40 ms.
//   - It survives a power loss one second later, or once the next process has loaded it. If an fsync
//     fails before that, nothing can save it but a snapshot.
//   - With --state-sync always, a committed charge survives everything. So do a finished snapshot
//     and a saved voter record in either mode.
//   - Recovery reports corruption only after a failed read or fsync.
//
// Package ledgersync has the histories of the ledger.
func TestCrashHistories(t *testing.T) { checkHistories(t, 10) }

func TestManyCrashHistories(t *testing.T) {
	testtier.Long(t)
	checkHistories(t, 2000)
}

func checkHistories(t *testing.T, count int) {
	for _, mode := range []string{"second", "always"} {
		t.Run(mode, func(t *testing.T) {
			disktest.Histories(t, count, func(t *testing.T, random *rand.Rand, start func() (*disktest.Process, *disktest.FS)) {
				time.Sleep(time.Hour) // a cluster's ID is its age since the time at which a bubble starts
				h := &history{t: t, random: random, syncAlways: mode == "always", charges: map[int]charge{}}
				for i := 0; i < 6 && !t.Failed(); i++ {
					h.runProcess(start())
				}
			})
		})
	}
}

const (
	partitions = 2
	asyncDelay = 45 * time.Millisecond // two ticks, and the disk's latency
)

// A history is what a holder's processes have acknowledged. While one runs, charges and savedVote
// are guarded by Process.Acknowledge.
type history struct {
	t          *testing.T
	random     *rand.Rand
	syncAlways bool

	charges       map[int]charge // by key, each of which is charged once
	savedVote     int
	last          int // the last key or vote
	hasFailedSync bool
}

type charge struct {
	isSynced    bool      // it must survive a power loss
	failedSyncs int       // of the current process, before the charge
	founded     time.Time // identifies the cluster
}

func (h *history) runProcess(p *disktest.Process, files *disktest.FS) {
	defer h.endProcess(p)
	dir, err := snapshot.OpenFS(files, "/var/state", "a", "noria")
	if err != nil {
		if p.Faults().All == 0 {
			h.t.Errorf("Open on a healthy disk: %v", err)
		}
		return
	}
	n := loadHolder(h.t, dir, h.syncAlways)
	defer n.stop()
	defer p.Crash()
	h.checkVote(p, dir)
	h.checkCharges(p, n)
	n.start(func(vote uint64) {
		p.Acknowledge(fmt.Sprint("saved vote ", vote), func(disktest.Faults) { h.savedVote = int(vote) })
	})
	h.checkCluster(n)
	var keys []int
	for steps := h.random.IntN(25); steps > 0 && !p.HasCrashed(); steps-- {
		h.last++
		switch action := h.random.IntN(10); {
		case action < 7:
			h.charge(p, n, h.last, action < 5)
			keys = append(keys, h.last)
		case action < 8:
			n.voters.Save(fmt.Append(nil, h.last), uint64(h.last))
		default:
			h.snapshot(p, n, keys)
		}
		pauses := []time.Duration{time.Millisecond, time.Millisecond, 50 * time.Millisecond, 1500 * time.Millisecond}
		time.Sleep(time.Duration(h.random.Int64N(int64(pauses[h.random.IntN(len(pauses))]))))
	}
}

// endProcess forgets the charges that p was allowed to lose.
func (h *history) endProcess(p *disktest.Process) {
	_, lostPower := p.Crash()
	h.hasFailedSync = h.hasFailedSync || p.Faults().Syncs > 0
	for key, c := range h.charges {
		h.charges[key] = charge{isSynced: c.isSynced, founded: c.founded}
		if !c.isSynced && (lostPower || p.Faults().Syncs > c.failedSyncs) {
			delete(h.charges, key)
		}
	}
}

func (h *history) charge(p *disktest.Process, n *holder, key int, isSync bool) {
	before, wasFailing := p.Faults(), n.journal.IsFailing()
	n.take(key, isSync)
	c := charge{isSynced: isSync && h.syncAlways, failedSyncs: before.Syncs, founded: n.founded()}
	n.tasks.Go(func() {
		if !isSync {
			time.Sleep(asyncDelay)
			if wasFailing || n.journal.IsFailing() || p.Faults() != before {
				return
			}
		} else if err := n.journal.Commit(); err != nil {
			if p.Faults().All == 0 {
				h.t.Errorf("Commit on a healthy disk: %v", err)
			}
			return
		}
		p.Acknowledge(fmt.Sprint("charged key ", key), func(disktest.Faults) {
			if !h.charges[key].isSynced {
				h.charges[key] = c
			}
		})
		time.Sleep(time.Second)
		p.Acknowledge(fmt.Sprint("a second after key ", key), func(now disktest.Faults) { h.expectSynced(key, now) })
	})
}

func (h *history) expectSynced(key int, now disktest.Faults) {
	if c := h.charges[key]; c.failedSyncs == now.Syncs {
		c.isSynced = true
		h.charges[key] = c
	}
}

// snapshot expects a save to include all keys so far, even those that the journal has lost.
func (h *history) snapshot(p *disktest.Process, n *holder, keys []int) {
	c := charge{isSynced: true, founded: n.founded()}
	n.tasks.Go(func() {
		if n.saver.Save(h.t.Context(), 0, false) != nil {
			return
		}
		p.Acknowledge(fmt.Sprint("saved keys ", keys), func(disktest.Faults) {
			for _, key := range keys {
				h.charges[key] = c
			}
		})
	})
}

func (h *history) checkVote(p *disktest.Process, dir *snapshot.Dir) {
	record, err := dir.Voters()
	if err != nil && p.Faults().All > 0 {
		return
	}
	vote, _ := strconv.Atoi(string(record))
	if err != nil || vote < h.savedVote {
		h.t.Errorf("recovered vote %q, expected %d or later; %v", record, h.savedVote, err)
	}
	p.Acknowledge(fmt.Sprint("recovered vote ", vote), func(now disktest.Faults) {
		if now.Syncs == 0 {
			h.savedVote = vote // the core acts on it without saving it again
		}
	})
}

func (h *history) checkCharges(p *disktest.Process, n *holder) {
	if skipped := n.saver.Status().Skipped; skipped > 0 && p.Faults().All > 0 {
		clear(h.charges) // the holder could not read them, and says so
	} else if skipped > 0 && !h.hasFailedSync {
		h.t.Errorf("recovery reports corruption in %d places", skipped)
	}
	for _, key := range slices.Sorted(maps.Keys(h.charges)) {
		if got, _ := n.core.Saved.State(n.now(), key%partitions, strconv.Itoa(key)); got.Debt == 0 {
			h.t.Errorf("the charge of key %d is lost", key)
		}
	}
	p.Acknowledge("loaded", func(now disktest.Faults) {
		for key := range h.charges {
			h.expectSynced(key, now)
		}
	})
}

// checkCluster checks the cluster metadata, which only the journal has.
func (h *history) checkCluster(n *holder) {
	for key, c := range h.charges {
		if got := n.founded(); !got.Equal(c.founded) {
			h.t.Errorf("the cluster was founded at %v, but the one that charged key %d at %v", got, key, c.founded)
			return
		}
	}
}

// A holder is a cluster of one node, without its network.
type holder struct {
	t       *testing.T
	began   time.Time
	dir     *snapshot.Dir
	journal *persist.Journal
	saver   *persist.Saver
	voters  *persist.VoterFile
	tasks   sync.WaitGroup
	cancel  context.CancelFunc

	mu   sync.Mutex
	core *core.Core // guarded by mu
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func loadHolder(t *testing.T, dir *snapshot.Dir, syncAlways bool) *holder {
	n := &holder{t: t, began: time.Now(), dir: dir, journal: persist.NewJournal(dir, syncAlways)}
	log, boot := slog.New(slog.DiscardHandler), uint64(n.began.UnixMilli())
	newStore := func() *store.Store {
		return must(store.New(store.Config{Partitions: partitions, Epoch: n.began}))
	}
	n.core = must(core.New(core.Config{
		Self: "a", Boot: boot, Partitions: partitions, MayBootstrap: true, Epoch: n.began, Journal: n.journal.Record,
		Store: newStore(), Replicas: newStore(), Saved: newStore(), NewSaved: newStore,
	}))
	n.voters, _ = persist.OpenVoterFile(dir, log)
	n.saver = persist.NewSaver(persist.Config{
		Core: n, Self: "a", Dir: dir, Boot: boot, Every: 3 * time.Second, Log: log, Now: n.now, Modified: n.core.Store.Modified,
		View: func() *peers.View { return new(peers.View) }, PanicErr: func() error { return nil },
	}, n.journal)
	n.saver.Load(t.Context())
	n.saver.BeginJournal()
	return n
}

// start runs the background tasks, and returns when n holds all partitions.
func (n *holder) start(onVoteSaved func(uint64)) {
	ctx, cancel := context.WithCancel(n.t.Context())
	n.cancel = cancel
	table := must(must(ring.NewBuilder(ring.Params{Partitions: partitions})).Table([]ring.Member{"a"}))
	n.core.View(n.now(), core.View{Members: []core.Member{{ID: "a", Boot: n.core.Boot}}, Table: table})
	n.tasks.Go(func() { n.saver.Run(ctx) })
	n.tasks.Go(func() { n.saver.WriteJournal(ctx) })
	n.tasks.Go(func() { n.saver.SyncJournal(ctx) })
	n.tasks.Go(func() { n.voters.Run(ctx, onVoteSaved) })
	n.tasks.Go(func() {
		for clock.Sleep(ctx, timing.Tick) == nil {
			n.Step((*core.Core).Tick)
		}
	})
	time.Sleep(5*timing.Tick + time.Microsecond)
}

func (n *holder) stop() {
	n.cancel()
	n.tasks.Wait()
	n.dir.Close()
}

func (n *holder) now() bucket.Instant { return bucket.Instant(time.Since(n.began)) }
func (n *holder) Partitions() int     { return partitions }

func (n *holder) Step(do func(*core.Core, bucket.Instant)) {
	n.Inspect(func(c *core.Core) { do(c, n.now()) })
}

func (n *holder) Inspect(do func(*core.Core)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do(n.core)
}

func (n *holder) founded() (at time.Time) {
	n.Inspect(func(c *core.Core) { at = c.Founded() })
	return at
}

// take charges key. It journals a sync charge immediately, and leaves any other to the next tick.
func (n *holder) take(key int, isSync bool) {
	r := bucket.Request{Key: strconv.Itoa(key), Limit: bucket.MustParseLimit("quota 10 per month"), Cost: 1}
	if key%7 == 0 { // changes the format of its files
		r.Limit = bucket.MustParseLimit("sliding 10 per 24h")
	}
	n.Step(func(c *core.Core, now bucket.Instant) {
		if d, err := c.Store.Take(now, key%partitions, &r); err != nil || !d.Allowed {
			n.t.Errorf("key %d: %+v, %v", key, d, err)
		}
		if isSync {
			core.NewBatch(c, now, []*core.SyncChange{{Partition: ring.Partition(key % partitions), Key: r.Key}})
		}
	})
}

// A restart journals a full copy of each partition, and a large one takes several messages. A power
// loss between them must not cost the earlier copy.
func TestTornCopyKeepsEarlierCharges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 2000
		time.Sleep(time.Hour)
		load := func(files *disktest.FS) *holder {
			return loadHolder(t, must(snapshot.OpenFS(files, "/state", "a", "noria")), true)
		}
		files := disktest.New(1)
		n := load(files)
		n.start(nil)
		for i := range keys {
			n.take(i*partitions, false)
		}
		time.Sleep(2 * time.Second)
		n.stop()

		n = load(files)
		n.start(nil)
		n.stop()
		const path = "/state/journal.2"
		size := must(files.Size(path))
		if files.IsSynced(path) {
			t.Fatal("the copy is synced, so it cannot be torn")
		}
		for _, kept := range []int64{size * 3 / 4, size / 2, size / 4} {
			torn := files.AfterCrash()
			torn.Truncate(path, kept)
			n, lost := load(torn), 0
			n.start(nil)
			n.stop()
			for i := range keys {
				if got, _ := n.core.Store.State(n.now(), 0, strconv.Itoa(i*partitions)); got.Debt == 0 {
					lost++
				}
			}
			if unknown := n.core.Store.UnknownPartitions(); lost > 0 || len(unknown) > 0 {
				t.Errorf("with %d of %d bytes, %d charges are lost and partitions %v are unknown", kept, size, lost, unknown)
			}
		}
	})
}

package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/ring"
)

// A saver saves the node's buckets in Config.State, and loads them when the node starts.
type saver struct {
	*driver
	dir      *snapshot.Dir // nil for a node that saves nothing
	wallTime func() time.Time

	writing sync.Mutex       // held during a save; guards the next four fields
	had     []bucket.Instant // by partition: when a save last found its buckets here, or still unmerged
	isFinal bool             // saveLast has run
	took    time.Duration    // how long the last save took
	fresh   int              // how many of the files have the node's present buckets and no others

	statusMu sync.Mutex
	status   StateStatus // guarded by statusMu
}

// StateStatus describes what a node with Config.State has saved.
type StateStatus struct {
	Dir        string        `json:"dir"`
	Saved      time.Time     `json:"saved,omitzero"` // when the last save ended, or found nothing new; zero before the first
	Took       time.Duration `json:"took_ns"`        // how long the last save took
	Partitions int           `json:"partitions"`     // the number of partitions in the last save
	Bytes      int64         `json:"bytes"`          // the size of the last save
	Failures   uint64        `json:"failures"`       // saves that failed
	Loaded     int           `json:"loaded"`         // partitions that were read at the start
	Unmerged   int           `json:"unmerged"`       // those of the loaded partitions that are not merged yet with the buckets of other members
	Skipped    int           `json:"skipped"`        // torn or corrupted files, which the node could not read completely at the start
}

const (
	// maxElapsed is the greatest age of saved buckets. A greater one comes from a broken clock.
	maxElapsed = 50 * 366 * 24 * time.Hour

	// keepFor is how long a partition stays in the files after it has moved, in units of Config.StateEvery. By then its new
	// holder has saved it too.
	keepFor = 3

	// freshFiles is how many saves a node makes after its last change. With two, the previous file can replace a corrupted one.
	freshFiles = 2

	// savePauses is how many pauses a save has, so that it leaves time for checks.
	savePauses = 256
)

// init prepares the saver for Config.State. It may raise d.boot, so it must be called before any other use of d.boot.
func (s *saver) init(d *driver, partitions int) error {
	s.driver, s.dir, s.wallTime = d, d.config.State, time.Now
	if s.dir == nil {
		return nil
	}
	if d.isGateway() {
		return fmt.Errorf("%w: State: a gateway holds nothing that it could save", ErrConfig)
	}
	info := s.dir.Info()
	if mine := d.config.Ring.String(); info.Ring != "" && info.Ring != mine {
		return fmt.Errorf("%w: State: %s was saved with the ring %q, this node has %q", ErrConfig, s.dir.Path(), info.Ring, mine)
	}
	d.boot = max(d.boot, info.Boot+1) // the clock may have been set back since the last run
	s.had = make([]bucket.Instant, partitions)
	for p := range s.had {
		s.had[p] = -bucket.Instant(maxElapsed)
	}
	s.status = StateStatus{Dir: s.dir.Path(), Skipped: len(s.dir.Skipped())}
	return nil
}

// load reads the saved buckets. It skips files that cannot be read.
func (s *saver) load(ctx context.Context) {
	if s.dir == nil {
		return
	}
	began, info := time.Now(), s.dir.Info()
	for _, err := range s.dir.Skipped() {
		s.log.Error("a file of saved buckets cannot be read, it is skipped", "err", err)
	}
	loaded, err := s.loadPartitions(ctx)
	if err != nil && ctx.Err() == nil {
		s.log.Error("some saved buckets cannot be read, they are skipped", "err", err)
	}
	s.coreMu.Lock()
	if info.Members > 1 {
		s.core.AwaitOthers()
	}
	if err != nil || len(s.dir.Skipped()) > 0 {
		s.core.LostSaved()
	}
	s.coreMu.Unlock()
	s.statusMu.Lock()
	s.status.Loaded = loaded
	if err != nil {
		s.status.Skipped++
	}
	s.statusMu.Unlock()
	if info.Node != "" {
		s.log.Info("loaded the saved buckets", "partition_count", loaded, "partition", loaded, "took", time.Since(began))
	}
}

// loadPartitions passes all saved buckets to the core. It returns the number of partitions, and the last error.
func (s *saver) loadPartitions(ctx context.Context) (loaded int, err error) {
	now, last, skipped := s.wallTime(), -1, error(nil)
	err = s.dir.Read(func(p snapshot.Part) error {
		msg, err := core.ReadMessage(p.Message)
		if err == nil {
			err = s.loadMessage(now.Sub(p.Saved), msg)
		}
		switch {
		case err != nil:
			skipped = err
		case p.Partition != last && p.Partition < len(s.had):
			s.had[p.Partition] = s.now()
			loaded++
			last = p.Partition
		}
		return ctx.Err()
	})
	return loaded, errors.Join(err, skipped)
}

// loadMessage passes a saved message to the core. The argument elapsed is the time since the save by the wall clock. If it is
// negative, it counts as 0.
func (s *saver) loadMessage(elapsed time.Duration, msg *core.Message) error {
	s.coreMu.Lock()
	defer s.coreMu.Unlock()
	now := s.now()
	return s.core.Load(now, now-bucket.Instant(min(max(elapsed, 0), maxElapsed)), msg)
}

// stateStatus returns the StateStatus, or nil if the node saves nothing.
func (s *saver) stateStatus() *StateStatus {
	if s.dir == nil {
		return nil
	}
	s.statusMu.Lock()
	status := s.status
	s.statusMu.Unlock()
	status.Unmerged = withCore(s.driver, (*core.Core).Unsaved)
	return &status
}

// run saves the node's buckets every Config.StateEvery, until ctx ends.
func (s *saver) run(ctx context.Context) error {
	if s.dir == nil {
		return nil
	}
	if err := s.poll(ctx, func() bool { return s.view.Load() != nil }); err != nil {
		return err
	}
	every := s.config.StateEvery
	for {
		s.writing.Lock()
		pause := max(every-s.took, every/2) // so that saves end StateEvery apart
		s.writing.Unlock()
		if err := s.sleep(ctx, pause); err != nil {
			return err
		}
		_ = s.save(ctx, every/8, false) // save logs and counts the error, and the next save tries again
	}
}

// saveFirst saves all buckets before a leaving node hands them over, because the new holders have not saved them yet. It takes at
// most a third of the time until ctx ends.
func (s *saver) saveFirst(ctx context.Context) {
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/3)
		defer cancel()
	}
	_ = s.save(ctx, 0, false) // if the error persists, saveLast returns it
}

// saveLast makes the node stop deciding for good, and saves the buckets that the others have not taken over. An error wraps
// ErrNotSaved.
func (s *saver) saveLast() error {
	if s.dir == nil {
		return nil
	}
	s.stepCore(func(c *core.Core, now bucket.Instant) { c.Seal(now) })
	return s.save(context.Background(), 0, true)
}

// save writes the node's buckets. If a partition has moved to another node, its last saved buckets stay in the files for a while,
// or for good if this is the last save. The argument spread is the total time for which the save pauses, to leave the processors
// to checks. save logs and counts an error, which wraps ErrNotSaved. If ctx ends, save stops without an error. It writes nothing
// if the files are up to date, unless this is the last save.
func (s *saver) save(ctx context.Context, spread time.Duration, isLast bool) error {
	if s.dir == nil {
		return nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.isFinal {
		return nil
	}
	s.isFinal = isLast
	began, head := time.Now(), s.head(isLast)
	if s.store.Modified() || head.Members != s.dir.Info().Members {
		s.fresh = 0
	}
	if s.fresh >= freshFiles && !isLast {
		s.skipSave()
		return nil
	}
	s.fresh++
	info, err := s.dir.Write(head, func(w *snapshot.Writer) error { return s.writePartitions(ctx, w, spread, isLast) })
	if s.took = time.Since(began); err != nil {
		s.fresh = 0
	}
	s.statusMu.Lock()
	defer s.statusMu.Unlock()
	status := &s.status
	switch {
	case err == nil:
		status.Saved, status.Took, status.Partitions, status.Bytes = s.wallTime(), s.took, info.Partitions, info.Bytes
		s.log.Debug("saved", "partition_count", info.Partitions, "partition", info.Partitions, "took", status.Took)
	case ctx.Err() == nil:
		status.Failures++
		s.log.Error("cannot save, the buckets that were saved before stay", "err", err)
		return fmt.Errorf("%w: %w", ErrNotSaved, err)
	}
	return nil
}

// skipSave records that the files are up to date, as if a save had just written them. The caller holds s.writing.
func (s *saver) skipSave() {
	now := s.now()
	for p := range s.had {
		if s.isHolder(ring.Partition(p)) {
			s.had[p] = now
		}
	}
	s.took = 0
	s.statusMu.Lock()
	defer s.statusMu.Unlock()
	s.status.Saved = s.wallTime()
}

// head returns the header of a save.
func (s *saver) head(isLast bool) snapshot.Head {
	h := snapshot.Head{Ring: s.config.Ring.String(), Boot: s.boot, Written: s.wallTime(), Members: 1}
	if v := s.view.Load(); v != nil {
		h.Members = max(len(v.holders()), 1)
	}
	if isLast { // if the whole cluster stops, the others may have left a moment ago, and will come back too
		h.Members = max(h.Members, s.dir.Info().Members)
	}
	return h
}

func (s *saver) writePartitions(ctx context.Context, w *snapshot.Writer, spread time.Duration, isLast bool) error {
	count := len(s.had)
	for p := range count {
		if p%(count/savePauses+1) == 0 {
			if err := s.sleep(ctx, spread/savePauses); err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.writePartition(w, p, isLast); err != nil {
			return err
		}
	}
	return nil
}

func (s *saver) writePartition(w *snapshot.Writer, p int, isLast bool) error {
	var (
		now        bucket.Instant
		wall       time.Time
		parcels    []core.Parcel
		isUnmerged bool
		holds      bool
	)
	hasPartition := withCore(s.driver, func(c *core.Core) (has bool) {
		now, wall, isUnmerged = s.now(), s.wallTime(), c.IsUnsaved(ring.Partition(p))
		parcels, has = c.Save(now, ring.Partition(p))
		holds = c.Holds(ring.Partition(p))
		return has
	})
	if first := s.panicked.Load(); first != nil { // the buckets may be wrong, so the last save stays
		return first
	}
	if hasPartition || isUnmerged {
		s.had[p] = now
	}
	keeps := !hasPartition && (isLast || isUnmerged || now.Sub(s.had[p]) <= keepFor*s.config.StateEvery)
	if keeps || hasPartition && !holds { // the next save may differ although the store stays as it is
		s.fresh = 0
	}
	if keeps {
		return w.Keep(p)
	}
	for _, msg := range core.Messages(parcels) {
		if err := w.Add(p, wall, msg.Append(nil)); err != nil {
			return err
		}
	}
	return nil
}

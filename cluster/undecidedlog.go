package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// undecidedRepeat is the shortest time between two log lines about undecided requests.
const undecidedRepeat = 10 * time.Second

// An undecidedCount has the undecided requests that are not in the log yet. It is safe for
// concurrent use.
type undecidedCount struct {
	mu     sync.Mutex
	count  int           // guarded by mu
	silent []ring.Member // their holders that were silent, at most peers.MaxNames; guarded by mu
}

// take returns the count and the sorted names, and clears both.
func (u *undecidedCount) take() (count int, silent []ring.Member) {
	u.mu.Lock()
	defer u.mu.Unlock()
	count, silent, u.count, u.silent = u.count, u.silent, 0, nil
	slices.Sort(silent)
	return count, silent
}

// recordUndecided counts request k for the log, if it is undecided.
func (mc *multiCheck) recordUndecided(k int) {
	if !mc.decisions[k].Undecided {
		return
	}
	u, m := &mc.checker.fallback.undecided, mc.checker.driver.HolderOf(mc.partition(k))
	u.mu.Lock()
	defer u.mu.Unlock()
	u.count++
	if m != nil && m.IsSilent() && len(u.silent) < peers.MaxNames && !slices.Contains(u.silent, m.ID) {
		u.silent = append(u.silent, m.ID)
	}
}

// logUndecided runs until ctx ends. It logs how many requests were undecided since its last line.
// So no request waits for the log.
func (f *fallback) logUndecided(ctx context.Context) error {
	var logged time.Time
	for ctx.Err() == nil {
		select {
		case <-ctx.Done(): // the last requests are logged too
		case <-f.self.pulse.next():
			if time.Since(logged) < undecidedRepeat {
				continue
			}
		}
		if count, silent := f.undecided.take(); count > 0 {
			logged = time.Now()
			f.self.log.Warn("requests rejected as undecided: their holders did not respond in time", "request_count", count, "silent", silent)
		}
	}
	return ctx.Err()
}

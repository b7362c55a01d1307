package noria

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/internal/failure"
)

// oneSlot returns fail-closed Slots with one slot per key.
func oneSlot(t *testing.T, n *cluster.Node) *Slots {
	t.Helper()
	l, err := limiter.New(limiter.Config{Cluster: n, Limit: bucket.MustParseLimit("concurrency 1"), OnLost: bucket.Deny})
	if err != nil {
		t.Fatal(err)
	}
	return &Slots{limiter: l, keep: defaultKeep}
}

// Run returns promptly if the holder fails, and the release reaches its successor.
func TestSlotIsFreedAtSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		slots, key := oneSlot(t, c.Node("a")), c.KeyAt("c", "job")
		var ended time.Time
		err := slots.Run(t.Context(), key, func(context.Context) error {
			time.Sleep(time.Second) // the heir gets the slot
			c.Freeze("c")
			ended = time.Now()
			return nil
		})
		if waited := time.Since(ended); err != nil || waited > releaseTimeout {
			t.Errorf("Run returns %v, %v after its function; want nil within %v", err, waited, releaseTimeout)
		}
		time.Sleep(10 * time.Second)
		if err := oneSlot(t, c.Node("b")).Run(t.Context(), key, func(context.Context) error { return nil }); err != nil {
			t.Errorf("the next function: %v, want the free slot", err)
		}
	})
}

// A timeout is not reported as all slots being taken.
func TestSlotIsUndecided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		slots, key := oneSlot(t, c.Node("a")), c.KeyAt("c", "job")
		c.Freeze("c")
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		err := slots.Run(ctx, key, func(context.Context) error { return nil })
		if !errors.Is(err, failure.ErrUndecided) || !errors.Is(err, ErrBusy) || err.Error() != failure.ErrUndecided.Error() {
			t.Errorf("Run returns %v, want ErrUndecided, which is also ErrBusy", err)
		}
	})
}

package noria

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/noriahq/noria/cluster"
)

// ErrStopped is wrapped, together with the cause, by each error of Start and Fleet.Err after which the
// node has stopped trying. That Fleet will never share its limits, so a service should exit. After any
// other error, the node keeps joining.
var ErrStopped = errors.New("node has stopped")

func stopped(cause error) error { return fmt.Errorf("%w: %w", ErrStopped, cause) }

// Done is closed when the node stops, by Close or a failure such as a panic or a late rejection by
// the cluster, or if Node is nil. Err then says why. Each limit follows its Outage mode from then on,
// so a service should exit, or start another Fleet.
func (f *Fleet) Done() <-chan struct{} {
	if r := f.run; r != nil {
		return r.ended
	}
	ended := make(chan struct{})
	close(ended)
	return ended
}

// Err is cluster.ErrNotReady while the node is joining, and nil while it runs or after it has run and
// stopped cleanly. Otherwise it wraps ErrStopped and the cause, such as cluster.ErrNameTaken or
// cluster.ErrPanicked, and also cluster.ErrNotReady if Node is nil.
func (f *Fleet) Err() error {
	r := f.run
	if r == nil {
		return fmt.Errorf("%w: %w", cluster.ErrNotReady, cmp.Or(f.startErr, ErrStopped))
	}
	select {
	case <-r.ended:
		if r.err != nil {
			return stopped(r.err)
		}
		if !f.wasReady.Load() {
			return stopped(cluster.ErrNotReady)
		}
	default:
	}
	if !f.wasReady.Load() {
		return cluster.ErrNotReady
	}
	return nil
}

package noria

import "github.com/noriahq/noria/cluster"

// Done returns a channel that is closed when the node has ended: after Close, or by itself, for example after a panic.
// If Start has failed, the channel is closed already. From then on this process decides alone, as Check describes. A
// service that needs the limits of the whole fleet can then exit, or start another Fleet.
func (f *Fleet) Done() <-chan struct{} {
	if r := f.run.Load(); r != nil {
		return r.ended
	}
	ended := make(chan struct{})
	close(ended)
	return ended
}

// Err returns the reason why the node has ended by itself. It wraps cluster.ErrPanicked after a panic in the node. Err
// returns nil while the node runs and after a normal end, and cluster.ErrNotReady if Start has failed.
func (f *Fleet) Err() error {
	r := f.run.Load()
	if r == nil {
		return cluster.ErrNotReady
	}
	select {
	case <-r.ended:
		return r.err
	default:
		return nil
	}
}

package noria

import "github.com/noriahq/noria/cluster"

// Done returns a channel that is closed when the node has ended: after Close, or by itself, for example after a panic.
// If Node is nil, the channel is closed already. From then on this process decides alone, as Check describes. A
// service that needs the limits of the whole fleet can then exit, or start another Fleet.
func (f *Fleet) Done() <-chan struct{} {
	if r := f.run; r != nil {
		return r.ended
	}
	ended := make(chan struct{})
	close(ended)
	return ended
}

// Err returns the reason why the node has ended by itself. It wraps cluster.ErrPanicked after a panic in the node. Err
// returns nil while the node runs and after a normal end, and cluster.ErrNotReady if it has not been ready yet.
func (f *Fleet) Err() error {
	r := f.run
	if r == nil {
		return cluster.ErrNotReady
	}
	select {
	case <-r.ended:
		if r.err != nil {
			return r.err
		}
	default:
	}
	if !f.wasReady.Load() {
		return cluster.ErrNotReady
	}
	return nil
}

package core

import "github.com/noriahq/noria/bucket"

// An arena hands out slices of memory that it reuses after reset. The zero value is ready to use.
type arena[T any] struct {
	block []T // its length is the part that is handed out
}

// take returns a slice of n zero values. If the block is too small, the next one has twice its size. So after a few
// resets one block has room for everything.
func (a *arena[T]) take(n int) []T {
	if n == 0 {
		return nil
	}
	if n > cap(a.block)-len(a.block) {
		a.block = make([]T, 0, max(n, 2*cap(a.block)))
	}
	from := len(a.block)
	a.block = a.block[:from+n]
	return a.block[from : from+n : from+n]
}

// reset makes all slices from take invalid. It drops a block that was mostly unused.
func (a *arena[T]) reset() {
	if len(a.block) < cap(a.block)/8 {
		a.block = nil
	}
	clear(a.block)
	a.block = a.block[:0]
}

// scratch is the memory of messages with changes. A busy node sends and receives megabytes of these at each Tick.
type scratch struct {
	parcels arena[Parcel]
	changes arena[bucket.Change]
}

// reset makes the messages in s invalid.
func (s *scratch) reset() {
	s.parcels.reset()
	s.changes.reset()
}

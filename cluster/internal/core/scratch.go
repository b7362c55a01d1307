package core

import "github.com/noriahq/noria/bucket/store"

// An arena allocates slices that it reuses after reset. The zero value is ready to use.
type arena[T any] struct {
	block []T // its length is the allocated part
}

// take returns n zero values. Blocks double until one fits everything.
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

// maxKeptBlock is enough for one full message. Such a block outlasts a small use, because full and
// small messages alternate under load.
const maxKeptBlock = 1024

// reset invalidates all slices. It frees a block that was not used, or a large one that was mostly unused.
func (a *arena[T]) reset() {
	if used := len(a.block); used == 0 || used < cap(a.block)/8 && cap(a.block) > maxKeptBlock {
		a.block = nil
	}
	clear(a.block)
	a.block = a.block[:0]
}

// scratch backs replication messages, which can total megabytes per Tick.
type scratch struct {
	parcels arena[Parcel]
	changes arena[store.Change]
}

func (s *scratch) reset() {
	s.parcels.reset()
	s.changes.reset()
}

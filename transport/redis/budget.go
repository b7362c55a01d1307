package redis

import (
	"errors"
	"sync/atomic"
)

const (
	// ownBytes is how much memory a connection may always use for one command, and again for the commands after MULTI.
	ownBytes = 16 << 10

	// sharedBytes is how much all connections together may use beyond that.
	sharedBytes = 64 << 20
)

// errCrowded is the error for a command for which sharedBytes has no room.
var errCrowded = errors.New("too many clients are sending large commands; send smaller ones, or try again")

// A claim is the part of sharedBytes that one buffer uses. It is for one goroutine.
type claim struct {
	total *atomic.Int64 // the sum of all claims of a server
	bytes int64
}

// resize makes c cover a buffer of the given size, and reports whether there is room for that. If not, c stays as it was.
func (c *claim) resize(size int) bool {
	more := max(int64(size)-ownBytes, 0) - c.bytes
	if more != 0 && c.total.Add(more) > sharedBytes && more > 0 {
		c.total.Add(-more)
		return false
	}
	c.bytes += more
	return true
}

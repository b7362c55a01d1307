package server

import (
	"math"

	"golang.org/x/sys/unix"
)

// freeDisk returns the number of free bytes on the disk of dir. It returns 0 if dir is in memory, or if the number is
// unknown.
func freeDisk(dir string) int64 {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return 0
	}
	switch uint32(s.Type) { // the fields have different widths on other processors
	case unix.TMPFS_MAGIC, unix.RAMFS_MAGIC:
		return 0
	}
	block := max(uint64(s.Bsize), 1)
	return int64(min(s.Bavail, math.MaxInt64/block) * block)
}

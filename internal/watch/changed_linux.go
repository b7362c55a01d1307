package watch

import (
	"os"
	"syscall"
)

// changeTime returns the time at which the inode of a file changed, which programs cannot set. It is the zero value
// if the time is unknown.
func changeTime(info os.FileInfo) syscall.Timespec {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return s.Ctim
	}
	return syscall.Timespec{}
}

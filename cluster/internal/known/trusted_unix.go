//go:build unix

package known

import (
	"io/fs"
	"os"
	"syscall"
)

// trusted reports whether only this user and root could have written the file.
func trusted(info fs.FileInfo) bool {
	s, ok := info.Sys().(*syscall.Stat_t)
	return ok && (int(s.Uid) == os.Geteuid() || s.Uid == 0) && info.Mode().Perm()&0o022 == 0
}

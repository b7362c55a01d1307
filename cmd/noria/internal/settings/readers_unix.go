//go:build unix

package settings

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// Readers returns who can read the file at path, according to the modes of the file and of its folders. It returns
// ownRead for files that nobody on this machine can change: files on read-only mounts, such as secrets of Docker and
// Kubernetes, and files that the kubelet has written, which have a link named ..data beside them.
func Readers(path string) Readership {
	if _, err := os.Lstat(filepath.Join(filepath.Dir(path), "..data")); err == nil {
		return OwnRead
	}
	path, err := filepath.Abs(path)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return OwnRead // the file was removed after the node had read it
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode()&0o004 == 0 || isMounted(path) {
		return OwnRead
	}
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		above, err := os.Stat(dir)
		if err != nil || above.Mode()&0o001 == 0 {
			return OwnRead
		}
		if dir == filepath.Dir(dir) {
			break
		}
	}
	groups, _ := os.Getgroups()
	owner, ok := info.Sys().(*syscall.Stat_t)
	if me := os.Geteuid(); !ok || me == 0 || int(owner.Uid) == me || int(owner.Gid) == os.Getegid() || slices.Contains(groups, int(owner.Gid)) {
		return AllRead
	}
	return allReadAsNode
}

//go:build unix

package pki

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// keepOwner gives f the owner and the group of the old file that f will replace. The argument mode is the future mode of f. If the
// user may not change the owner, keepOwner returns an error only if another user could then lose read access.
func keepOwner(f *os.File, old fs.FileInfo, mode fs.FileMode) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	was, ok := old.Sys().(*syscall.Stat_t)
	is, known := info.Sys().(*syscall.Stat_t)
	if !ok || !known || was.Uid == is.Uid && was.Gid == is.Gid {
		return nil
	}
	err = f.Chown(int(was.Uid), int(was.Gid))
	if errors.Is(err, fs.ErrPermission) {
		return lostOwner(was, is, mode)
	}
	return err
}

// lostOwner returns an error if a change of a file's owner and group could stop a user from reading it. The first argument is the
// file's old state, and the second its new state. Both have the same mode.
func lostOwner(was, is *syscall.Stat_t, mode fs.FileMode) error {
	switch {
	case mode&0o004 != 0, was.Uid == is.Uid && mode&0o040 == 0:
		return nil
	case was.Uid != is.Uid:
		return fmt.Errorf("the existing file belongs to user %d and group %d, and a node running as either could not read its replacement: run this as root", was.Uid, was.Gid)
	}
	return fmt.Errorf("group %d can read the existing file but could not read its replacement, because you are not a member: run this as root, or join the group", was.Gid)
}

package settings

import "golang.org/x/sys/unix"

// isMounted reports whether the file at path is on a read-only mount other than /. The mount of / does not count:
// systemd makes it read-only for a service (ProtectSystem=strict), but other processes can write there.
func isMounted(path string) bool {
	var s unix.Statfs_t
	if unix.Statfs(path, &s) != nil || s.Flags&unix.ST_RDONLY == 0 {
		return false
	}
	own, root := mountOf(path), mountOf("/")
	return own == 0 || own != root
}

// mountOf returns the ID of path's mount, or 0 if the kernel does not report it.
func mountOf(path string) uint64 {
	var s unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &s) != nil || s.Mask&unix.STATX_MNT_ID == 0 {
		return 0
	}
	return s.Mnt_id
}

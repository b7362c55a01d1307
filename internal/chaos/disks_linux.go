package chaos

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"
)

// SetDiskFull implements DiskFiller. A file size limit of zero fails every write of the process to
// a file, and needs no privileges.
func (f *persistentCluster) SetDiskFull(_ context.Context, name string, full bool) error {
	n, err := f.node(name)
	if err != nil || !n.Alive() {
		return err
	}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_FSIZE, &limit); err != nil {
		return fmt.Errorf("read the file size limit: %w", err)
	}
	if full {
		limit.Cur = 0
	}
	if err := unix.Prlimit(n.Pid(), unix.RLIMIT_FSIZE, &limit, nil); err != nil {
		return fmt.Errorf("set the file size limit of %s: %w", name, err)
	}
	return nil
}

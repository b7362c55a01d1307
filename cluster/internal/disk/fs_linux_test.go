package disk

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

// Linux rejects an fsync of the null device, which shows that the system call is made.
func TestSyncReachesTheKernel(t *testing.T) {
	var g Guard
	f, err := g.Open(os.DevNull, os.O_WRONLY)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for name, err := range map[string]error{"File.Sync": f.Sync(), "Guard.Sync": g.Sync(os.DevNull)} {
		if !errors.Is(err, syscall.EINVAL) {
			t.Errorf("%s = %v, want EINVAL", name, err)
		}
	}
}

//go:build unix

package launch

import (
	"errors"
	"syscall"
)

// signalGroup sends sig to a process group. It is no error if the group is empty.
func signalGroup(id int, sig syscall.Signal) error {
	if err := syscall.Kill(-id, sig); !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

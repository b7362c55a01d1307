package launch

import (
	"os"
	"syscall"
)

// Windows has no signals that freeze a process and resume it. Sending them is an error, and so is sending SIGTERM, so
// processes can only be killed.
const (
	sigStop     = syscall.Signal(19)
	sigContinue = syscall.Signal(18)
)

// signalGroup signals only the group's first process.
func signalGroup(id int, sig syscall.Signal) error {
	p, err := os.FindProcess(id)
	if err != nil {
		return err
	}
	return p.Signal(sig)
}

// attributes cannot tie the child process to this one on this system. It keeps running if this one is killed.
func attributes(bool) *syscall.SysProcAttr { return nil }

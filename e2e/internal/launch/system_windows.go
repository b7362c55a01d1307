package launch

import "syscall"

// Windows has no signals that freeze a process and resume it. Sending them is an error, and so is sending SIGTERM, so
// processes can only be killed.
const (
	sigStop     = syscall.Signal(19)
	sigContinue = syscall.Signal(18)
)

// attributes cannot tie the child process to this one on this system. It keeps running if this one is killed.
func attributes(bool) *syscall.SysProcAttr { return nil }

//go:build unix && !linux

package launch

import "syscall"

// Signals that freeze a process and resume it.
const (
	sigStop     = syscall.SIGSTOP
	sigContinue = syscall.SIGCONT
)

// attributes cannot tie the child process to this one on this system. It keeps running if this one is killed.
func attributes(ownGroup bool) *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: ownGroup} }

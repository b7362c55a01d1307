package cputime

import (
	"syscall"
	"time"
)

func used() time.Duration {
	var created, exited, system, user syscall.Filetime
	self, _ := syscall.GetCurrentProcess() // a constant handle, with all rights
	_ = syscall.GetProcessTimes(self, &created, &exited, &system, &user)
	return duration(system) + duration(user)
}

func duration(t syscall.Filetime) time.Duration {
	return (time.Duration(t.HighDateTime)<<32 | time.Duration(t.LowDateTime)) * 100 * time.Nanosecond
}

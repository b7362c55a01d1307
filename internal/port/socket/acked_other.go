//go:build !linux

package socket

import "syscall"

// ackedBytes returns zero values, because these systems have no such call.
func ackedBytes(syscall.Conn) (acked uint64, more bool) { return 0, false }

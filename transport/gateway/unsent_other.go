//go:build !linux

package gateway

import "syscall"

// limitUnsent does nothing on other systems.
func limitUnsent(string, string, syscall.RawConn) error { return nil }

//go:build !linux

package server

// freeDisk returns 4 GiB. Only the Linux version finds out the free space.
func freeDisk(string) int64 { return 4 << 30 }

//go:build !linux

package commands

// freeDisk returns 4 GiB. Only the Linux version finds out the free space.
func freeDisk(string) int64 { return 4 << 30 }

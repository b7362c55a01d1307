//go:build unix && !linux

package settings

// isMounted returns false, because only Linux has containers with read-only mounts of secrets.
func isMounted(string) bool { return false }

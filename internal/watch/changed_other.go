//go:build !linux

package watch

import "os"

// changeTime returns 0, because the change time of an inode is not available here. Changes are detected by their
// contents.
func changeTime(os.FileInfo) int { return 0 }

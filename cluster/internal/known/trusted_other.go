//go:build !unix

package known

import "io/fs"

// trusted relies on directory permissions where files have no owner.
func trusted(fs.FileInfo) bool { return true }

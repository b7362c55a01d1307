//go:build !unix

package pki

import (
	"io/fs"
	"os"
)

// keepOwner does nothing, because files have the permissions of their folder.
func keepOwner(*os.File, fs.FileInfo, fs.FileMode) error { return nil }

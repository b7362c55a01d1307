//go:build !amd64 || purego

package bucket

import "unsafe"

// These functions do nothing on other processors.

func fetch(*guide, uint32)      {}
func fetchEntry(*guide, uint32) {}
func fetchRecord(*record)       {}
func fetchList(*places)         {}
func fetchLine(unsafe.Pointer)  {}

//go:build !linux || purego

package shed

// releaseProgram does nothing. Only Linux reports which pages of a program are as they are in its file.
func releaseProgram() {}

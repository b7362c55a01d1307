//go:build !unix

package settings

// Readers returns OwnRead, because the mode of a file does not show who can read it.
func Readers(string) Readership { return OwnRead }

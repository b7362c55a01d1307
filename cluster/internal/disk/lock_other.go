//go:build !unix

package disk

import "os"

// Lock only opens path, because this system lacks flock. The operator must ensure exclusive use.
func (o osFS) Lock(path string) (Handle, error) {
	return o.OpenFile(path, os.O_CREATE|os.O_RDWR)
}

//go:build !linux

package peer

import "errors"

func newKernelTimer() (timer, error) { return nil, errors.ErrUnsupported }

//go:build !linux

package clock

import "errors"

func newKernelTimer() (Timer, error) { return nil, errors.ErrUnsupported }

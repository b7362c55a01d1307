package failure

import "errors"

// Errors of package client. Other packages test for them here, so that they do not link it.
var (
	ErrClosed = errors.New("client is closed")
	ErrLost   = errors.New("connection lost")
)

package failure

import "errors"

// This file defines the errors of package client that other packages test for, so that
// they do not link the client.

// See package client.
var (
	ErrClosed = errors.New("client is closed")
	ErrLost   = errors.New("connection lost")
)

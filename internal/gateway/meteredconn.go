package gateway

import (
	"bytes"
	"errors"
	"io"
	"math"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/gateway/plugin"
)

// closeLinger is how long a client's frames are discarded after the gateway's Close frame. Closing a
// socket with unread data resets it, which can drop that frame.
const closeLinger = 250 * time.Millisecond

// A meteredConn is a tunnel's upstream connection under byte limits. It forwards only bytes that its
// meter admits. One Read and one Write may run concurrently.
type meteredConn struct {
	upstream    io.ReadWriteCloser
	meter       *plugin.ByteMeter
	isWebSocket bool

	// Used by Read only.
	frames     frameReader
	closeFrame *bytes.Reader // the unsent part; nil until the meter ends a WebSocket
}

// Read implements io.Reader. After the meter's last byte, a WebSocket yields a Close frame, unless
// another frame is incomplete.
func (c *meteredConn) Read(p []byte) (int, error) {
	if c.closeFrame != nil {
		if c.closeFrame.Len() > 0 {
			return c.closeFrame.Read(p)
		}
		time.Sleep(closeLinger)
		return 0, c.meter.Err()
	}
	n, err := c.upstream.Read(p[:min(len(p), c.meter.MaxChunk())])
	n = c.admit(p[:n])
	reason := c.meter.Err()
	if reason == nil {
		return n, err
	}
	if frame := closeFrameFor(reason); frame != nil && c.isWebSocket && c.frames.isBetweenFrames() {
		c.closeFrame = bytes.NewReader(frame)
		return n, nil
	}
	return n, reason
}

// admit returns how many bytes of the upstream's chunk may pass.
func (c *meteredConn) admit(chunk []byte) (admitted int) {
	for admitted < len(chunk) {
		n, after := len(chunk), c.frames
		if c.isWebSocket {
			n = after.advance(chunk[admitted:])
		}
		if c.meter.Take(int64(n), int64(min(after.skip, math.MaxInt32))) != nil {
			break
		}
		admitted, c.frames = admitted+n, after
	}
	return admitted
}

// Write implements io.Writer.
func (c *meteredConn) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		chunk := p[written:min(len(p), written+c.meter.MaxChunk())]
		if err = c.meter.Take(int64(len(chunk)), 0); err == nil {
			var n int
			n, err = c.upstream.Write(chunk)
			written += n
		}
	}
	if err != nil && c.isWebSocket && closeFrameFor(c.meter.Err()) != nil {
		// An error would make the proxy drop the client before Read has sent the Close frame.
		_ = c.upstream.Close() // wakes Read
		return len(p), nil
	}
	return written, err
}

// CloseWrite half-closes the upstream connection.
func (c *meteredConn) CloseWrite() error { return closeWrite(c.upstream) }

// Close implements io.Closer.
func (c *meteredConn) Close() error {
	c.meter.Stop()
	return c.upstream.Close()
}

func closeWrite(c io.Closer) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return http.ErrNotSupported
}

// closeFrameFor returns the Close frame for a meter's error, or nil if no
// limit caused it.
func closeFrameFor(reason error) []byte {
	const policyViolation, tryAgainLater = 1008, 1013
	code := uint16(policyViolation)
	if _, isSpent := errors.AsType[*plugin.SpentError](reason); !isSpent {
		if !errors.Is(reason, plugin.ErrUnchecked) {
			return nil
		}
		code = tryAgainLater
	}
	return closeFrame(code, reason.Error())
}

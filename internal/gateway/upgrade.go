package gateway

import (
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net/http"
	"strings"
	"sync/atomic"
)

// A tunnel is an upgraded connection to an upstream, such as a WebSocket.
type tunnel struct {
	io.ReadWriteCloser
	progress    progress     // only the client can time out
	transferred atomic.Int64 // bytes in both directions
	isWebSocket bool         // an upstream close ends both directions

	release func()      // releases the slots of the request
	frames  frameReader // of a WebSocket
}

// errUpstreamClosed replaces io.EOF, on which the proxy would keep the slot until the client closes too.
var errUpstreamClosed = errors.New("the upstream closed the WebSocket")

// Read implements io.Reader.
func (t *tunnel) Read(p []byte) (int, error) {
	n, err := t.progress.readChunk(t.ReadWriteCloser, p)
	t.transferred.Add(int64(n))
	if t.isWebSocket && (err != nil || t.frames.readClose(p[:n])) {
		t.release()
	}
	if t.isWebSocket && errors.Is(err, io.EOF) {
		err = errUpstreamClosed
	}
	return n, err
}

// Write implements io.Writer.
func (t *tunnel) Write(p []byte) (int, error) {
	t.transferred.Add(int64(len(p))) // count first: the connection may end before Write returns
	n, err := t.ReadWriteCloser.Write(p)
	t.transferred.Add(int64(n - len(p)))
	return n, err
}

// CloseWrite half-closes the upstream connection.
func (t *tunnel) CloseWrite() error { return closeWrite(t.ReadWriteCloser) }

func (x *exchange) onUpgrade(res *http.Response) {
	c, ok := res.Body.(io.ReadWriteCloser)
	if !ok || !isAgreed(res) {
		_ = res.Body.Close() // the proxy responds with 502, but would leave the connection open
		return
	}
	ctx, isWebSocket := res.Request.Context(), strings.EqualFold(res.Header.Get("Upgrade"), "websocket")
	if isWebSocket {
		x.socket = x.gateway.sockets.add(c)
		c = x.socket
	}
	if meter := x.shared.MeterTunnel(ctx); meter != nil {
		c = &meteredConn{upstream: c, meter: meter, isWebSocket: isWebSocket}
	}
	x.tunnel = &tunnel{ReadWriteCloser: c, isWebSocket: isWebSocket, release: x.shared.Reservations.SlotReleaser(ctx)}
	x.watchForStalls(&x.tunnel.progress, res.Request, c, 0)
	res.Body = x.tunnel
	if x.keyWatch != nil {
		x.keyWatch.watch(ctx, c)
	}
}

// isAgreed reports whether res switches to the protocol that the upstream was offered.
func isAgreed(res *http.Response) bool {
	offer := res.Request.Header.Get("Upgrade")
	return offer != "" && strings.EqualFold(offer, res.Header.Get("Upgrade"))
}

const opcodeMask, closeOpcode, maskBit = 0x0f, 8, 0x80

// closeFrame returns a server's Close frame (RFC 6455, section 5.5.1), with as much of reason as fits.
func closeFrame(status uint16, reason string) []byte {
	const final, maxReason = 0x80, 123
	reason = strings.ToValidUTF8(reason[:min(len(reason), maxReason)], "")
	return append(binary.BigEndian.AppendUint16([]byte{final | closeOpcode, byte(2 + len(reason))}, status), reason...)
}

// A frameReader finds the boundaries of WebSocket frames (RFC 6455, section 5.2).
type frameReader struct {
	header [10]byte
	filled int    // bytes in header
	skip   uint64 // remaining bytes of the masking key and payload
}

func (f *frameReader) isBetweenFrames() bool { return f.filled == 0 && f.skip == 0 }

// beginsClose reports whether chunk, which is not empty, begins with a Close frame.
func (f *frameReader) beginsClose(chunk []byte) bool {
	return f.isBetweenFrames() && chunk[0]&opcodeMask == closeOpcode
}

// readClose reports whether a Close frame begins in the next chunk.
func (f *frameReader) readClose(chunk []byte) (found bool) {
	for len(chunk) > 0 {
		found = found || f.beginsClose(chunk)
		chunk = chunk[f.advance(chunk):]
	}
	return found
}

// advance consumes chunk up to the end of the current frame, and returns the bytes consumed.
func (f *frameReader) advance(chunk []byte) (n int) {
	for f.skip == 0 && n < len(chunk) && (n == 0 || f.filled > 0) {
		f.header[f.filled] = chunk[n]
		f.filled++
		n++
		switch length := f.header[1] & 0x7f; {
		case f.filled == 2 && length < 126:
			f.filled, f.skip = 0, uint64(length)
		case f.filled == 4 && length == 126:
			f.filled, f.skip = 0, uint64(binary.BigEndian.Uint16(f.header[2:]))
		case f.filled == len(f.header):
			f.filled, f.skip = 0, min(binary.BigEndian.Uint64(f.header[2:]), math.MaxInt64)
		}
		if f.filled == 0 && f.header[1]&maskBit != 0 {
			f.skip += 4
		}
	}
	payload := min(f.skip, uint64(len(chunk)-n))
	f.skip -= payload
	return n + int(payload)
}

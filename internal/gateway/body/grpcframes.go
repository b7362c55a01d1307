package body

import (
	"encoding/binary"
	"fmt"
	"math"
)

// A MessageTooLargeError is a gRPC message above the route's default max_body.
type MessageTooLargeError struct{ Size, Limit int64 }

// Error implements error.
func (e *MessageTooLargeError) Error() string {
	return fmt.Sprintf("a gRPC message of %d bytes exceeds the route's max_body of %d", e.Size, e.Limit)
}

// grpcFrames follows the messages of a gRPC stream. Each has a compression flag, a four-byte length,
// and that many bytes.
type grpcFrames struct {
	prefix    [5]byte
	filled    int   // bytes in prefix
	remaining int64 // of the current message
	isInvalid bool  // the stream is not gRPC, and has no further boundaries
}

func (f *grpcFrames) isBetweenMessages() bool {
	return f.filled == 0 && f.remaining == 0 && !f.isInvalid
}

// advance consumes chunk. It returns how many of its bytes precede the last boundary between messages,
// or -1 if there is none.
func (f *grpcFrames) advance(chunk []byte, limit int64) (boundary int, err error) {
	boundary = -1
	for at := 0; at < len(chunk) && !f.isInvalid; {
		if f.remaining > 0 {
			n := min(f.remaining, int64(len(chunk)-at))
			f.remaining, at = f.remaining-n, at+int(n)
		} else {
			n := copy(f.prefix[f.filled:], chunk[at:])
			f.filled, at, f.isInvalid = f.filled+n, at+n, f.prefix[0] > 1
		}
		if f.filled == len(f.prefix) && !f.isInvalid {
			f.filled, f.remaining = 0, int64(binary.BigEndian.Uint32(f.prefix[1:]))
			if f.remaining > limit {
				return boundary, &MessageTooLargeError{f.remaining, limit}
			}
		}
		if f.isBetweenMessages() {
			boundary = at
		}
	}
	return boundary, nil
}

// GRPCMessages finds the boundaries between the messages of a gRPC response.
type GRPCMessages struct{ frames grpcFrames }

// Advance consumes chunk. It returns the offset of the last boundary in it, or -1 if no message ends there.
func (m *GRPCMessages) Advance(chunk []byte) int {
	boundary, _ := m.frames.advance(chunk, math.MaxInt64) // no message exceeds that
	return boundary
}

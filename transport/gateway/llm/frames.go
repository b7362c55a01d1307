package llm

import (
	"bytes"
	"encoding/binary"
	"encoding/json"

	"github.com/noriahq/noria/transport/gateway/internal/jsonscan"
)

// A frame of an AWS event stream (application/vnd.amazon.eventstream) begins with three numbers of 4 bytes: the length
// of the frame, the length of its headers, and a checksum. The headers, the payload and another checksum follow.
const (
	preludeLen = 12
	sumLen     = 4
	mostFrame  = 24 << 20  // the format's maximum
	mostRead   = 256 << 10 // longer frames are skipped
)

// frames reads an event stream of Bedrock piece by piece.
type frames struct {
	held []byte // the beginning of the current frame
	skip int    // bytes that are still to be skipped
	lost bool   // the text is not such a stream
	scan jsonscan.Scanner[key]
}

// read parses text, and records the JSON of its events in the given answer.
func (f *frames) read(text []byte, to *answer) {
	for len(text) > 0 && !f.lost {
		if n := min(f.skip, len(text)); n > 0 {
			f.skip -= n
			text = text[n:]
			continue
		}
		n := min(f.missingBytes(), len(text))
		f.held = append(f.held, text[:n]...)
		text = text[n:]
		if len(f.held) >= preludeLen {
			f.endPart(to)
		}
	}
}

// missingBytes returns the number of bytes still needed to complete the frame's three leading numbers or, after those, the
// whole frame.
func (f *frames) missingBytes() int {
	if len(f.held) < preludeLen {
		return preludeLen - len(f.held)
	}
	return f.frameSize() - len(f.held)
}

// frameSize returns the length of the current frame, whose three numbers are in f.held.
func (f *frames) frameSize() int { return frameLength(f.held) }

// frameLength reads a length, and caps it so that it fits a 32-bit int.
func frameLength(b []byte) int { return int(min(binary.BigEndian.Uint32(b), mostFrame+1)) }

// endPart checks the numbers of the current frame, and reads its payload if the frame is complete.
func (f *frames) endPart(to *answer) {
	size, headers := f.frameSize(), frameLength(f.held[4:])
	switch {
	case size > mostFrame || headers > size-preludeLen-sumLen:
		f.lost = true
	case size > mostRead:
		f.skip = size - len(f.held)
		f.held = f.held[:0]
	case len(f.held) == size:
		to.isError = bytes.Contains(f.held[preludeLen:preludeLen+headers], []byte(":exception-type"))
		f.readPayload(f.held[preludeLen+headers:size-sumLen], to)
		f.held = f.held[:0]
	}
}

// readPayload reads the JSON of one event. With InvokeModelWithResponseStream the event contains the JSON of the model
// in base64.
func (f *frames) readPayload(payload []byte, to *answer) {
	var chunk struct {
		Bytes []byte `json:"bytes"`
	}
	f.scan = jsonscan.Scanner[key]{}
	if json.Unmarshal(payload, &chunk) == nil && len(chunk.Bytes) > 0 {
		to.feed(&f.scan, chunk.Bytes)
	} else {
		to.feed(&f.scan, payload)
	}
	to.EndEvent(&f.scan)
}

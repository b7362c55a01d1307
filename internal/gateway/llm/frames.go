package llm

import (
	"bytes"
	"encoding/binary"
	"encoding/json"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// An AWS event stream frame starts with a prelude: frame length, header length and checksum, 4
// bytes each. Headers, payload and another checksum follow.
const (
	preludeLen     = 12
	checksumLen    = 4
	maxFrame       = 24 << 20  // the format's maximum
	maxParsedFrame = 256 << 10 // longer frames are skipped
)

// A frameParser reads a Bedrock event stream incrementally.
type frameParser struct {
	buf     []byte // the beginning of the current frame
	skip    int    // in bytes
	invalid bool   // the text is not such a stream
	scan    jsonscan.Scanner[key]
}

func (f *frameParser) read(text []byte, to *response) {
	for len(text) > 0 && !f.invalid {
		if n := min(f.skip, len(text)); n > 0 {
			f.skip -= n
			text = text[n:]
			continue
		}
		n := min(f.missingBytes(), len(text))
		f.buf = append(f.buf, text[:n]...)
		text = text[n:]
		if len(f.buf) >= preludeLen {
			f.endPart(to)
		}
	}
}

// missingBytes returns the bytes needed to complete the prelude, or else the frame.
func (f *frameParser) missingBytes() int {
	if len(f.buf) < preludeLen {
		return preludeLen - len(f.buf)
	}
	return f.frameSize() - len(f.buf)
}

// frameSize requires a complete prelude.
func (f *frameParser) frameSize() int { return frameLength(f.buf) }

// frameLength reads a length, and caps it so that it fits a 32-bit int.
func frameLength(b []byte) int { return int(min(binary.BigEndian.Uint32(b), maxFrame+1)) }

// endPart validates the prelude and parses a complete frame.
func (f *frameParser) endPart(to *response) {
	size, headers := f.frameSize(), frameLength(f.buf[4:])
	switch {
	case size > maxFrame || headers > size-preludeLen-checksumLen:
		f.invalid = true
	case size > maxParsedFrame:
		f.skip = size - len(f.buf)
		f.buf = f.buf[:0]
	case len(f.buf) == size:
		to.isError = bytes.Contains(f.buf[preludeLen:preludeLen+headers], []byte(":exception-type"))
		f.readPayload(f.buf[preludeLen+headers:size-checksumLen], to)
		f.buf = f.buf[:0]
	}
}

// readPayload also unwraps the base64 JSON of InvokeModelWithResponseStream.
func (f *frameParser) readPayload(payload []byte, to *response) {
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

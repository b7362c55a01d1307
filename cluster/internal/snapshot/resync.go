package snapshot

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
)

// readFrames calls do with the payload of each frame of type letter. After damage, it scans
// bytewise for an intact frame and calls onSkipped, with isEnd set if there is none.
func readFrames(r *bufio.Reader, firstVersion, letter byte, do func(body []byte) error, onSkipped func(bytes int, isEnd bool)) error {
	begin, err := r.Peek(len(magic) + 1)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if string(begin) == magic+string(rune(firstVersion)) || string(begin) == magic+string(rune(version)) {
		_, _ = r.Discard(len(begin)) // buffered
	}
	for table, skipped := crcTable(), 0; ; {
		body, err := peekFrame(r, table, letter)
		if err != nil {
			return err
		}
		if body == nil && r.Buffered() > 0 {
			skipped++
			_, _ = r.Discard(1) // buffered
			continue
		}
		if skipped > 0 {
			onSkipped(skipped, body == nil)
		}
		skipped = 0
		if body == nil {
			return nil
		}
		if body[0] == letter {
			if err := do(body[1:]); err != nil {
				return err
			}
		}
		_, _ = r.Discard(frameHeaderSize + len(body)) // buffered
	}
}

// peekFrame returns the next frame's body, or nil unless it is intact and a header or of type letter.
func peekFrame(r *bufio.Reader, table *crc32.Table, letter byte) ([]byte, error) {
	frame, err := r.Peek(frameHeaderSize + 1)
	if err == nil {
		size, first := binary.LittleEndian.Uint32(frame), frame[frameHeaderSize]
		if size == 0 || size > maxBodySize || first != letter && first != frameTypeHead {
			return nil, nil
		}
		frame, err = r.Peek(frameHeaderSize + int(size))
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil, crc32.Checksum(frame[frameHeaderSize:], table) != binary.LittleEndian.Uint32(frame[4:]):
		return nil, err
	}
	return frame[frameHeaderSize:], nil
}

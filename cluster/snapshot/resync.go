package snapshot

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
)

// readFrames reads a file to which frames with the given letter were appended, and calls do with their bodies after the letter.
// After damage it looks for the next intact frame, byte by byte, and then calls onSkipped. isEnd is true if there is none.
func readFrames(r *bufio.Reader, version, letter byte, do func(body []byte) error, onSkipped func(bytes int, isEnd bool)) error {
	begin, _ := r.Peek(len(magic) + 1)
	if string(begin) == magic+string(rune(version)) || string(begin) == magic+string(rune(historyVersion)) {
		_, _ = r.Discard(len(begin)) // the bytes are in the buffer
	}
	for table, skipped := crcTable(), 0; ; {
		body, err := peekFrame(r, table, letter)
		if err != nil {
			return err
		}
		if body == nil && r.Buffered() > 0 {
			skipped++
			_, _ = r.Discard(1) // the byte is in the buffer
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
		_, _ = r.Discard(frameHead + len(body)) // the bytes are in the buffer
	}
}

// peekFrame returns the body of the frame with which r begins, or nil if that is neither an intact header nor has the given letter.
func peekFrame(r *bufio.Reader, table *crc32.Table, letter byte) ([]byte, error) {
	frame, err := r.Peek(frameHead + 1)
	if err == nil {
		size, first := binary.LittleEndian.Uint32(frame), frame[frameHead]
		if size == 0 || size > bodyMost || first != letter && first != isHead {
			return nil, nil
		}
		frame, err = r.Peek(frameHead + int(size))
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil, crc32.Checksum(frame[frameHead:], table) != binary.LittleEndian.Uint32(frame[4:]):
		return nil, err
	}
	return frame[frameHead:], nil
}

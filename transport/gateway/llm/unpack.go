package llm

import (
	"bufio"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"errors"
	"io"
	"iter"
	"strings"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/zstd"
)

// These limits bound the work of decompressing an answer.
const (
	mostUnpacked = 64 << 20 // bytes
	mostWindow   = 8 << 20  // bytes of memory; browsers accept the same window of zstd
)

// errUnpacked is returned for an answer of more than mostUnpacked bytes.
var errUnpacked = errors.New("the response is too large to decompress")

// decoderOf returns the decoder for a Content-Encoding, or nil if it is unknown.
func decoderOf(encoding string) func(io.Reader) (io.Reader, error) {
	switch strings.ToLower(strings.TrimSpace(encoding)) {
	case "gzip", "x-gzip":
		return func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) }
	case "deflate":
		return newInflater
	case "br":
		return func(r io.Reader) (io.Reader, error) { return brotli.NewReader(r), nil }
	case "zstd":
		return zstdDecoder(mostWindow)
	}
	return nil
}

// zstdDecoder returns a decoder for zstd with windows of at most window bytes.
func zstdDecoder(window uint64) func(io.Reader) (io.Reader, error) {
	return func(r io.Reader) (io.Reader, error) {
		// With a concurrency of 1 it starts no goroutine, so it needs no Close.
		return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(window))
	}
}

// newInflater decodes deflate. The standard requires the zlib format, but some servers send the data without it.
func newInflater(r io.Reader) (io.Reader, error) {
	b := bufio.NewReader(r)
	head, err := b.Peek(2)
	if err != nil {
		return nil, err
	}
	if head[0]&0x0f == 8 && (int(head[0])<<8|int(head[1]))%31 == 0 {
		return zlib.NewReader(b)
	}
	return flate.NewReader(b), nil
}

// An unpacker decompresses data that arrive in pieces. Its decoder runs as a coroutine, which pauses when it has read
// all pieces so far.
type unpacker struct {
	piece  []byte // the unread rest of the current piece
	ended  bool   // no more pieces follow
	broken error  // the error after which nothing more can be decompressed, or nil
	next   func() (struct{}, bool)
	stop   func()
}

// newUnpacker returns an unpacker that passes the decompressed text to sink. The caller must call close at the end.
func newUnpacker(decoder func(io.Reader) (io.Reader, error), sink func([]byte)) *unpacker {
	u := &unpacker{}
	u.next, u.stop = iter.Pull(func(yield func(struct{}) bool) {
		err := unpackAll(decoder, &source{unpacker: u, wait: yield}, sink)
		if !u.ended {
			u.broken = err
		}
	})
	return u
}

// unpackAll passes the text that decoder reads from r to sink.
func unpackAll(decoder func(io.Reader) (io.Reader, error), r io.Reader, sink func([]byte)) error {
	d, err := decoder(r)
	if err != nil {
		return err
	}
	buffer := make([]byte, 16<<10)
	for left := mostUnpacked; left > 0; {
		n, err := d.Read(buffer)
		sink(buffer[:n])
		left -= n
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return errUnpacked
}

// write decompresses as much as piece allows. It does not keep piece.
func (u *unpacker) write(piece []byte) {
	u.piece = piece
	if len(piece) > 0 {
		u.next()
	}
	u.piece = nil // a decoder that has finished does not read the rest
}

// close decompresses the rest and ends u.
func (u *unpacker) close() {
	u.ended = true
	u.next()
	u.stop()
}

// A source is the input of an unpacker's decoder.
type source struct {
	*unpacker
	wait func(struct{}) bool // returns true when there is another piece, or false if the unpacker was stopped
}

// Read implements io.Reader.
func (s *source) Read(p []byte) (int, error) {
	for len(s.piece) == 0 {
		if s.ended || !s.wait(struct{}{}) {
			return 0, io.EOF
		}
	}
	n := copy(p, s.piece)
	s.piece = s.piece[n:]
	return n, nil
}

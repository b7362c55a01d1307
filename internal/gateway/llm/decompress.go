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

// Limits on response decompression.
const (
	maxDecompressed = 64 << 20 // bytes
	maxWindow       = 8 << 20  // bytes; the zstd window that browsers accept
)

var errResponseTooLarge = errors.New("the response is too large to decompress")

// decoderOf returns nil for an unknown encoding.
func decoderOf(encoding string) func(io.Reader) (io.Reader, error) {
	switch strings.ToLower(strings.TrimSpace(encoding)) {
	case "gzip", "x-gzip":
		return func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) }
	case "deflate":
		return newInflater
	case "br":
		return func(r io.Reader) (io.Reader, error) { return brotli.NewReader(r), nil }
	case "zstd":
		return zstdDecoder(maxWindow)
	}
	return nil
}

func zstdDecoder(window uint64) func(io.Reader) (io.Reader, error) {
	return func(r io.Reader) (io.Reader, error) {
		// With a concurrency of 1 it starts no goroutine, so it needs no Close.
		return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(window))
	}
}

// newInflater accepts standard zlib, and the raw deflate that some servers send.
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

// A decompressor accepts pushed chunks. Its decoder is a coroutine that pauses when input runs out.
type decompressor struct {
	chunk []byte // unread input
	ended bool
	err   error // fatal
	next  func() (struct{}, bool)
	stop  func()
}

// newDecompressor writes to sink. The caller must call close.
func newDecompressor(decoder func(io.Reader) (io.Reader, error), sink func([]byte)) *decompressor {
	u := &decompressor{}
	u.next, u.stop = iter.Pull(func(yield func(struct{}) bool) {
		err := decompressAll(decoder, &source{decompressor: u, wait: yield}, sink)
		if !u.ended {
			u.err = err
		}
	})
	return u
}

func decompressAll(decoder func(io.Reader) (io.Reader, error), r io.Reader, sink func([]byte)) error {
	d, err := decoder(r)
	if err != nil {
		return err
	}
	buffer := make([]byte, 16<<10)
	for left := maxDecompressed; left > 0; {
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
	return errResponseTooLarge
}

// write does not retain chunk.
func (u *decompressor) write(chunk []byte) {
	u.chunk = chunk
	if len(chunk) > 0 {
		u.next()
	}
	u.chunk = nil // a decoder that has finished does not read the rest
}

// close flushes the rest.
func (u *decompressor) close() {
	u.ended = true
	u.next()
	u.stop()
}

// A source is the decoder's input.
type source struct {
	*decompressor
	wait func(struct{}) bool // returns false once stopped
}

// Read implements io.Reader.
func (s *source) Read(p []byte) (int, error) {
	for len(s.chunk) == 0 {
		if s.ended || !s.wait(struct{}{}) {
			return 0, io.EOF
		}
	}
	n := copy(p, s.chunk)
	s.chunk = s.chunk[n:]
	return n, nil
}

package llm

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/zstd"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A decoder stays within its memory, and returns ErrDecoderMemory if that is not enough.
func TestDecoderMemory(t *testing.T) {
	testtier.Slow(t)
	text := strings.Repeat("some words that stand there many times ", 500_000)
	compress := func(open func(io.Writer) io.WriteCloser) []byte {
		var b bytes.Buffer
		w := open(&b)
		_, _ = io.WriteString(w, text)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	zstdOf := func(window int) []byte {
		return compress(func(w io.Writer) io.WriteCloser {
			z, err := zstd.NewWriter(w, zstd.WithWindowSize(window))
			if err != nil {
				t.Fatal(err)
			}
			return z
		})
	}
	largest := compress(func(w io.Writer) io.WriteCloser {
		return brotli.NewWriterOptions(w, brotli.WriterOptions{Quality: 1, LGWin: 24})
	})
	for _, c := range []struct {
		name, encoding string
		body           []byte
		memory         int64
		enough         bool
	}{
		{"zstd as by default", "zstd", zstdOf(2 << 20), SmallDecoder, true},
		{"zstd with a large window", "zstd", zstdOf(8 << 20), SmallDecoder, false},
		{"zstd with a large window", "zstd", zstdOf(8 << 20), LargeDecoder, true},
		{"brotli", "br", largest, SmallDecoder, false},
		{"brotli", "br", largest, LargeDecoder, true},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r, err := NewDecoder(c.encoding, struct{ io.Reader }{bytes.NewReader(c.body)}, c.memory)
		var n int64
		if err == nil {
			n, err = io.Copy(io.Discard, r)
		}
		runtime.ReadMemStats(&after)
		// up to half of it may be garbage from a buffer that grew
		if took := after.TotalAlloc - before.TotalAlloc; took > 2*uint64(c.memory) {
			t.Errorf("%s takes %d bytes of memory, want %d at most", c.name, took, 2*c.memory)
		}
		if c.enough && (err != nil || n != int64(len(text))) || !c.enough && !errors.Is(err, ErrDecoderMemory) {
			t.Errorf("%s with %d bytes of memory: %d bytes, error %v; want that to be enough: %t", c.name, c.memory, n, err, c.enough)
		}
	}
}

package body

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"math"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/policy"
)

// Content and edits survive any chunking, in memory and in files.
func TestBufferRoundTrip(t *testing.T) {
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		input := rapid.StringMatching(`(ab|a|stream){0,9}`).Draw(t, "came")
		if rapid.Bool().Draw(t, "large") {
			input += strings.Repeat("a", rapid.IntRange(exemptBytes-10, 5*exemptBytes).Draw(t, "more"))
		}
		held := NewStore(rapid.SampledFrom([]int64{1, 4 * exemptBytes, 1 << 20}).Draw(t, "memory"), 1<<20, dir, textLogger(io.Discard))
		p := &Buffer{store: held}
		length := rapid.SampledFrom([]int64{-1, int64(len(input))}).Draw(t, "length")
		var from io.Reader = strings.NewReader(input)
		if rapid.Bool().Draw(t, "halves") {
			from = iotest.HalfReader(from)
		}
		first := rapid.Int64Range(0, 2*exemptBytes).Draw(t, "first")
		ended, err := p.Fill(from, length, first)
		if p.size > first {
			t.Errorf("%d bytes are read, want %d at most", p.size, first)
		}
		if !ended && err == nil {
			_, err = p.Fill(from, length, math.MaxInt64)
		}
		if err != nil {
			t.Fatal(err)
		}
		read := func(unedited bool) string {
			r, err := p.Open(unedited)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			b, err := io.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			return string(b)
		}
		if got := read(false); got != input {
			t.Fatalf("filled with %d bytes, holds %d different ones", len(input), len(got))
		}
		err = p.Inspect(t.Context(), 2*p.size, func(text []byte) error {
			if string(text) != input {
				t.Fatalf("filled with %d bytes, inspects %d different ones", len(input), len(text))
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		p.Edit.Skip = rapid.IntRange(0, min(3, len(input))).Draw(t, "skip")
		p.Edit.At = rapid.IntRange(0, len(input)-p.Edit.Skip).Draw(t, "at")
		if p.Edit.Text = rapid.StringMatching(`(new)?`).Draw(t, "text"); p.Edit.Text != "" {
			p.Edit.Over = rapid.IntRange(0, len(input)-p.Edit.Skip-p.Edit.At).Draw(t, "over")
		}
		if got, want := read(false), string(p.Edit.Apply([]byte(input))); got != want {
			t.Fatalf("upstreams get %d bytes, want %d different ones", len(got), len(want))
		}
		if read(true) != input {
			t.Fatal("the original body is gone")
		}
		p.Free()
		if m, f := held.memory.used.Load(), held.files.used.Load(); m != 0 || f != 0 {
			t.Fatalf("%d bytes of memory and %d of files are held at the end", m, f)
		}
	})
}

func TestBodyFileIsPrivate(t *testing.T) {
	dir := t.TempDir()
	f, name, err := NewStore(128<<20, 1, dir, textLogger(io.Discard)).createFile()
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v; want 0600", info.Mode(), err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 || name != "" {
		t.Errorf("%v are in the directory, %v, and %q is to be removed; want nothing", left, err, name)
	}
}

func TestFullDisk(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	var log bytes.Buffer
	held := NewStore(1, 10<<30, "", textLogger(&log))
	p := &Buffer{store: held, file: full}
	if _, err := p.Fill(strings.NewReader("text"), 4, math.MaxInt64); !errors.Is(err, ErrNoRoom) {
		t.Errorf("%v, want %v", err, ErrNoRoom)
	}
	if !strings.Contains(log.String(), "no space left") || !strings.Contains(log.String(), "TMPDIR") {
		t.Errorf("the log has no solution: %s", &log)
	}
	p.Free()
	if n := held.files.used.Load(); n != 0 {
		t.Errorf("%d bytes are held at the end", n)
	}
}

func textLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func zstdBuffer(t *testing.T, held *Store, text string) (*Buffer, *http.Request) {
	t.Helper()
	var compressed bytes.Buffer
	z, err := zstd.NewWriter(&compressed, zstd.WithWindowSize(2<<20))
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(z, text)
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	p := &Buffer{store: held}
	if _, err := p.Fill(&compressed, -1, math.MaxInt64); err != nil {
		t.Fatal(err)
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Encoding", "zstd")
	return p, r
}

// Decompression runs concurrently and does not wait for large jobs.
func TestCompressedBodiesDoNotQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := NewStore(128<<20, -1, "", textLogger(io.Discard))
		for _, others := range []int64{held.largeJobs.capacity, maxSmallJob, maxSmallJob} {
			done, err := held.startWork(t.Context(), others)
			if err != nil {
				t.Fatal(err)
			}
			defer done()
		}
		text, began := strings.Repeat("some words ", 100_000), time.Now()
		p, r := zstdBuffer(t, held, text)
		p, err := p.Decompress(r, 10<<20)
		if err != nil || time.Since(began) > 0 {
			t.Fatalf("%v after %v, want no wait", err, time.Since(began))
		}
		if p.size != int64(len(text)) || r.Header.Get("Content-Encoding") != "" {
			t.Errorf("%d bytes with Content-Encoding %q, want %d without", p.size, r.Header.Get("Content-Encoding"), len(text))
		}
		p.Free()
		if n := held.memory.used.Load(); n != 0 {
			t.Errorf("%d bytes are held at the end", n)
		}
	})
}

func TestIdentityIsNotDecompressed(t *testing.T) {
	p, r := zstdBuffer(t, NewStore(128<<20, 10<<30, "", textLogger(io.Discard)), "text")
	r.Header.Set("Content-Encoding", "identity")
	before := p
	p, err := p.Decompress(r, 10<<20)
	if err != nil || p != before || r.Header.Get("Content-Encoding") != "" {
		t.Errorf("%v, the same body: %t, Content-Encoding %q; want the same body without the field",
			err, p == before, r.Header.Get("Content-Encoding"))
	}
}

func TestDecompressedBodiesAreBounded(t *testing.T) {
	held := NewStore(8<<20, -1, "", textLogger(io.Discard))
	p, r := zstdBuffer(t, held, strings.Repeat("a", 9<<20))
	p, err := p.Decompress(r, 10<<20)
	if !errors.Is(err, ErrNoRoom) {
		t.Errorf("%v, want %v", err, ErrNoRoom)
	}
	p.Free()
	if n := held.memory.used.Load(); n != 0 {
		t.Errorf("%d bytes are held at the end", n)
	}
}

func TestWorkWaitTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		held := NewStore(128<<20, 10<<30, "", textLogger(&log))
		done, err := held.startWork(t.Context(), held.largeJobs.capacity)
		if err != nil {
			t.Fatal(err)
		}
		defer done()
		began := time.Now()
		if _, err = held.startWork(t.Context(), held.largeJobs.capacity); !errors.Is(err, ErrNoRoom) || time.Since(began) > 15*time.Second {
			t.Errorf("%v after %v, want %v within 15s", err, time.Since(began), ErrNoRoom)
		}
		if !strings.Contains(log.String(), "--max-body-memory") {
			t.Errorf("the log does not name the flag: %s", &log)
		}
	})
}

// A body of unknown length can use a caller's whole share, although its buffer cannot double.
func TestUnknownLengthFillsShareWithoutFiles(t *testing.T) {
	const memory, share = 4 << 20, 1 << 20
	for size, want := range map[int]error{share: nil, share + 2*exemptBytes: ErrNoRoom} {
		p := NewStore(memory, -1, "", slog.New(slog.DiscardHandler)).NewBuffer(&policy.Attributes{})
		if _, err := p.Fill(strings.NewReader(strings.Repeat("a", size)), -1, 2*share); !errors.Is(err, want) {
			t.Errorf("%d bytes: %v, want %v", size, err, want)
		}
	}
}

package gateway

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"math"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"
)

// A payload returns the text that it was filled with, with its edit applied. That holds however the text is split, both in
// memory and in a file.
func TestPayload(t *testing.T) {
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		came := rapid.StringMatching(`(ab|a|stream){0,9}`).Draw(t, "came")
		if rapid.Bool().Draw(t, "large") {
			came += strings.Repeat("a", rapid.IntRange(ownBody-10, 5*ownBody).Draw(t, "more"))
		}
		held := newBodies(Config{
			BodyMemory: rapid.SampledFrom([]int64{1, 4 * ownBody, 1 << 20}).Draw(t, "memory"), BodyFiles: 1 << 20, BodyDir: dir,
		}.withDefaults())
		p := &payload{bodies: held}
		length := rapid.SampledFrom([]int64{-1, int64(len(came))}).Draw(t, "length")
		var from io.Reader = strings.NewReader(came)
		if rapid.Bool().Draw(t, "halves") {
			from = iotest.HalfReader(from)
		}
		first := rapid.Int64Range(0, 2*ownBody).Draw(t, "first")
		ended, err := p.fill(from, length, first)
		if p.size > first {
			t.Errorf("%d bytes are read, want %d at most", p.size, first)
		}
		if !ended && err == nil {
			_, err = p.fill(from, length, math.MaxInt64)
		}
		if err != nil {
			t.Fatal(err)
		}
		read := func(asCame bool) string {
			r, err := p.openReader(asCame)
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
		if got := read(false); got != came {
			t.Fatalf("filled with %d bytes, holds %d different ones", len(came), len(got))
		}
		err = p.inspect(t.Context(), 2*p.size, func(text []byte) error {
			if string(text) != came {
				t.Fatalf("filled with %d bytes, inspects %d different ones", len(came), len(text))
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		p.edit.Skip = rapid.IntRange(0, min(3, len(came))).Draw(t, "skip")
		p.edit.At = rapid.IntRange(0, len(came)-p.edit.Skip).Draw(t, "at")
		if p.edit.Text = rapid.StringMatching(`(new)?`).Draw(t, "text"); p.edit.Text != "" {
			p.edit.Over = rapid.IntRange(0, len(came)-p.edit.Skip-p.edit.At).Draw(t, "over")
		}
		if got, want := read(false), string(p.edit.Apply([]byte(came))); got != want {
			t.Fatalf("upstreams get %d bytes, want %d different ones", len(got), len(want))
		}
		if read(true) != came {
			t.Fatal("the original body is gone")
		}
		p.free()
		if m, f := held.memory.used.Load(), held.files.used.Load(); m != 0 || f != 0 {
			t.Fatalf("%d bytes of memory and %d of files are held at the end", m, f)
		}
	})
}

// The file of a body is private to its user. It has no name that others could find or that a crash could leave behind.
func TestBodyFileIsPrivate(t *testing.T) {
	dir := t.TempDir()
	f, name, err := newBodies(Config{BodyFiles: 1, BodyDir: dir}.withDefaults()).createFile()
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

// If the disk is full, fill returns errNoRoom and the log explains the fix. The room of the body is free again.
func TestFullDisk(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	var log bytes.Buffer
	held := newBodies(Config{BodyMemory: 1, Logger: textLogger(&log)}.withDefaults())
	p := &payload{bodies: held, file: full}
	if _, err := p.fill(strings.NewReader("text"), 4, math.MaxInt64); !errors.Is(err, errNoRoom) {
		t.Errorf("%v, want %v", err, errNoRoom)
	}
	if !strings.Contains(log.String(), "no space left") || !strings.Contains(log.String(), "TMPDIR") {
		t.Errorf("the log has no solution: %s", &log)
	}
	p.free()
	if n := held.files.used.Load(); n != 0 {
		t.Errorf("%d bytes are held at the end", n)
	}
}

// textLogger returns a logger that writes to w.
func textLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

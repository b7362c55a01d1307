package disk

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func create(t *testing.T, g *Guard) *File {
	t.Helper()
	f, err := g.Open(filepath.Join(t.TempDir(), "file"), os.O_CREATE|os.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// Nothing overtakes an abandoned write, which keeps its own data. The guard recovers when that write returns.
func TestHungWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Guard
		f, release, data, began := create(t, &g), make(chan struct{}), []byte("first"), time.Now()
		g.Intercept(func(string, string) error { <-release; return nil })
		for range 100 {
			if _, err := f.Write(data); !errors.Is(err, ErrHung) || time.Since(began) != minTimeout {
				t.Fatalf("%v after %v, expected ErrHung after %v", err, time.Since(began), minTimeout)
			}
			copy(data, "later")
		}
		if err := f.Close(); !errors.Is(err, ErrHung) {
			t.Errorf("Close: %v, expected ErrHung", err)
		}
		close(release)
		synctest.Wait()
		if got, err := os.ReadFile(f.file.Name()); string(got) != "first" {
			t.Errorf("the file has %q, expected only the first write; %v", got, err)
		}
		if err := f.Sync(); !errors.Is(err, os.ErrClosed) {
			t.Errorf("Sync: %v, expected a working disk and a closed file", err)
		}
	})
}

// A large file may take long on a slow disk. Its allowance ends with its sync.
func TestSlowDiskIsNotHung(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Guard
		f, data := create(t, &g), bytes.Repeat([]byte("abc"), 3<<20)
		g.Intercept(func(op, _ string) error {
			time.Sleep(map[string]time.Duration{"write": 1900 * time.Millisecond, "sync": 3 * time.Second}[op])
			return nil
		})
		_, err := f.Write(data)
		_, seekErr := f.file.(io.Seeker).Seek(0, io.SeekStart)
		got, readErr := io.ReadAll(f)
		if err := errors.Join(err, seekErr, readErr, f.Sync()); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %d of %d bytes; %v", len(got), len(data), err)
		}
		if err := f.Sync(); !errors.Is(err, ErrHung) {
			t.Errorf("an equally long sync of nothing: %v, expected ErrHung", err)
		}
		time.Sleep(2 * time.Second)
	})
}

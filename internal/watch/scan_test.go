package watch

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// A content-only change to a large file is found within the amortized scan budget.
func TestLargeFile(t *testing.T) {
	const parts = 5
	path := filepath.Join(t.TempDir(), "keys")
	write := func(letter byte) {
		if err := os.WriteFile(path, bytes.Repeat([]byte{letter}, parts*scanBudget), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write('a')
	f := New(parts*scanBudget, func([][]byte) error { return nil }, path)
	if err := f.Read(); err != nil {
		t.Fatal(err)
	}
	write('b')
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	f.last.fingerprints[path] = fingerprint{info: info, sum: f.last.fingerprints[path].sum} // as if the file had its earlier times
	scans := 0
	for before := f.last.sum; f.last.sum == before; scans++ {
		if scans > parts {
			t.Fatalf("after %d scans the change is not found", scans)
		}
		f.scan()
	}
	if scans < parts-1 {
		t.Errorf("the change is found after %d scans, want about %d: each is to compare %d bytes", scans, parts, scanBudget)
	}
	write('a')
	if info, err = os.Stat(path); err != nil {
		t.Fatal(err)
	}
	f.last.fingerprints[path] = fingerprint{info: info, sum: f.last.fingerprints[path].sum}
	if o := f.readNow(func(error) {}); o.Err != nil || f.last.sum != f.appliedSum {
		t.Errorf("immediate reload: %v, want all of it compared", o.Err)
	}
}

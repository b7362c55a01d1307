package snapshot

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func batches(texts ...string) func(func([]byte) bool) {
	var all [][]byte
	for _, text := range texts {
		all = append(all, []byte(text))
	}
	return slices.Values(all)
}

func readLedger(d *Dir) (string, error) {
	var texts []string
	err := d.ReadLedger(func(batch []byte) error { texts = append(texts, string(batch)); return nil })
	return strings.Join(texts, " "), err
}

// savedLedger writes a ledger (the file of replicated settings) with three batches.
func savedLedger(t *testing.T) (d *Dir, path string, whole []byte) {
	t.Helper()
	d = mustOpen(t, t.TempDir())
	if err := d.AppendLedger(batches("none")); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("AppendLedger without a file: %v", err)
	}
	err := errors.Join(d.WriteLedger(batches("replaced")), d.WriteLedger(batches("one")), d.AppendLedger(batches("two", "three")))
	path = filepath.Join(d.Path(), nameLedger)
	whole, readErr := os.ReadFile(path)
	if err != nil || readErr != nil {
		t.Fatal(err, readErr)
	}
	return d, path, whole
}

func overwrite(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestLedgerFormat(t *testing.T) {
	d, _, whole := savedLedger(t)
	golden := filepath.Join("testdata", "version2")
	if *update {
		overwrite(t, golden, whole)
	}
	if want, err := os.ReadFile(golden); err != nil || !bytes.Equal(whole, want) {
		t.Errorf("the file is %q, want %q (%v)", whole, want, err)
	}
	if got, err := readLedger(d); got != "one two three" || err != nil {
		t.Errorf("ReadLedger = %q, %v", got, err)
	}
}

func TestTornLedgerKeepsOtherBatches(t *testing.T) {
	d, path, whole := savedLedger(t)
	for lost := 1; lost < frameHeaderSize+len("lthree"); lost++ {
		overwrite(t, path, whole[:len(whole)-lost])
		if got, err := readLedger(d); got != "one two" || !errors.Is(err, ErrTorn) || errors.Is(err, ErrLedgerDamaged) {
			t.Errorf("without %d bytes, ReadLedger = %q, %v", lost, got, err)
		}
	}
	err := d.AppendLedger(batches("four"))
	if got, _ := readLedger(d); got != "one two four" || err != nil {
		t.Errorf("after a further batch, ReadLedger = %q (%v)", got, err)
	}
}

// Any corrupt byte is reported and costs at most one batch. The damaged file is preserved.
func TestLedgerCorrupted(t *testing.T) {
	d, path, whole := savedLedger(t)
	var damaged []byte
	for i := range whole {
		damaged = bytes.Clone(whole)
		damaged[i] ^= 0x10
		overwrite(t, path, damaged)
		if got, err := readLedger(d); len(strings.Fields(got)) < 2 || !errors.Is(err, ErrTorn) || !errors.Is(err, ErrLedgerDamaged) {
			t.Errorf("with a wrong byte at %d, ReadLedger = %q, %v", i, got, err)
		}
	}
	err := d.WriteLedger(batches("new"))
	if kept, _ := os.ReadFile(filepath.Join(d.Path(), nameLedgerBad)); err != nil || !bytes.Equal(kept, damaged) {
		t.Errorf("the damaged file is not kept (%v)", err)
	}
}

func TestFailedLedgerWriteRollsBack(t *testing.T) {
	d, path, whole := savedLedger(t)
	tooLarge := batches(strings.Repeat("x", 10_000), strings.Repeat("x", maxBodySize))
	if d.AppendLedger(tooLarge) == nil || d.WriteLedger(tooLarge) == nil {
		t.Error("a batch beyond the bound is accepted")
	}
	if got, _ := os.ReadFile(path); !bytes.Equal(got, whole) {
		t.Errorf("the file has %d bytes, want %d", len(got), len(whole))
	}
}

func TestOpenRejectsForeignOrNewerLedger(t *testing.T) {
	_, _, whole := savedLedger(t)
	dir := t.TempDir()
	overwrite(t, filepath.Join(dir, nameLedger), whole)
	if _, err := Open(dir, "b", "noria"); !errors.Is(err, ErrForeign) {
		t.Errorf("Open by another node: %v", err)
	}
	whole[len(magic)]++
	overwrite(t, filepath.Join(dir, nameLedger), whole)
	if _, err := Open(dir, "a", "noria"); !errors.Is(err, ErrVersion) {
		t.Errorf("Open of format 3: %v", err)
	}
}

// Zeros in place of an append are a torn end. A file without its header is damaged.
func TestLedgerTornOrDamaged(t *testing.T) {
	d, path, whole := savedLedger(t)
	for name, c := range map[string]struct {
		file      []byte
		isDamaged bool
	}{
		"zeros after a frame":     {slices.Concat(whole, make([]byte, 100)), false},
		"zeros within a frame":    {slices.Concat(whole[:len(whole)-5], make([]byte, 5)), false},
		"zeros in its last bytes": {slices.Concat(whole[:len(whole)-4], make([]byte, 4)), true}, // as if a confirmed batch were corrupt
		"empty":                   {nil, true},
		"half a header":           {whole[:12], true},
		"only zeros":              {make([]byte, len(whole)), true},
	} {
		overwrite(t, path, c.file)
		if _, err := readLedger(d); !errors.Is(err, ErrTorn) || errors.Is(err, ErrLedgerDamaged) != c.isDamaged {
			t.Errorf("%s: %v", name, err)
		}
	}
}

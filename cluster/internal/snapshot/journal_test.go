package snapshot

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// beginRun opens the directory and returns the replayed messages and gaps.
func beginRun(t *testing.T, path string, boot uint64) (d *Dir, read []string) {
	t.Helper()
	d, err := Open(path, "a", "noria")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close() })
	err = d.ReadJournal(func(_ time.Time, message []byte) error {
		read = append(read, string(message))
		return nil
	}, func(damage Damage) { read = append(read, map[bool]string{true: "torn", false: "gap"}[damage.IsEnd]) })
	if err := errors.Join(err, d.Journal().Begin(Head{Boot: boot})); err != nil {
		t.Fatal(err)
	}
	return d, read
}

func commit(d *Dir, messages ...string) error {
	for _, m := range messages {
		d.Journal().Append(time.Now(), func(b []byte) []byte { return append(b, m...) })
	}
	return d.Journal().Sync()
}

func snapshotNow(d *Dir, boot uint64) (err error) {
	h := Head{Boot: boot}
	if h.Journal, err = d.Journal().Rotate(h); err == nil {
		_, err = d.Write(h, func(*Writer) error { return nil })
	}
	return err
}

func TestJournalReplayAfterCorruption(t *testing.T) {
	edit := func(name string, change func(string) string) func(string) error {
		return func(dir string) error {
			b, err := os.ReadFile(filepath.Join(dir, name))
			return errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(change(string(b))), 0o600))
		}
	}
	for name, c := range map[string]struct {
		harm func(dir string) error
		want []string
	}{
		"none":           {func(string) error { return nil }, []string{"three", "four"}},
		"tail truncated": {edit("journal.3", func(s string) string { return s[:len(s)-2] }), []string{"three", "torn"}},
		"zeros at the end": {
			edit("journal.3", func(s string) string { return s + strings.Repeat("\x00", 4096) }), []string{"three", "four", "torn"},
		},
		"a byte changed": {
			edit("journal.3", func(s string) string { return strings.Replace(s, "three", "thrée", 1) }), []string{"gap", "four"},
		},
		"snapshot truncated": {edit("buckets", func(s string) string { return s[:9] }), []string{"two", "three", "four"}},
		"earlier file removed": {
			func(dir string) error {
				return errors.Join(os.Remove(filepath.Join(dir, nameCurrent)), os.Remove(filepath.Join(dir, "journal.2")))
			},
			[]string{"gap", "three", "four"},
		},
		"file removed": {func(dir string) error { return os.Remove(filepath.Join(dir, "journal.3")) }, []string{"torn"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			d, _ := beginRun(t, dir, 1)
			err := errors.Join(commit(d, "one"), snapshotNow(d, 1), commit(d, "two"), snapshotNow(d, 1),
				commit(d, "three", "four"), d.Close(), c.harm(dir))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(filepath.Join(dir, "journal.1")); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("a file that no snapshot needs is still there: %v", err)
			}
			if _, got := beginRun(t, dir, 2); !slices.Equal(got, c.want) {
				t.Errorf("read %q, want %q", got, c.want)
			}
		})
	}
}

func TestJournalFailsUntilSnapshotClosesGap(t *testing.T) {
	dir := t.TempDir()
	d, _ := beginRun(t, dir, 1)
	if err := errors.Join(commit(d, "one"), d.journal.file.Close()); err != nil {
		t.Fatal(err)
	}
	if commit(d, "lost") == nil || commit(d) == nil {
		t.Fatal("a journal with a gap reports no error")
	}
	if _, err := d.Journal().Rotate(Head{Boot: 1}); err != nil || commit(d, "two") == nil {
		t.Fatalf("another file alone has closed the gap, or cannot be made: %v", err)
	}
	_ = d.journal.file.Close() // this file fails too, and the next one takes its number
	if commit(d, "lost") == nil {
		t.Fatal("a closed file takes messages")
	}
	if number, err := d.Journal().Rotate(Head{Boot: 1}); number != 2 || err != nil || commit(d, "two") == nil {
		t.Fatalf("the next file has the number %d, want 2 and still a gap; %v", number, err)
	}
	if err := errors.Join(snapshotNow(d, 1), commit(d, "three"), d.Close()); err != nil {
		t.Fatal(err)
	}
	if _, got := beginRun(t, dir, 2); !slices.Equal(got, []string{"two", "three"}) {
		t.Errorf("read %q after the repair", got)
	}
}

func TestFailedJournalIsTorn(t *testing.T) {
	for name, fail := range map[string]func(d *Dir) error{
		"write":     func(d *Dir) error { return errors.Join(d.journal.file.Close(), commit(d, "lost")) },
		"too large": func(d *Dir) error { return commit(d, strings.Repeat("x", maxBodySize)) },
		"start": func(d *Dir) error {
			_ = d.Close()
			next, err := Open(d.path, "a", "noria")
			if err != nil {
				t.Fatal(err)
			}
			defer next.Close()
			obstacle := next.journalPath(2)
			defer os.Remove(obstacle)
			return errors.Join(os.Mkdir(obstacle, 0o700), next.Journal().Begin(Head{Boot: 2}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			d, _ := beginRun(t, dir, 1)
			if err := commit(d, "one"); err != nil || fail(d) == nil {
				t.Fatalf("the journal fails too early, or not at all: %v", err)
			}
			_ = d.Close() // the file may be closed already
			if _, got := beginRun(t, dir, 3); !slices.Equal(got, []string{"one", "torn"}) {
				t.Errorf("read %q, want the first message and a torn end", got)
			}
		})
	}
}

// An older release's later snapshot supersedes the journal. A journal alone identifies the directory's owner.
func TestJournalOfOtherRuns(t *testing.T) {
	dir := t.TempDir()
	d, _ := beginRun(t, dir, 1)
	if err := errors.Join(commit(d, "one"), d.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir, "b", "noria"); !errors.Is(err, ErrForeign) {
		t.Errorf("another node opens the directory: %v", err)
	}
	d, got := beginRun(t, dir, 2)
	if _, err := d.Write(Head{Boot: 3}, func(*Writer) error { return nil }); errors.Join(err, d.Close()) != nil || len(got) != 1 {
		t.Fatalf("read %q; %v", got, err)
	}
	if _, got := beginRun(t, dir, 4); len(got) > 0 {
		t.Errorf("read %q, which is older than the snapshot", got)
	}
}

// BenchmarkCommit measures the write path of sync durability.
func BenchmarkCommit(b *testing.B) {
	d, err := Open(b.TempDir(), "a", "noria")
	if err != nil {
		b.Fatal(err)
	}
	defer d.Close()
	j, now, message := d.Journal(), time.Now(), make([]byte, 100)
	if err := j.Begin(Head{}); err != nil {
		b.Fatal(err)
	}
	commitOne := func() {
		j.Append(now, func(to []byte) []byte { return append(to, message...) })
		if err := j.Flush(); err != nil {
			b.Error(err)
		}
	}
	b.Run("serial", func(b *testing.B) {
		for b.Loop() {
			commitOne()
		}
	})
	b.Run("concurrent", func(b *testing.B) {
		b.SetParallelism(16)
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				commitOne()
			}
		})
	})
}

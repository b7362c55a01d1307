package server

import (
	"bytes"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An unwritable directory causes a warning. An explicit --max-body-files always applies.
func TestSpillConfig(t *testing.T) {
	disk, gone := t.TempDir(), filepath.Join(t.TempDir(), "gone")
	for _, c := range []struct {
		name, tmpdir string
		given        int64
		dir, log     string
		files        func(most int64) bool
	}{
		{"by default", disk, 0, disk, "", func(most int64) bool { return most > 0 && most <= min(10<<30, freeDisk(disk)/3) }},
		{"given", disk, 5, disk, "", func(most int64) bool { return most == 5 }},
		{"none", gone, -1, "", "", func(most int64) bool { return most < 0 }},
		{"no directory", gone, 0, gone, "TMPDIR", func(most int64) bool { return most < 0 }},
		{"no directory, but given", gone, 5, gone, "TMPDIR", func(most int64) bool { return most == 5 }},
		{"in memory", "/dev/shm", 0, "/dev/shm", "--max-body-files", func(most int64) bool { return most < 0 }},
		{"in memory, but given", "/dev/shm", 5, "/dev/shm", "", func(most int64) bool { return most == 5 }},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.tmpdir == "/dev/shm" && (checkWritable(c.tmpdir) != nil || freeDisk(c.tmpdir) > 0) {
				testtier.Missing(t, "this machine has no tmpfs at /dev/shm")
			}
			t.Setenv("TMPDIR", c.tmpdir)
			var log bytes.Buffer
			dir, most := spillConfig(c.given, slog.New(slog.NewTextHandler(&log, nil)))
			if dir != c.dir || !c.files(most) {
				t.Errorf("at most %d bytes in %q", most, dir)
			}
			if !strings.Contains(log.String(), c.log) || c.log == "" && log.Len() > 0 {
				t.Errorf("logged %q, want %q in it", &log, c.log)
			}
		})
	}
}

// /tmp may be a small container volume.
func TestNoSpillToDefaultTmp(t *testing.T) {
	t.Setenv("TMPDIR", "")
	if most := defaultSpillLimit("/tmp"); most != 0 {
		t.Errorf("%d bytes of bodies may be in /tmp, want none", most)
	}
}

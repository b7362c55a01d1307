package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// If a program such as logrotate moves or removes the log, the node creates a new file. It appends to a file that
// exists.
func TestLogFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "access.jsonl")
	if err := os.WriteFile(path, []byte("before\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	w, err := openLog(path)
	if err != nil {
		t.Fatal(err)
	}
	l := w.(*logFile)
	write := func(line string) {
		t.Helper()
		l.looked = time.Time{} // long ago
		if _, err := l.Write([]byte(line + "\n")); err != nil {
			t.Fatal(err)
		}
	}
	write("first")
	if err := os.Rename(path, path+".1"); err != nil {
		t.Fatal(err)
	}
	write("second")
	for name, want := range map[string]string{path + ".1": "before\nfirst\n", path: "second\n"} {
		if b, err := os.ReadFile(name); err != nil || string(b) != want {
			t.Errorf("%s has %q, %v, want %q", name, b, err, want)
		}
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	write("third")
	if b, err := os.ReadFile(path); err != nil || string(b) != "third\n" {
		t.Errorf("the new file has %q, %v", b, err)
	}
}

// A node whose access log cannot be opened does not start, and returns the reason.
func TestAccessLogNotThere(t *testing.T) {
	args := append([]string{"serve", "--upstream", "http://127.0.0.1:1", "--access-log", filepath.Join(t.TempDir(), "no", "folder")}, free()...)
	status, _, errs := once(t, nil, args...)
	if status != cli.StatusUsage || !strings.Contains(errs, "--access-log") || !strings.Contains(errs, "no such file or directory") {
		t.Errorf("it ends with %d, %s", status, errs)
	}
}

package disk_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A bug replaces old, which must occur once in file, with text. In text, OLD expands to old, and
// BUG to whether the bug is active.
type bug struct{ name, file, old, text string }

// bugs lists the planted bugs by package directory. Each sync call in those packages is one more.
var bugs = map[string][]bug{
	".": {
		{"file-never-synced", "file.go", `return f.guard.Do("sync"`, "if BUG { return nil }; OLD"},
	},
	"../snapshot": {
		{"fsync-error", "journal.go", "if err := j.file.Sync(); err != nil", "OLD && !BUG"},
		{"no-fsync", "journal.go", "if j.file == nil", "OLD || BUG"},
		{"rotation-fsync-error", "journal.go", "old.Close()); err != nil", "OLD && !BUG"},
		{"unwritten-counts-as-synced", "journal.go", "j.synced = j.written", "OLD; if BUG { j.synced = j.appended }"},
		{"missing-file-unreported", "journalfiles.go", "if n != next", "OLD && !BUG"},
		{"boot-not-recovered", "journalfiles.go", "d.info.Node, d.info.Label,", "if BUG { h.Boot = saved.Boot }; OLD"},
		{"foreign-voters", "voters.go", "return d.checkOwner(", "if BUG { return nil }; OLD"},
		{"marker-ignored", "ledger.go", "statErr != nil", "OLD || BUG"},
	},
	"../persist": {
		{"always-only-flushes", "journal.go", "if j.syncAlways", "OLD && !BUG"},
		{"sync-is-late", "journal.go", "wait.Signal(s.hasWritten)", "if BUG { time.Sleep(2 * timing.Tick) }; OLD"},
		{"commit-ignores-gap", "journal.go", "j.files.Err(); err != nil {", "OLD if BUG { return nil };"},
		{"metadata-not-recorded", "saver.go", "c.RecordFleet()", "if !BUG { OLD }"},
		{"saves-after-panic", "saver.go", "s.config.PanicErr(); err != nil", "OLD && !BUG"},
		{"saves-partial-load", "load.go", "s.isFinal = true", "OLD && !BUG"},
		{"failed-vote-counts", "voters.go", "retry = time.After(timing.RepairEvery)", "OLD; if BUG { onSaved(r.seq) }"},
	},
	"../commit": {
		{"journal-not-committed", "queue.go", "if q.config.Journal.", "if !BUG && q.config.Journal."},
		{"journal-error-ignored", "queue.go", "Commit() != nil", "OLD && !BUG"},
		{"heir-error-ignored", "queue.go", "case r.reply.Confirms(w.Partition)", "OLD, BUG && r.hasJournalFailed"},
		{"heir-not-awaited", "queue.go", "if b.Out.Msg == nil", "OLD || BUG"},
		{"single-node-skips-journal", "commit.go", "!c.config.Journal.IsEnabled()", "(OLD || BUG)"},
	},
	"../ledgersync": {
		{"confirms-before-flush", "store.go", "if s.isDirty", "OLD && !BUG"},
		{"failed-backlog-dropped", "store.go", "unsavedError{err}, true, true", "unsavedError{err}, !BUG, !BUG"},
		{"rewrite-omits-change", "store.go", "slices.Values(more)(yield)", "if !BUG { OLD }"},
		{"damage-forgotten", "store.go", "s.dir.MarkLedgerDamaged(true)", "s.dir.MarkLedgerDamaged(!BUG)"},
		{"loaded-counts-as-saved", "store.go", "if s.hadFile", "if (!BUG || err != nil) && s.hadFile"},
		{"failed-rollback-ignored", "store.go", "errors.Is(err, disk.ErrIndeterminate)", "OLD && !BUG"},
	},
}

var syncCall = regexp.MustCompile(`\w+(\.\w+|\(\))*\.(Sync|syncEntries|syncRecovered)\(([^()]|\([^()]*\))*\)`)

// Each bug in the storage code, and each missing sync, fails the quick tests of its own package.
func TestPlantedBugs(t *testing.T) {
	testtier.Long(t)
	for dir, listed := range bugs {
		dir := must(filepath.Abs(dir))
		t.Run(filepath.Base(dir), func(t *testing.T) {
			sources, names := plant(t, dir, listed)
			binary := buildTests(t, dir, sources)
			run := func(bug string) ([]byte, error) {
				cmd := exec.Command(binary, "-test.failfast", "-test.timeout=5m")
				cmd.Dir, cmd.Env = dir, append(os.Environ(), "TEST_TIER=", "PLANTED_BUG="+bug)
				return cmd.CombinedOutput()
			}
			if out, err := run(""); err != nil {
				t.Fatalf("without a bug: %v\n%s", err, out)
			}
			for _, name := range names {
				t.Run(name, func(t *testing.T) {
					out, _ := run(name)
					failure := regexp.MustCompile(`--- FAIL: (\w+)`).FindSubmatch(out)
					if failure == nil {
						t.Fatalf("no test finds the bug:\n%s", out)
					}
					t.Logf("found by %s", failure[1])
				})
			}
		})
	}
}

// plant returns the package's sources with all bugs, by file name, and the names of the bugs.
func plant(t *testing.T, dir string, listed []bug) (sources map[string]string, names []string) {
	sources = map[string]string{
		"planted.go": "package " + filepath.Base(dir) + `; import "os"; var plantedBug = os.Getenv("PLANTED_BUG")`,
	}
	for _, path := range must(filepath.Glob(filepath.Join(dir, "*.go"))) {
		if !strings.HasSuffix(path, "_test.go") {
			sources[filepath.Base(path)] = string(must(os.ReadFile(path)))
		}
	}
	isActive := func(name string) string {
		names = append(names, name)
		return fmt.Sprintf("(plantedBug == %q)", name)
	}
	for _, b := range listed {
		if n := strings.Count(sources[b.file], b.old); n != 1 {
			t.Fatalf("%s: %s has %q %d times, want once", b.name, b.file, b.old, n)
		}
		text := strings.NewReplacer("OLD", b.old, "BUG", isActive(b.name)).Replace(b.text)
		sources[b.file] = strings.Replace(sources[b.file], b.old, text, 1)
	}
	for file, source := range sources {
		count := 0
		sources[file] = syncCall.ReplaceAllStringFunc(source, func(call string) string {
			count++
			name := fmt.Sprintf("%s-without-sync-%d", file, count)
			return fmt.Sprintf("func() error { if %s { return nil }; return %s }()", isActive(name), call)
		})
	}
	return sources, names
}

func buildTests(t *testing.T, dir string, sources map[string]string) (binary string) {
	temp, replace := t.TempDir(), map[string]string{}
	write := func(name string, content []byte) string {
		path := filepath.Join(temp, name)
		return must(path, os.WriteFile(path, content, 0o600))
	}
	for file, source := range sources {
		replace[filepath.Join(dir, file)] = write(file, []byte(source))
	}
	overlay := write("overlay.json", must(json.Marshal(map[string]any{"Replace": replace})))
	binary = filepath.Join(temp, "planted.test")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", binary, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

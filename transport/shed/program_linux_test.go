//go:build !purego

package shed

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

// The process has fewer pages of its program after releaseProgram, and continues.
func TestReleaseProgram(t *testing.T) {
	file, err := os.Readlink("/proc/self/exe")
	if err != nil {
		t.Skip(err)
	}
	maps, err := os.Open("/proc/self/smaps")
	if err != nil {
		t.Skip(err)
	}
	defer func() { _ = maps.Close() }()
	found := unchanged(maps, file)
	if len(found) == 0 {
		t.Fatalf("no mapping of %s can be released, want its code", file)
	}
	for _, m := range found {
		if err := m.advise(unix.MADV_POPULATE_READ); err != nil {
			t.Skipf("map all pages: %v", err) // before Linux 5.14
		}
	}
	before := filePages(t)
	releaseProgram()
	if after := filePages(t); after > before*3/4 {
		t.Errorf("%d pages of files are mapped after the release, and %d before, want a quarter less at least", after, before)
	}
}

// filePages returns the number of pages of files that the process has mapped.
func filePages(t *testing.T) (pages int) {
	t.Helper()
	var size, resident int
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Sscan(string(text), &size, &resident, &pages); err != nil {
		t.Fatal(err)
	}
	return pages
}

// A mapping is released only if the system can read its pages again from the program's file.
func TestUnchanged(t *testing.T) {
	for _, c := range []struct {
		name, mode, path, anonymous, swap string
		want                              bool
	}{
		{"code", "r-xp", "/bin/noria", "0 kB", "0 kB", true},
		{"constants", "r--p", "/bin/noria", "0 kB", "0 kB", true},
		{"variables", "rw-p", "/bin/noria", "0 kB", "0 kB", false},
		{"shared", "r--s", "/bin/noria", "0 kB", "0 kB", false},
		{"not readable", "---p", "/bin/noria", "0 kB", "0 kB", false},
		{"relocated, or with a breakpoint", "r-xp", "/bin/noria", "4 kB", "0 kB", false},
		{"relocated and swapped out", "r--p", "/bin/noria", "0 kB", "4 kB", false},
		{"library", "r-xp", "/lib/bin/noria", "0 kB", "0 kB", false},
		{"file with a space", "r-xp", "/x /bin/noria", "0 kB", "0 kB", false},
		{"no file", "r-xp", "", "0 kB", "0 kB", false},
		{"without the count of anonymous pages", "r-xp", "/bin/noria", "", "0 kB", false},
		{"without the count of swapped pages", "r-xp", "/bin/noria", "0 kB", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			smaps := fmt.Sprintf("00400000-01458000 %s 00000000 fe:00 1086 \t %s\nSize: 16736 kB\nRss: 15840 kB\n", c.mode, c.path)
			if c.anonymous != "" {
				smaps += "Anonymous:             " + c.anonymous + "\nAnonHugePages:         0 kB\n"
			}
			if c.swap != "" {
				smaps += "Swap:                  " + c.swap + "\nSwapPss:               0 kB\n"
			}
			smaps += "VmFlags: rd ex mr mw me \n"
			// The next mapping meets none of the conditions of the first one.
			smaps += "01458000-01459000 r--p 00000000 00:00 0\nAnonymous: 0 kB\nSwap: 0 kB\nVmFlags: rd\n"
			var want []mapping
			if c.want {
				want = []mapping{{0x400000, 0x1458000}}
			}
			if diff := cmp.Diff(want, unchanged(strings.NewReader(smaps), "/bin/noria"), cmp.AllowUnexported(mapping{})); diff != "" {
				t.Errorf("mappings to release (-want +got):\n%s", diff)
			}
		})
	}
}

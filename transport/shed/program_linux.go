//go:build !purego

package shed

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// releaseProgram unmaps the pages of the running program's file. The system keeps them in its cache, and maps a page
// again when the process uses it.
func releaseProgram() {
	file, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	maps, err := os.Open("/proc/self/smaps")
	if err != nil {
		return
	}
	defer func() { _ = maps.Close() }()
	for _, m := range unchanged(maps, file) {
		_ = m.advise(unix.MADV_DONTNEED) // after an error the pages stay
	}
}

// A mapping is a range of addresses.
type mapping struct{ from, to uintptr }

func (m mapping) advise(advice uintptr) error {
	if _, _, err := unix.Syscall(unix.SYS_MADVISE, m.from, m.to-m.from, advice); err != 0 {
		return err
	}
	return nil
}

// unchanged returns the private mappings of file that the process cannot write, and in which all pages are as they are
// in the file. Pages that a linker or a debugger has changed are anonymous, in memory or swapped out. They would be
// lost. smaps has the format of /proc/self/smaps.
func unchanged(smaps io.Reader, file string) []mapping {
	var (
		found []mapping
		m     mapping
		met   int // number of the 3 conditions that m meets: its first line, no anonymous page in memory, and none swapped out
	)
	for lines := bufio.NewScanner(smaps); lines.Scan(); {
		name, value, _ := strings.Cut(lines.Text(), " ")
		switch value = strings.TrimSpace(value); {
		case !strings.HasSuffix(name, ":"): // the first line of a mapping
			met = 0
			_, path, _ := strings.Cut(value, "/")
			fixed := strings.HasPrefix(value, "r-xp ") || strings.HasPrefix(value, "r--p ")
			if n, _ := fmt.Sscanf(name, "%x-%x", &m.from, &m.to); n == 2 && fixed && "/"+path == file {
				met = 1
			}
		case (name == "Anonymous:" || name == "Swap:") && value == "0 kB":
			met++
		case name == "VmFlags:" && met == 3: // the last line
			found = append(found, m)
		}
	}
	return found
}

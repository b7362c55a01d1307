package disktest

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/cluster/internal/disk"
)

func put(m *FS, path, text string) error {
	f, err := m.OpenFile(path, os.O_CREATE|os.O_APPEND)
	if err == nil {
		_, err = f.Write([]byte(text))
	}
	return err
}

// describe lists the files of /d with their content, in which a dot is a zero byte.
func describe(m *FS) string {
	list, _ := m.List("/d")
	for i, name := range list {
		f, _ := m.OpenFile("/d/"+name, os.O_RDONLY)
		content, _ := io.ReadAll(f)
		list[i] = fmt.Sprintf("%s=%s", name, content)
	}
	return strings.ReplaceAll(strings.Join(list, " "), "\x00", ".")
}

// Each case starts with the synced file a, and lists every state that a power loss can leave. A
// crash before it neither loses nor syncs anything.
func TestPowerLossOutcomes(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(m *FS) error
		want []string
	}{
		"write":        {func(m *FS) error { return put(m, "/d/a", "23") }, []string{"a=1", "a=1..", "a=12", "a=12.", "a=123"}},
		"synced write": {func(m *FS) error { return errors.Join(put(m, "/d/a", "23"), m.Sync("/d/a")) }, []string{"a=123"}},
		"truncate":     {func(m *FS) error { return m.Truncate("/d/a", 0) }, []string{"a=", "a=1"}},
		"rename":       {func(m *FS) error { return m.Rename("/d/a", "/d/b") }, []string{"a=1", "b=1"}},
		"create and remove": {
			func(m *FS) error { return errors.Join(put(m, "/d/b", "2"), m.Sync("/d/b"), m.Remove("/d/a")) },
			[]string{"", "a=1", "a=1 b=2", "b=2"},
		},
		"synced rename of an unsynced file": {
			func(m *FS) error { return errors.Join(put(m, "/d/b", "2"), m.Rename("/d/b", "/d/a"), m.Sync("/d")) },
			[]string{"a=", "a=.", "a=2"},
		},
		"sync after a failed one": {func(m *FS) error {
			err := put(m, "/d/a", "2")
			m.Fault = func(string, string) error { return os.ErrInvalid }
			_ = m.Sync("/d/a")
			m.Fault = nil
			return errors.Join(err, put(m, "/d/a", "3"), m.Sync("/d/a"))
		}, []string{"a=1.3", "a=123"}},
	} {
		seen := map[string]bool{}
		for seed := range uint64(200) {
			m := New(seed)
			m.Mount(new(disk.Guard), "/d")
			if err := errors.Join(put(m, "/d/a", "1"), m.Sync("/d/a"), m.Sync("/d"), c.do(m)); err != nil {
				t.Fatal(err)
			}
			next := m.AfterCrash()
			if describe(next) != describe(m) {
				t.Fatalf("%s: a crash turns %q into %q", name, describe(m), describe(next))
			}
			seen[describe(next.AfterPowerLoss())] = true
		}
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

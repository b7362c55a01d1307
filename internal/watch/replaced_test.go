package watch_test

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/watch"
)

// fixed mimics the timestamps of reproducible builds.
var fixed = time.Unix(1, 0)

// put writes text to path and sets the fixed time.
func put(path, text string) error {
	return errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, fixed, fixed))
}

// Replacement is detected even with the same size, time and inode.
func TestReplaced(t *testing.T) {
	for name, replace := range map[string]func(path string) error{
		"written in place":                           func(path string) error { return os.WriteFile(path, []byte("new"), 0o600) },
		"copied in place with its time, as by cp -p": func(path string) error { return put(path, "new") },
		"unpacked with a fixed time, as by tar":      func(path string) error { return errors.Join(os.Remove(path), put(path, "new")) },
		"renamed over, as by editors": func(path string) error {
			return errors.Join(put(path+".new", "new"), os.Rename(path+".new", path))
		},
		"linked to another": func(path string) error {
			return errors.Join(put(path+".v2", "new"), os.Symlink(path+".v2", path+".link"), os.Rename(path+".link", path))
		},
		"linked hard to another": func(path string) error {
			return errors.Join(put(path+".v2", "new"), os.Remove(path), os.Link(path+".v2", path))
		},
		"removed, and back later": func(path string) error {
			err := os.Remove(path)
			time.Sleep(4 * watch.Every)
			return errors.Join(err, put(path, "new"))
		},
		"written in two parts": func(path string) error {
			err := put(path, "n")
			time.Sleep(watch.Every / 2)
			return errors.Join(err, put(path, "new"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newFixture(t, "old", "2")
				if err := put(r.a, "old"); err != nil {
					t.Fatal(err)
				}
				r.run(t)
				r.expect(t, "at first", []string{"old|2"}, nil)
				if err := replace(r.a); err != nil {
					t.Fatal(err)
				}
				time.Sleep(3 * watch.Every)
				r.mu.Lock()
				defer r.mu.Unlock()
				if len(r.used) != 1 || r.used[0] != "new|2" || r.reported[len(r.reported)-1] != "" {
					t.Errorf("used are %q, reported %q; want the new file once, and success", r.used, r.reported)
				}
			})
		})
	}
}

// Kubernetes updates a volume by swapping a single symlink, through which all its files are reached.
func TestVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "", "")
		dir := t.TempDir()
		version := func(name, text string) {
			if err := errors.Join(
				os.Mkdir(filepath.Join(dir, name), 0o700), put(filepath.Join(dir, name, "a"), text),
				put(filepath.Join(dir, name, "b"), text),
				os.Symlink(name, filepath.Join(dir, "..data_tmp")),
				os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")),
			); err != nil {
				t.Fatal(err)
			}
		}
		version("..1", "old")
		for _, path := range []string{r.a, r.b} {
			if err := errors.Join(os.Remove(path), os.Symlink(filepath.Join(dir, "..data", filepath.Base(path)), path)); err != nil {
				t.Fatal(err)
			}
		}
		r.run(t)
		r.expect(t, "at first", []string{"old|old"}, nil)
		version("..2", "new")
		r.expect(t, "switched", []string{"new|new"}, []string{""})
	})
}

// A file without read permission is reported once, and read when the permission is granted.
func TestUnreadableFile(t *testing.T) {
	if os.Getuid() == 0 {
		t.Skip("root may read all files")
	}
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "1", "2")
		r.run(t)
		r.expect(t, "at first", []string{"1|2"}, nil)
		if err := os.Chmod(r.a, 0); err != nil {
			t.Fatal(err)
		}
		r.expect(t, "forbidden", nil, []string{"a: permission denied"})
		if err := os.Chmod(r.a, 0o600); err != nil {
			t.Fatal(err)
		}
		r.expect(t, "allowed", []string{"1|2"}, []string{""})
	})
}

func TestByteOrderMark(t *testing.T) {
	r := newFixture(t, "\uFEFF1", "2\uFEFF")
	if err := r.files.Read(); err != nil || r.used[0] != "1|2\uFEFF" {
		t.Errorf("Read: %v, used are %q", err, r.used)
	}
}

func TestRejectedContentsAreRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			missing  atomic.Bool
			reported []error
		)
		path := filepath.Join(t.TempDir(), "a")
		if err := put(path, "1"); err != nil {
			t.Fatal(err)
		}
		files := watch.New(16, func([][]byte) error {
			if missing.Load() {
				return errors.New("no keys")
			}
			return nil
		}, path)
		if err := files.Read(); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		ctx, cancel := contextOf(t)
		go func() { ended <- files.Run(ctx, func(err error) { reported = append(reported, err) }) }()
		time.Sleep(watch.Every / 2)
		missing.Store(true)
		if err := put(path, "2"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * watch.Every)
		missing.Store(false)
		time.Sleep(50 * watch.Every)
		cancel()
		<-ended
		if len(reported) != 2 || reported[0] == nil || reported[1] != nil {
			t.Errorf("reported %v, want an error, and later success", reported)
		}
	})
}

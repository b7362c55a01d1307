package watch_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/watch"
)

// A fixture watches two files and records the results.
type fixture struct {
	a, b    string
	files   *watch.Files
	written int

	mu       sync.Mutex
	used     []string // guarded by mu: contents that the callback received, with | between them
	reported []string // guarded by mu: errors that Run reported, "" for success
}

// newFixture writes a and b. Its callback rejects contents with "bad".
func newFixture(t *testing.T, a, b string) *fixture {
	t.Helper()
	dir := t.TempDir()
	r := &fixture{a: filepath.Join(dir, "a"), b: filepath.Join(dir, "b")}
	r.files = watch.New(16, func(contents [][]byte) error {
		text := string(contents[0]) + "|" + string(contents[1])
		r.mu.Lock()
		defer r.mu.Unlock()
		r.used = append(r.used, text)
		if strings.Contains(text, "bad") {
			return errors.New("bad")
		}
		return nil
	}, r.a, r.b)
	r.write(t, r.a, a)
	r.write(t, r.b, b)
	return r
}

// write writes text to path and sets a new modification time.
func (r *fixture) write(t *testing.T, path, text string) {
	t.Helper()
	r.written++
	at := time.Date(2026, 1, 1, 0, r.written, 0, 0, time.UTC)
	if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, at, at)); err != nil {
		t.Fatal(err)
	}
}

// run watches the files until the test ends. The test's writes fall between two scans.
func (r *fixture) run(t *testing.T) {
	t.Helper()
	if err := r.files.Read(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		ended <- r.files.Run(ctx, func(err error) {
			text := ""
			if err != nil {
				text = filepath.Base(err.Error())
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.reported = append(r.reported, text)
		})
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run returns %v", err)
		}
	})
	time.Sleep(watch.Every / 2)
}

// expect waits, then checks what was recorded since its last call.
func (r *fixture) expect(t *testing.T, when string, used, reported []string) {
	t.Helper()
	time.Sleep(3 * watch.Every)
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if diff := cmp.Diff(used, r.used); diff != "" {
		t.Errorf("%s: used (-want +got):\n%s", when, diff)
	}
	if diff := cmp.Diff(reported, r.reported); diff != "" {
		t.Errorf("%s: reported (-want +got):\n%s", when, diff)
	}
	r.used, r.reported = nil, nil
}

// A change is used once, and reported once.
func TestChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "1", "2")
		r.run(t)
		r.expect(t, "at first", []string{"1|2"}, nil)
		r.expect(t, "nothing happens", nil, nil)
		r.write(t, r.a, "3")
		r.expect(t, "one changes", []string{"3|2"}, []string{""})
		r.write(t, r.a, "3")
		r.expect(t, "touched", nil, nil)
		r.write(t, r.a, "4")
		r.write(t, r.b, "5")
		r.expect(t, "both change", []string{"4|5"}, []string{""})
		r.write(t, r.a, "bad")
		r.expect(t, "a bad one", []string{"bad|5"}, []string{"bad"})
		r.write(t, r.b, "6")
		r.expect(t, "still bad", []string{"bad|6"}, []string{"bad"})
		r.write(t, r.a, "4")
		r.expect(t, "good again", []string{"4|6"}, []string{""})
		r.write(t, r.a, strings.Repeat("x", 17))
		r.expect(t, "too long", nil, []string{"a has more than 16 bytes"})
		r.write(t, r.a, "")
		r.expect(t, "empty", []string{"|6"}, []string{""})
	})
}

// A file that disappears is reported once. It is read when it is back, even if it is unchanged.
func TestGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "1", "2")
		r.run(t)
		r.expect(t, "at first", []string{"1|2"}, nil)
		if err := os.Remove(r.b); err != nil {
			t.Fatal(err)
		}
		r.expect(t, "gone", nil, []string{"b: no such file or directory"})
		r.expect(t, "still gone", nil, nil)
		r.write(t, r.b, "2")
		r.expect(t, "back", []string{"1|2"}, []string{""})
		if err := errors.Join(os.Remove(r.a), os.Mkdir(r.a, 0o700)); err != nil {
			t.Fatal(err)
		}
		r.expect(t, "a directory", nil, []string{"a: not a file"})
	})
}

func TestWaitsForWritesToFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "", "")
		r.run(t)
		r.expect(t, "at first", []string{"|"}, nil)
		for n := range 10 {
			r.write(t, r.a, strings.Repeat("x", n+1))
			time.Sleep(watch.Every)
		}
		r.expect(t, "written", []string{"xxxxxxxxxx|"}, []string{""})
	})
}

// Retargeting a symlink, as Kubernetes does, is a change even with equal time and size.
func TestLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "1", "2")
		dir := t.TempDir()
		at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		for _, name := range []string{"v1", "v2"} {
			path := filepath.Join(dir, name)
			if err := errors.Join(os.WriteFile(path, []byte(name), 0o600), os.Chtimes(path, at, at)); err != nil {
				t.Fatal(err)
			}
		}
		link := func(to string) {
			temporary := filepath.Join(dir, "link")
			if err := errors.Join(os.Symlink(filepath.Join(dir, to), temporary), os.Rename(temporary, r.a)); err != nil {
				t.Fatal(err)
			}
		}
		link("v1")
		r.run(t)
		r.expect(t, "at first", []string{"v1|2"}, nil)
		link("v2")
		r.expect(t, "linked", []string{"v2|2"}, []string{""})
	})
}

func TestRead(t *testing.T) {
	r := newFixture(t, "bad", "2")
	if err := r.files.Read(); err == nil || err.Error() != "bad" {
		t.Errorf("Read of a bad file returns %v", err)
	}
	if err := os.Remove(r.b); err != nil {
		t.Fatal(err)
	}
	if err := r.files.Read(); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Read of a file that is not there returns %v", err)
	}
	if !slices.Equal(r.used, []string{"bad|2"}) {
		t.Errorf("used are %q", r.used)
	}
}

package watch_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/watch"
)

func contextOf(t *testing.T) (context.Context, context.CancelFunc) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	return ctx, cancel
}

func TestGroupReloadsOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			group watch.Group
			dir   = t.TempDir()
			used  = map[string]int{}
			ended = make(chan error)
		)
		ctx, cancel := contextOf(t)
		names := []string{"always", "bad", "gone", "news", "same"}
		for _, name := range names {
			path := filepath.Join(dir, name)
			if err := put(path, "old"); err != nil {
				t.Fatal(err)
			}
			f := watch.New(16, func(contents [][]byte) error {
				used[name]++
				if string(contents[0]) == "bad" {
					return errors.New("bad")
				}
				return nil
			}, path)
			if name == "always" {
				f.Always()
			}
			if err := f.Read(); err != nil {
				t.Fatal(err)
			}
			go func() { ended <- f.Run(group.Context(ctx), func(error) {}) }()
		}
		time.Sleep(watch.Every / 2)
		if err := errors.Join(put(filepath.Join(dir, "news"), "new"), put(filepath.Join(dir, "bad"), "bad"),
			os.Remove(filepath.Join(dir, "gone"))); err != nil {
			t.Fatal(err)
		}
		read := func() (all []string) {
			for _, o := range group.Read(ctx) {
				text := filepath.Base(o.Paths[0])
				if o.Changed {
					text += " changed"
				}
				if o.Err != nil {
					text += ": " + filepath.Base(o.Err.Error())
				}
				all = append(all, text)
			}
			return all
		}
		if diff := cmp.Diff([]string{
			"always", "bad changed: bad", "gone changed: gone: no such file or directory", "news changed", "same",
		}, read()); diff != "" {
			t.Errorf("at first (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff([]string{"always", "bad: bad", "gone: gone: no such file or directory", "news", "same"}, read()); diff != "" {
			t.Errorf("once more (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff(map[string]int{"always": 3, "bad": 3, "gone": 1, "news": 2, "same": 1}, used); diff != "" {
			t.Errorf("used (-want +got):\n%s", diff)
		}
		cancel()
		for range names {
			<-ended
		}
		if all := group.Read(t.Context()); len(all) != 0 {
			t.Errorf("after the end of all there are %v", all)
		}
	})
}

// A Group lists a rejected or missing file until it is valid again, or no longer watched.
func TestRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var group watch.Group
		ctx, cancel := contextOf(t)
		path := filepath.Join(t.TempDir(), "file")
		f := watch.New(16, func(contents [][]byte) error {
			if string(contents[0]) == "bad" {
				return errors.New("invalid")
			}
			return nil
		}, path)
		go f.Run(group.Context(ctx), func(error) {})
		expect := func(err error, rejected ...string) {
			t.Helper()
			time.Sleep(15 * watch.Every)
			if got := group.Rejected(); err != nil || !cmp.Equal(got, rejected) {
				t.Errorf("rejected %q, %v, expected %q", got, err, rejected)
			}
		}
		_, missing := os.Stat(path)
		expect(put(path, "good"))
		expect(put(path, "bad"), "invalid")
		expect(put(path, "good"))
		expect(os.Remove(path), missing.Error())
		cancel()
		expect(nil)
	})
}

package noria_test

import (
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

func nameOf(f *noria.Fleet) string { return string(f.Node().Status().Node) }

// A recreated container has a new host name, and the directory of the old one.
func TestNameComesFromStateDir(t *testing.T) {
	testtier.Realtime(t)
	dir := t.TempDir()
	old := start(t, noria.Config{Name: "old-container", StateDir: dir})
	takeFromHolder(t, old, "quota 1", "ann")
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	f := start(t, noria.Config{StateDir: dir})
	if d := takeFromHolder(t, f, "quota 1", "ann"); d.Allowed || nameOf(f) != "old-container" {
		t.Errorf("node %s decides %+v, want old-container with the quota spent", nameOf(f), d)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}

	if name := nameOf(start(t, noria.Config{Node: cluster.Config{StateDir: dir}})); name != "old-container" {
		t.Errorf("with Node.StateDir the name is %s, want old-container", name)
	}
}

func TestSavedNameOfLiveMemberStopsNode(t *testing.T) {
	testtier.Realtime(t)
	dir := t.TempDir()
	if err := start(t, noria.Config{Name: "a", StateDir: dir}).Close(); err != nil {
		t.Fatal(err)
	}
	live := start(t, noria.Config{Name: "a"})
	f, err := noria.Start(t.Context(), noria.Config{StateDir: dir, Join: []string{live.Addr()}, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() { _ = f.Close() })
	if !errors.Is(err, noria.ErrStopped) || !errors.Is(err, cluster.ErrNameTaken) || !strings.Contains(err.Error(), "state directory") {
		t.Errorf("Start = %v, want ErrStopped and ErrNameTaken, with the source of the name", err)
	}
}

// Instances on one machine form one cluster, and keep their names whichever gets the port.
func TestInstancesWithStateDirsShareMachine(t *testing.T) {
	testtier.Realtime(t)
	join, dirs := []string{freeAddr(t)}, []string{t.TempDir(), t.TempDir(), t.TempDir()}
	run := func(allowed int) (names []string) {
		fleets, errs := make([]*noria.Fleet, len(dirs)), make([]error, len(dirs))
		var tasks sync.WaitGroup
		for i, dir := range dirs {
			tasks.Go(func() {
				fleets[i], errs[i] = noria.Start(t.Context(), noria.Config{Join: join, StateDir: dir, Logger: slog.New(slog.DiscardHandler)})
			})
		}
		tasks.Wait()
		defer func() {
			for _, f := range fleets {
				tasks.Go(func() { _ = f.Close() }) // the next run checks what was saved
			}
			tasks.Wait()
		}()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		for _, f := range fleets {
			names = append(names, nameOf(f))
			if takeFromHolder(t, f, "quota 1", "ann").Allowed {
				allowed--
			}
		}
		if allowed != 0 {
			t.Errorf("the instances allow %d requests too many", -allowed)
		}
		return names
	}
	names := run(1)
	host, _ := os.Hostname()
	if slices.ContainsFunc(names, func(name string) bool { return !strings.HasPrefix(name, host+"-") }) {
		t.Errorf("the names are %q, want %s with a suffix", names, host)
	}
	if again := run(0); !slices.Equal(again, names) {
		t.Errorf("the names are %q after a restart, want %q", again, names)
	}
}

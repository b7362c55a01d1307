package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// These tests cover the file that stores the ledger, which amend changes. In its test notation,
// "k=v" is an entry, "-k" a removal, and "!k" a permanent revocation.

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// A confirmed change to the ledger (overrides and API keys) is on every disk.
func TestLedgerSurvivesClusterCrash(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		setup := withGateways(reopen(t, saving(t, t.TempDir())))
		c := clustertest.StartWith(t, setup, "a", "b", "g")
		amend(t, c.Node("a"), "key=1", "o=1", "p=1")
		if r := amend(t, c.Node("g"), "!key", "-o"); !r.Saved || r.Missing != nil {
			t.Errorf("Amend at a gateway = %+v, want it saved", r)
		}
		for _, name := range c.Names() {
			c.Kill(name)
		}
		time.Sleep(200 * 24 * time.Hour)
		c = clustertest.StartWith(t, setup)
		launchAndWatch(t, c, "!key -o p=1", "b", "new", "g")()
	})
}

func TestStaleLedgerFileResurrectsNothing(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		setup := reopen(t, saving(t, t.TempDir()))
		c := clustertest.StartWith(t, setup, "a", "b")
		amend(t, c.Node("a"), "key=1", "o=1", "p=1")
		c.Leave("b")
		amend(t, c.Node("a"), "!key", "-o")
		c.Leave("a")
		time.Sleep(7 * 24 * time.Hour)
		c = clustertest.StartWith(t, setup, "b", "a")
		time.Sleep(200 * time.Millisecond)
		wantLedger(t, c, "!key -o p=1")
	})
}

// The file is appended to and compacted. A torn tail loses no confirmed change.
func TestLedgerFile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var log logBuffer
		dirs := t.TempDir()
		setup, path := reopen(t, saving(t, dirs)), filepath.Join(dirs, "a", "ledger")
		config := setup.Config
		setup.Config = func(c *cluster.Config) { config(c); log.config(c) }
		c := clustertest.StartWith(t, setup, "a")
		var texts []string
		var files []os.FileInfo
		for round := range 12 {
			texts = texts[:0]
			for i := range 500 {
				texts = append(texts, fmt.Sprintf("o%03d=%02d", i, round))
			}
			amend(t, c.Node("a"), texts...)
			time.Sleep(time.Millisecond)
			info, err := os.Stat(path)
			must(t, err)
			if files = append(files, info); info.Size() > 7*files[0].Size() || round == 1 && !os.SameFile(info, files[0]) {
				t.Fatalf("after %d changes the file has grown from %d to %d bytes, or was written anew",
					round, files[0].Size(), info.Size())
			}
		}
		c.Kill("a")
		whole, err := os.ReadFile(path)
		must(t, err, os.WriteFile(path, slices.Concat(whole, []byte("\xff\x00\x00\x00sum.l")), 0o600))
		for range 2 { // the first start repairs the file
			c.Add("a")
			wantLedger(t, c, strings.Join(texts, " "))
			if s := c.Node("a").Status(); s.Ledger.Untrusted != "" || s.State.Skipped > 0 {
				t.Errorf("a torn end counts as damage: %+v, %+v", s.Ledger, s.State)
			}
			c.Kill("a")
		}
		if n := log.count("skipped an unreadable part of the saved overrides"); n != 1 {
			t.Errorf("the torn write is logged %d times", n)
		}
	})
}

// The node rejects its own changes. It applies others' without confirming, and saves them later.
func TestLedgerOnFullDisk(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		testtier.Missing(t, "needs /dev/full")
	}
	inBubble(t, func(t *testing.T) {
		dirs := t.TempDir()
		setup, path := reopen(t, saving(t, dirs)), filepath.Join(dirs, "b", "ledger")
		c := clustertest.StartWith(t, setup, "a", "b")
		amend(t, c.Node("a"), "key=1", "o=1")
		must(t, os.Remove(path), os.Symlink("/dev/full", path))
		if _, err := tryAmend(c.Node("b"), entriesOf("o=2")); !errors.Is(err, cluster.ErrNotSaved) || !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("Amend with a full disk: %v", err)
		}
		r := amend(t, c.Node("a"), "!key")
		if status := c.Node("b").Status().Ledger; !slices.Equal(r.Missing, []string{"b"}) ||
			ledgerOf(c.Node("b")) != "!key o=1" || !strings.Contains(status.Unsaved, "no space") {
			t.Errorf("Amend = %+v, and the node with the full disk has %q and %+v", r, ledgerOf(c.Node("b")), status)
		}
		time.Sleep(3 * time.Second) // the next attempt writes a new file
		wantLedger(t, c, "!key o=1")
		c.Kill("a")
		c.Kill("b")
		launchAndWatch(t, c, "!key o=1", "b")()
	})
}

// Two nodes of commit 2ec3bfc9 wrote the files, 10 s into simulated time.
func TestStateOfFormat1(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		dirs := t.TempDir()
		must(t, os.CopyFS(dirs, os.DirFS(filepath.Join("internal", "snapshot", "testdata", "2ec3bfc9"))))
		time.Sleep(15 * time.Second)
		setup := reopen(t, saving(t, dirs))
		c := clustertest.StartWith(t, setup, "a", "b")
		amend(t, c.Node("a"), "o=1")
		c.Leave("a")
		c.Leave("b")
		c = clustertest.StartWith(t, setup, "a", "b")
		wantLedger(t, c, "o=1")
		left := func(r bucket.Request) int64 {
			d, err := c.Node("b").Check(t.Context(), r)
			must(t, err)
			return d.Remaining
		}
		for _, text := range []string{"quota 100", "quota 100 per month", "1/h burst 100"} {
			l, err := bucket.ParseLimit(text)
			must(t, err)
			for i := range int64(10) {
				if got := left(bucket.Request{Key: fmt.Sprint(text, "/", i), Limit: l, Cost: 1}); got != 89-i {
					t.Errorf("key %d of %q has %d tokens left, want %d", i, text, got, 89-i)
				}
			}
		}
		_, err := c.Node("a").Settle(t.Context(), bucket.Settlement{Key: "reserved", ID: "call", Cost: 15})
		if got := left(bucket.Request{Key: "reserved", Limit: bucket.Limit{Burst: 100}, Cost: 1}); err != nil || got != 84 {
			t.Errorf("after a reservation of 40 was settled at 15, %d tokens are left (%v), want 84", got, err)
		}
	})
}

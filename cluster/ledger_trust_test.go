package cluster_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// The ledger is the replicated set of overrides and API keys, which amend changes. In its test
// notation, "k=v" is an entry, "-k" a removal, and "!k" a permanent revocation.

// startInOrder starts each node when the one before is ready.
func startInOrder(t *testing.T, c *clustertest.Cluster, names ...string) {
	t.Helper()
	for _, name := range names {
		c.Launch(name)
		select {
		case <-c.Node(name).Ready():
		case <-time.After(30 * time.Second):
			t.Fatalf("%s is not ready: %+v", name, c.Node(name).Status())
		}
	}
}

func killEveryNode(c *clustertest.Cluster) {
	for _, name := range c.Names() {
		c.Kill(name)
	}
}

// wantDistrust expects every ledger to stay untrusted (possibly missing API key revocations) after
// all timeouts.
func wantDistrust(t *testing.T, c *clustertest.Cluster, text string) {
	t.Helper()
	time.Sleep(12 * time.Second)
	for _, name := range c.Names() {
		if s := c.Node(name).Status(); !s.Ready || !strings.Contains(s.Ledger.Untrusted, text) ||
			!slices.Contains(s.Warnings, s.Ledger.Untrusted) {
			t.Errorf("%s has ready=%t, %+v and %q, expected distrust with %q", name, s.Ready, s.Ledger, s.Warnings, text)
		}
	}
}

func wantTrust(t *testing.T, c *clustertest.Cluster, entries string) {
	t.Helper()
	time.Sleep(3 * time.Second)
	for _, name := range c.Names() {
		if n := c.Node(name); n.Ledger().Distrust() != nil || ledgerOf(n) != entries {
			t.Errorf("%s has %q (%v), expected a trusted %q", name, ledgerOf(n), n.Ledger().Distrust(), entries)
		}
	}
}

// A restarted minority distrusts its ledger, as do the nodes that copy it, until a quorum is back
// or the others are forgotten.
func TestMinorityDistrustsLedger(t *testing.T) {
	testtier.Slow(t)
	for name, resume := range map[string]func(*testing.T, *clustertest.Cluster){
		"quorum": func(t *testing.T, c *clustertest.Cluster) {
			startInOrder(t, c, "b", "c")
			wantTrust(t, c, "!key")
		},
		"new holder": func(t *testing.T, c *clustertest.Cluster) {
			c.Launch("new")
			time.Sleep(20 * time.Second)
			for _, name := range c.Names() {
				if c.Node(name).Ledger().Distrust() == nil {
					t.Errorf("%s trusts %q", name, ledgerOf(c.Node(name)))
				}
			}
		},
		"forget": func(t *testing.T, c *clustertest.Cluster) {
			must(t, c.Node("a").Forget(t.Context(), []ring.Member{"b", "c"}, true))
			wantTrust(t, c, "key=1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := clustertest.StartWith(t, withGateways(reopen(t, saving(t, t.TempDir()))), "a", "b", "c")
				amend(t, c.Node("a"), "key=1")
				time.Sleep(2 * time.Second)
				c.Leave("a")
				amend(t, c.Node("b"), "!key")
				killEveryNode(c)
				startInOrder(t, c, "a", "g")
				wantDistrust(t, c, "noria members forget")
				resume(t, c)
			})
		})
	}
}

// Two of three nodes are enough, and a node that restarts in a running cluster trusts its ledger when it is ready.
func TestQuorumTrustsLedger(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, reopen(t, saving(t, t.TempDir())), "a", "b", "c")
		amend(t, c.Node("a"), "!key")
		c.Leave("c")
		startInOrder(t, c, "c")
		must(t, c.Node("c").Ledger().Distrust())
		time.Sleep(3 * time.Second)
		killEveryNode(c)
		startInOrder(t, c, "a", "b")
		wantTrust(t, c, "!key")
	})
}

// stopWithDamage returns a stopped cluster with a flipped bit in a's last change, a revocation.
func stopWithDamage(t *testing.T, dirs string, names ...string) *clustertest.Cluster {
	t.Helper()
	c := clustertest.StartWith(t, withGateways(reopen(t, saving(t, dirs))), names...)
	amend(t, c.Node("a"), "key=1")
	amend(t, c.Node("a"), "!key")
	time.Sleep(2 * time.Second)
	killEveryNode(c)
	path := filepath.Join(dirs, "a", "ledger")
	file, err := os.ReadFile(path)
	must(t, err)
	file[bytes.LastIndex(file, []byte("key"))] ^= 1
	must(t, os.WriteFile(path, file, 0o600))
	return c
}

// Neither restarts nor copies at new nodes make a damaged ledger complete. The steps in the error do.
func TestDamagedLedgerStaysUntrusted(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		dirs := t.TempDir()
		c := stopWithDamage(t, dirs, "a")
		for _, names := range [][]string{{"a"}, {"a", "new", "g"}, {"new", "a"}} {
			killEveryNode(c)
			startInOrder(t, c, names...)
			wantDistrust(t, c, "delete ledger.damaged")
			if got := c.Node("a").Status().State.Skipped; got != 1 {
				t.Errorf("with %q, %d files are skipped, expected 1", names, got)
			}
		}
		amend(t, c.Node("a"), "!key")
		must(t, os.Remove(filepath.Join(dirs, "a", "ledger.damaged")))
		c.Leave("a")
		startInOrder(t, c, "a")
		wantTrust(t, c, "!key")
	})
}

func TestPeerRepairsDamagedLedger(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		c := stopWithDamage(t, t.TempDir(), "a", "b")
		for _, skipped := range []int{1, 0} {
			startInOrder(t, c, "a", "b")
			wantTrust(t, c, "!key")
			if got := c.Node("a").Status().State.Skipped; got != skipped {
				t.Errorf("%d files are skipped, expected %d", got, skipped)
			}
			killEveryNode(c)
		}
	})
}

// A bad disk under the ledger is reported, and delays neither checks, heartbeats nor revocations from other nodes.
func TestLedgerOnBadDisk(t *testing.T) {
	forEachDiskFault(t, func(t *testing.T, fault diskFault) {
		f := startBudgetCluster(t, "a", "b")
		a, b, key := f.Node("a"), f.Node("b"), f.KeyAt("b", "k")
		amend(t, a, "key=1")
		time.Sleep(2 * time.Second)
		repair := f.breakDisk("b", fault)
		if r := amend(t, a, "!key"); !slices.Equal(r.Missing, []string{"b"}) || ledgerOf(b) != "!key" {
			t.Errorf("Amend = %+v, and b has %q", r, ledgerOf(b))
		}
		began := time.Now()
		d, err := a.Check(t.Context(), bucket.Request{Key: key, Limit: bucket.Limit{Burst: 1}, Cost: 1, Durability: bucket.Async})
		if took := time.Since(began); err != nil || !d.Allowed || d.Degraded || took > 100*time.Millisecond {
			t.Errorf("Check = %+v, %v after %s", d, err, took)
		}
		if _, err := tryAmend(b, entriesOf("o=1")); !errors.Is(err, cluster.ErrNotSaved) ||
			b.Status().Ledger.Unsaved == "" || !a.Status().Deciding {
			t.Errorf("Amend: %v, with %+v at b and %+v at a", err, b.Status().Ledger, a.Status())
		}
		repair()
		time.Sleep(3 * time.Second)
		wantLedger(t, f.Cluster, "!key")
	})
}

package cluster_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A partition is unknown if a failover lost its buckets. ColdStart then decides: bucket.Empty
// rejects its keys, and bucket.Full starts them afresh. BeginAnew writes off the lost spend. Voters
// are the holders that count toward the quorum, and Forget removes lost ones.

// A budgetCluster is a persistent cluster with a record of the expected spend.
type budgetCluster struct {
	*clustertest.Cluster
	t     *testing.T
	dirs  string
	spent map[string]int64
	keys  int // that spend uses
	calls int

	states    map[string]*snapshot.Dir
	stateless string // a node without saved state
}

const (
	budgetKeys  = 40
	forgetAfter = 40 * time.Second // of startWithShortForgetAfter
)

func monthly() bucket.Limit { return bucket.MustParseLimit("quota 1000000 per month") }

func startBudgetCluster(t *testing.T, names ...string) *budgetCluster {
	t.Helper()
	return startBudgetClusterWith(t, 128, 0, names...)
}

func startWithShortForgetAfter(t *testing.T, names ...string) *budgetCluster {
	t.Helper()
	return startBudgetClusterWith(t, 128, forgetAfter, names...)
}

func startBudgetClusterWith(t *testing.T, partitions int, forget time.Duration, names ...string) *budgetCluster {
	t.Helper()
	time.Sleep(time.Until(time.Date(2027, 1, 10, 0, 0, 0, 0, time.UTC))) // terms count from 2000, when a bubble starts, and grow in size
	f := &budgetCluster{t: t, keys: budgetKeys, dirs: t.TempDir(), spent: map[string]int64{}, states: map[string]*snapshot.Dir{}}
	setup := reopen(t, saving(t, f.dirs))
	config := setup.Config
	setup.Config = func(c *cluster.Config) {
		c.Ring.Partitions, c.ForgetAfter = partitions, forget
		if c.Name != f.stateless {
			config(c)
			c.StateSyncAlways, f.states[c.Name] = c.Name == "c", c.State
		}
	}
	f.Cluster = clustertest.StartWith(t, setup, names...)
	time.Sleep(time.Second) // for replication
	return f
}

// spend reserves 1,000 tokens per key, and settles for a few.
func (f *budgetCluster) spend(name string, start bucket.ColdStart) (rejected int) {
	f.t.Helper()
	for k := range f.keys {
		f.calls++
		r := bucket.Request{
			Key: fmt.Sprint("team/", k), Limit: monthly(), Cost: 1000, ID: fmt.Sprint(f.calls), Reserve: time.Minute,
			Durability: bucket.Sync, OnLost: bucket.Deny, ColdStart: start,
		}
		d, err := f.Node(name).Check(context.Background(), r)
		if err != nil || !d.Allowed {
			rejected++
			if err == nil && !d.Degraded {
				f.t.Errorf("%s is rejected as if it had no money: %+v", r.Key, d)
			}
			continue
		}
		cost := int64(f.calls%7 + 1)
		if _, err := f.Node(name).Settle(context.Background(), bucket.Settlement{Key: r.Key, ID: r.ID, Cost: cost}); err != nil {
			f.t.Fatalf("settle %s: %v", r.Key, err)
		}
		f.spent[r.Key] += cost
	}
	return rejected
}

func (f *budgetCluster) reserveAll() {
	f.t.Helper()
	for k := range budgetKeys {
		r := bucket.Request{
			Key: fmt.Sprint("team/", k), Limit: monthly(), Cost: 1000, ID: "open", Reserve: time.Hour, Durability: bucket.Sync,
		}
		if d, err := f.Node("a").Check(context.Background(), r); err != nil || !d.Allowed {
			f.t.Fatalf("%+v, %v", d, err)
		}
	}
}

func (f *budgetCluster) settleAll() {
	f.t.Helper()
	for k := range budgetKeys {
		s := bucket.Settlement{Key: fmt.Sprint("team/", k), ID: "open", Cost: 5}
		if _, err := f.Node("a").Settle(context.Background(), s); err != nil {
			f.t.Fatal(err)
		}
		f.spent[s.Key] += s.Cost
	}
}

// verify checks that nothing is forgotten, charged twice, or unknown.
func (f *budgetCluster) verify() {
	f.t.Helper()
	f.Settle()
	time.Sleep(time.Second)
	at := f.Names()[0]
	if n := f.unknown(); n > 0 {
		f.t.Errorf("%d partitions are unknown", n)
	}
	for key, want := range f.spent {
		d, err := f.Node(at).Peek(context.Background(), key, monthly())
		if got := monthly().Burst - d.Remaining; err != nil || got != want {
			f.t.Fatalf("%s has spent %d, want %d; %v", key, got, want, err)
		}
	}
	if rejected := f.spend(at, bucket.Empty); rejected > 0 {
		f.t.Fatalf("%d keys are rejected", rejected)
	}
}

func (f *budgetCluster) unknown() (partitions int) {
	for _, name := range f.Names() {
		if s := f.Node(name).Status().State; s != nil {
			partitions += s.Unknown
		}
	}
	return partitions
}

func (f *budgetCluster) kill(names ...string) {
	for _, name := range names {
		f.Kill(name)
	}
}

func (f *budgetCluster) killAndForget(names ...string) {
	f.t.Helper()
	f.kill(names...)
	time.Sleep(2 * time.Second)
	forgetMissing(f.t, f.Node(f.Names()[0]))
}

func forgetMissing(t *testing.T, at *cluster.Node) {
	t.Helper()
	if err := at.Forget(t.Context(), at.Status().Missing, true); err != nil {
		t.Fatal(err)
	}
}

func (f *budgetCluster) loseDisk(name string) {
	f.t.Helper()
	if err := os.RemoveAll(filepath.Join(f.dirs, name)); err != nil {
		f.t.Fatal(err)
	}
}

// changeJournal rewrites a node's newest journal file.
func (f *budgetCluster) changeJournal(name string, change func([]byte) []byte) {
	f.t.Helper()
	files, _ := filepath.Glob(filepath.Join(f.dirs, name, "journal.*"))
	b, err := os.ReadFile(slices.Max(files))
	if err == nil {
		err = os.WriteFile(slices.Max(files), change(b), 0o600)
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// Nothing is lost, even if one node's files are missing or damaged.
func TestJournalSurvivesClusterCrash(t *testing.T) {
	testtier.Slow(t)
	for name, harm := range map[string]func(f *budgetCluster, node string){
		"intact":    func(*budgetCluster, string) {},
		"disk lost": (*budgetCluster).loseDisk,
		"end torn": func(f *budgetCluster, node string) {
			f.changeJournal(node, func(b []byte) []byte { return b[:len(b)-7] })
		},
		"corrupted": func(f *budgetCluster, node string) {
			f.changeJournal(node, func(b []byte) []byte { clear(b[len(b)-900:][:50]); return b })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c")
				for _, node := range []string{"a", "b", "c"} {
					f.spend(node, bucket.Empty)
					f.kill("a", "b", "c")
					harm(f, node)
					f.Add("a", "b", "c")
					f.verify()
				}
			})
		})
	}
}

func TestChargeSurvivesClusterCrash(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		for _, name := range f.Names() {
			r := bucket.Request{Key: f.KeyAt(name, "k"), Limit: monthly(), Cost: 70, Durability: bucket.Sync}
			if err := f.Node("a").Charge(context.Background(), r); err != nil {
				t.Fatal(err)
			}
			f.spent[r.Key] += r.Cost
		}
		f.kill("a", "b", "c")
		f.Add("a", "b", "c")
		f.verify()
	})
}

func TestFailedJournalRejectsSyncAndRecovers(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		obstacle := filepath.Join(f.dirs, "b", "buckets.new")
		if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o700); err != nil {
			t.Fatal(err)
		}
		// too large to be written
		f.states["b"].Journal().Append(time.Now(), func(b []byte) []byte { return append(b, make([]byte, 2<<20)...) })
		if rejected := f.spend("a", bucket.Empty); rejected < budgetKeys/2 || rejected == budgetKeys {
			t.Errorf("%d keys are rejected, want the two thirds of which b is the holder or the heir", rejected)
		}
		if s := f.Node("b").Status(); len(s.Warnings) != 1 || s.State.JournalErr == "" || s.State.Unrecorded == 0 {
			t.Errorf("b reports %q and %+v, want the failure", s.Warnings, s.State)
		}
		if err := os.RemoveAll(obstacle); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		f.verify()
		f.kill("a", "b", "c")
		f.loseDisk("a")
		f.Add("a", "b", "c")
		f.verify()
	})
}

// The first node becomes ready, but decides nothing until the second starts.
func TestOrderedStartWaitsForQuorum(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Full)
		founded := f.Node("a").Status().State.Founded
		f.kill("a", "b", "c")
		f.Launch("a")
		<-f.Node("a").Ready()
		if s := f.Node("a").Status(); s.Deciding || len(s.State.Awaited) != 2 || f.spend("a", bucket.Full) != budgetKeys {
			t.Fatalf("alone it has %+v, want that it waits for two holders and admits nothing", s.State)
		}
		f.Add("b")
		f.verify()
		f.Add("c")
		f.verify()
		if got := f.Node("c").Status().State.Founded; got.IsZero() || !got.Equal(founded) {
			t.Errorf("the cluster was created at %v, and at %v before the restart", got, founded)
		}
	})
}

// The missing node has the only other copy of the lost disk's keys.
func TestEmptyNodeDoesNotCompleteQuorum(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Full)
		f.kill("a", "b", "c")
		f.loseDisk("b")
		f.Launch("a")
		<-f.Node("a").Ready()
		f.Launch("b")
		time.Sleep(5 * time.Second)
		if rejected := f.spend("b", bucket.Full); rejected != budgetKeys {
			t.Errorf("without c, %d keys are admitted", budgetKeys-rejected)
		}
		f.Add("c")
		f.verify()
	})
}

// Only the last node to leave has all the spend.
func TestRestartWaitsForLastSurvivor(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		for _, node := range []string{"a", "b", "c"} {
			time.Sleep(3 * time.Second)
			f.spendAll("c")
			f.Leave(node)
		}
		f.Launch("a")
		f.Launch("b")
		time.Sleep(15 * time.Second)
		if rejected := f.spend("a", bucket.Full); rejected != budgetKeys {
			t.Errorf("without c, %d keys are admitted by old copies", budgetKeys-rejected)
		}
		f.Add("c")
		f.verify()
	})
}

// The last survivor decides nothing, so the other two have all the spend.
func TestLastSurvivorIsNoQuorum(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		for _, node := range []string{"a", "b"} {
			f.spendAll("c")
			f.kill(node)
			time.Sleep(4 * time.Second)
		}
		if rejected := f.spend("c", bucket.Full); rejected != budgetKeys {
			t.Errorf("alone, c admits %d keys", budgetKeys-rejected)
		}
		f.kill("c")
		f.Add("a", "b")
		f.verify()
	})
}

func TestDamagedVotersFileRequiresReadmission(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spendAll("a")
		f.kill("a", "b", "c")
		if err := os.Truncate(filepath.Join(f.dirs, "b", "voters"), 40); err != nil {
			t.Fatal(err)
		}
		f.Launch("a")
		f.Launch("b")
		time.Sleep(10 * time.Second)
		if s := f.Node("b").Status(); s.Deciding || !s.Joining {
			t.Errorf("b decides: %v, waits for admission: %v", s.Deciding, s.Joining)
		}
		f.Add("c")
		f.verify()
	})
}

func TestScaleDownToOne(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		names := strings.Fields("a b c d e f g h i j k l")
		f := startBudgetCluster(t, names...)
		f.spendAll("a")
		left := make(chan string)
		for _, name := range names[1:] {
			n := f.Node(name)
			go func() {
				if err := n.Leave(t.Context()); err != nil {
					t.Error(err)
				}
				left <- name
			}()
		}
		for range names[1:] {
			f.kill(<-left)
		}
		f.verify()
		if a := f.Node("a"); a.Status().Holders != 1 || a.Stats().Partitions.Fenced > 0 {
			t.Errorf("a counts %d voters, and lost its quorum %d times", a.Status().Holders, a.Stats().Partitions.Fenced)
		}
	})
}

// A long call is refunded after failover and restart, despite other settlements on its key.
func TestOpenReservationKeepsRefund(t *testing.T) {
	testtier.Slow(t)
	for name, down := range map[string][]string{"one killed": {"b"}, "all killed": {"a", "b", "c"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c")
				f.reserveAll()
				f.spend("a", bucket.Empty)
				f.spend("c", bucket.Empty)
				f.kill(down...)
				time.Sleep(time.Second)
				f.Add(down...)
				f.settleAll()
				f.verify()
			})
		})
	}
}

func TestSecondCopyKeepsSettlements(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.reserveAll()
		f.killAndForget("b", "c")
		time.Sleep(3 * time.Second)
		f.Add("b")
		time.Sleep(time.Second)
		f.settleAll()
		f.Add("c")
		f.verify()
	})
}

// While a holder and its heir are missing, cold_start applies. Afterward old and new spend are summed.
func TestUnknownSpendingReturns(t *testing.T) {
	testtier.Slow(t)
	for name, regain := range map[string]func(f *budgetCluster){
		"both return":      func(f *budgetCluster) { f.Add("b", "c") },
		"one by one":       func(f *budgetCluster) { f.Add("c"); f.verify(); f.Add("b") },
		"after a new node": func(f *budgetCluster) { f.Add("d"); f.Add("b", "c") },
		"after a restart":  func(f *budgetCluster) { f.kill("a"); f.Add("a"); f.Add("b", "c") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c")
				f.spend("a", bucket.Empty)
				f.killAndForget("b", "c")
				time.Sleep(3 * time.Second)
				if rejected := f.spend("a", bucket.Empty); rejected == 0 || rejected == budgetKeys || f.unknown() == 0 {
					t.Fatalf("%d keys are rejected and %d partitions unknown, want about a third", rejected, f.unknown())
				}
				if rejected := f.spend("a", bucket.Full); rejected > 0 {
					t.Fatalf("%d keys are rejected with cold_start full", rejected)
				}
				regain(f)
				f.verify()
			})
		})
	}
}

func TestSpendIsSummedAfterNetworkPartition(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		names := []string{"a", "b", "c", "d", "e"}
		f := startBudgetCluster(t, names...)
		f.spend("a", bucket.Empty)
		unknown := 0
		for _, other := range names[2:] {
			f.Cut("b", other)
			time.Sleep(8 * time.Second)
			unknown += f.Node("a").Status().UnknownPartitions
			f.spend("a", bucket.Full)
			f.Heal()
			time.Sleep(15 * time.Second)
			f.verify()
		}
		if unknown == 0 {
			t.Error("no network partition has made a partition unknown")
		}
	})
}

// A node with an empty disk bootstraps a second cluster, into which the old files merge.
func TestSecondClusterSpendIsSummed(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Full)
		f.kill("a", "b", "c")
		f.loseDisk("a")
		time.Sleep(2 * time.Second)
		f.Add("a")
		f.spend("a", bucket.Full)
		f.Launch("b")
		time.Sleep(5 * time.Second)
		if rejected := f.spend("a", bucket.Full); rejected != budgetKeys {
			t.Errorf("b has told a of the old voters, and %d keys are admitted without c", budgetKeys-rejected)
		}
		f.Add("c")
		f.verify()
	})
}

// After two disks are lost, every node reports unknown spend until it is written off.
func TestBeginAnew(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		f.kill("b", "c")
		f.loseDisk("b")
		f.loseDisk("c")
		time.Sleep(time.Second)
		f.Add("b", "c")
		time.Sleep(5 * time.Second)
		want := f.unknown()
		for _, name := range f.Names() {
			if got := f.Node(name).Status().UnknownPartitions; got != want || got == 0 {
				t.Errorf("%s reports %d unknown partitions, want %d", name, got, want)
			}
		}
		if got, err := f.Node("a").BeginAnew(context.Background()); err != nil || got != want {
			t.Fatalf("%d partitions begin anew, want %d; %v", got, want, err)
		}
		time.Sleep(time.Second)
		f.kill("a", "b", "c")
		f.Add("a", "b", "c")
		if rejected := f.spend("a", bucket.Empty); rejected > 0 || f.unknown() > 0 {
			t.Errorf("after a restart %d keys are rejected, and %d partitions unknown", rejected, f.unknown())
		}
	})
}

var budgetSeeds = flag.Uint64("budget-seeds", 4, "how many seeds the random tests of budgets try")

func (f *budgetCluster) restartRandomNodes(rng *rand.Rand, names []string) {
	down, isKilled, isConcurrent := slices.Clone(names[:min(1+rng.IntN(len(names)+1), len(names))]), rng.IntN(3) > 0, rng.IntN(2) == 0
	f.t.Logf("down %v, killed %v, started concurrently %v", down, isKilled, isConcurrent)
	for _, name := range down {
		if isKilled {
			f.Kill(name)
		} else {
			f.Leave(name)
		}
	}
	if isKilled && rng.IntN(2) == 0 {
		f.t.Logf("%s loses its disk", down[0])
		f.loseDisk(down[0])
	}
	time.Sleep(3 * time.Second)
	rng.Shuffle(len(down), func(i, j int) { down[i], down[j] = down[j], down[i] })
	f.t.Logf("up %v", down)
	for _, name := range down {
		if running := f.Names(); len(running) > 0 && !isConcurrent {
			<-f.Node(running[len(running)-1]).Ready()
			f.spend(running[0], bucket.Full)
		}
		f.Launch(name)
	}
}

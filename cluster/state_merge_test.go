package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Spend diverges if two groups of nodes each decide a key, as after one forgets the other (drops it
// from the voters that form the quorum). bucket.Full admits keys whose buckets were lost. Their
// partitions stay marked unknown until the spend returns, or BeginAnew writes it off.

// spendAll is spend, but fails on a rejection.
func (f *budgetCluster) spendAll(name string) {
	f.t.Helper()
	if rejected := f.spend(name, bucket.Full); rejected > 0 {
		f.t.Fatalf("%s rejects %d keys", name, rejected)
	}
}

func TestDivergedSpendIsSummedOnMerge(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	for name, c := range map[string]struct {
		nodes int
		run   func(f *budgetCluster)
	}{
		"minority after forget-after": {3, func(f *budgetCluster) { f.splitBrain("c", "a") }},
		"two of five":                 {5, func(f *budgetCluster) { f.splitBrain("c", "a", "b") }},
		"halves":                      {4, func(f *budgetCluster) { f.splitBrain("c", "a", "b") }},
		"two nodes":                   {2, func(f *budgetCluster) { f.splitBrain("b", "a") }},
		"sides restart before they meet": {2, func(f *budgetCluster) {
			f.Cut("a")
			time.Sleep(forgetAfter + 20*time.Second)
			f.spendAll("a")
			f.spendAll("b")
			f.kill("a", "b")
			f.Heal()
			f.Add("a", "b")
		}},
		"last survivor is forgotten": {3, func(f *budgetCluster) {
			for _, name := range []string{"a", "b", "c"} {
				time.Sleep(3 * time.Second)
				f.spendAll("c")
				f.Leave(name)
			}
			f.Launch("a")
			f.Launch("b")
			time.Sleep(forgetAfter + 10*time.Second)
			f.spendAll("a")
			f.Add("c")
		}},
		"second cluster stops first": {3, func(f *budgetCluster) {
			f.bootstrapSecondCluster()
			f.Add("b", "c")
			f.spendAll("b")
			f.Add("a")
		}},
		"second cluster restarts with the old one": {3, func(f *budgetCluster) {
			f.bootstrapSecondCluster()
			f.Add("a", "b", "c")
		}},
		"torn journal restarts first": {3, func(f *budgetCluster) {
			f.kill("a", "b", "c")
			f.changeJournal("a", func(b []byte) []byte { return b[:len(b)-901] })
			f.Add("a", "b")
			f.spendAll("a")
			f.Add("c")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startWithShortForgetAfter(t, []string{"a", "b", "c", "d", "e"}[:c.nodes]...)
				f.spendAll("a")
				c.run(f)
				f.verifyAcrossRestart()
			})
		})
	}
}

func TestDivergedSpendIsSummedAfterCrashes(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	for _, names := range [][]string{{"a", "b", "c"}, {"a", "b", "c", "d", "e"}} {
		t.Run(fmt.Sprint(len(names), " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, names...)
				f.spendAll("a")
				f.divergeByCrashes(names[len(names)/2:], names[:len(names)/2]...)
				f.verifyAcrossRestart()
			})
		})
	}
}

func (f *budgetCluster) verifyAcrossRestart() {
	f.t.Helper()
	f.verify()
	names := f.Names()
	f.kill(names...)
	f.Add(names...)
	f.verify()
}

// splitBrain isolates side until it forgets the others, spends on both sides, and heals.
func (f *budgetCluster) splitBrain(other string, side ...string) {
	f.t.Helper()
	f.Cut(side...)
	time.Sleep(forgetAfter + 20*time.Second)
	f.spendAll(side[0])
	f.spendAll(other)
	f.spendAll(side[0])
	f.Heal()
	time.Sleep(40 * time.Second)
}

// divergeByCrashes kills a majority, lets the rest forget it and spend, and kills them too. The
// majority restarts first, warns about the rest, and spends.
func (f *budgetCluster) divergeByCrashes(majority []string, rest ...string) {
	f.t.Helper()
	f.killAndForget(majority...)
	time.Sleep(4 * time.Second)
	f.spendAll(rest[0])
	f.kill(rest...)
	for _, name := range majority {
		f.Launch(name)
	}
	time.Sleep(15 * time.Second)
	at := f.Node(majority[0])
	for _, name := range rest {
		if !slices.ContainsFunc(at.Presences(), func(p cluster.Presence) bool {
			return string(p.ID) == name && p.State == cluster.PresenceMissing
		}) {
			f.t.Errorf("the majority does not miss %s", name)
		}
	}
	// A voter that joined within ten minutes may have replaced a missing one.
	if s := at.Status(); s.Holders != len(majority)+len(s.Missing) || s.Holders < 3 ||
		len(s.Missing) > 0 && !strings.Contains(fmt.Sprint(s.Warnings), fmt.Sprint("missing: ", s.Missing)) {
		f.t.Errorf("the majority counts %d voters, misses %v and warns %q", s.Holders, s.Missing, s.Warnings)
	}
	if len(rest) > 1 { // sync checks wait for a key whose two copies are silent
		time.Sleep(store.RecoveryWait)
	}
	f.spendAll(majority[0])
	f.Add(rest...)
	if s := at.Status(); len(s.Missing) > 0 || strings.Contains(fmt.Sprint(s.Warnings), "missing") {
		f.t.Errorf("all are back, and the majority misses %v and warns %q", s.Missing, s.Warnings)
	}
}

// bootstrapSecondCluster kills all nodes, and lets a spend with an empty disk before killing it again.
func (f *budgetCluster) bootstrapSecondCluster() {
	f.t.Helper()
	f.kill("a", "b", "c")
	f.loseDisk("a")
	time.Sleep(2 * time.Second)
	f.Add("a")
	f.spendAll("a")
	f.kill("a")
}

// The stateless node is isolated while one of its heirs is dead, so both have a diverged copy.
func TestNodeWithoutStateAddsOnce(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "c", "d", "e")
		f.keys, f.stateless = 120, "b"
		f.Add("b")
		for _, heir := range []string{"c", "d", "e"} {
			time.Sleep(3 * time.Second)
			f.spendAll("a")
			f.Cut("b")
			f.kill(heir)
			time.Sleep(8 * time.Second)
			f.spend("a", bucket.Full)
			f.Heal()
			time.Sleep(15 * time.Second)
			f.Add(heir)
			f.verify()
		}
	})
}

// A key and its records of diverged spend may travel in different chunks.
func TestLargePartitionsAreAdded(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetClusterWith(t, 16, forgetAfter, "a", "b", "c", "d")
		f.keys = 2400 // over 256 records per partition
		f.spendAll("a")
		f.splitBrain("c", "a", "b")
		f.verify()
	})
}

// If a partition is lost again before recovery, the spend before both losses is summed.
func TestSecondLossIsAdded(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c", "d", "e", "f", "g")
		for _, pair := range [][]string{{"f", "g"}, {"d", "e"}} {
			f.spendAll("a")
			f.killAndForget(pair...)
			time.Sleep(10 * time.Second)
		}
		f.spendAll("a")
		f.Add("d", "e")
		f.Add("f", "g")
		time.Sleep(5 * time.Second)
		if _, err := f.Node("a").BeginAnew(t.Context()); err != nil { // no single copy has all that was lost, so the mark stays
			t.Fatal(err)
		}
		f.verify()
	})
}

func TestSpendIsExactAfterRandomDivergence(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for seed := range *budgetSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(seed, 43))
				names := []string{"a", "b", "c", "d", "e"}[:3+seed%3]
				f := startWithShortForgetAfter(t, names...)
				f.spendAll("a")
				for range 3 {
					rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
					few := 1 + rng.IntN((len(names)-1)/2)
					action := rng.IntN(3)
					t.Logf("action %d with %v and %v", action, names[:few], names[few:])
					switch action {
					case 0:
						f.splitBrain(names[len(names)-1], names[:len(names)/2]...)
					case 1:
						f.divergeByCrashes(slices.Clone(names[few:]), names[:few]...)
					default:
						f.restartRandomNodes(rng, names)
					}
					f.verify()
				}
			})
		})
	}
}

package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A quota keeps its previous period's spend for billing, which Node.Lookup lists. A grant is an
// addition to the quota's size (its amount).

const billedKeys = 12

// A billedCluster is three nodes shortly before the end of a month, with a reference bill.
type billedCluster struct {
	*budgetCluster
	boundary time.Time
	open     []openCall
	previous map[string]billLine
	current  map[string]int64
}

type billLine struct{ Spent, Amount int64 }

type openCall struct {
	bucket.Request
	isEarly bool // it was reserved before the boundary
}

func startBilled(t *testing.T, before time.Duration) *billedCluster {
	t.Helper()
	f := &billedCluster{boundary: time.Date(2027, 2, 1, 0, 0, 0, 0, time.UTC), previous: map[string]billLine{}, current: map[string]int64{}}
	time.Sleep(time.Until(f.boundary.Add(-before)))
	f.budgetCluster = startBudgetClusterWith(t, 32, forgetAfter, "a", "b", "c")
	return f
}

func (f *billedCluster) passBoundary() { time.Sleep(time.Until(f.boundary)) }

// isEarly reports whether the next call comes before the boundary. It waits if that is too close to tell.
func (f *billedCluster) isEarly() bool {
	if time.Until(f.boundary) < 100*time.Millisecond {
		f.passBoundary()
	}
	return time.Now().Before(f.boundary)
}

// reserve begins a call of team k at the named node, while a grant raises its amount.
func (f *billedCluster) reserve(name string, k int, grant int64) {
	f.t.Helper()
	f.calls++
	c := openCall{
		isEarly: f.isEarly(),
		Key:     fmt.Sprintf("4$team2:%02d", k), Limit: monthly(), Cost: 1000, ID: fmt.Sprint(f.calls), Reserve: time.Hour,
		OnLost: bucket.Deny, ColdStart: bucket.Full,
	}
	c.Limit.Burst += grant
	if d, err := f.Node(name).Check(f.t.Context(), c.Request); err != nil || !d.Allowed {
		f.t.Fatalf("reserve %s: %+v, %v", c.Key, d, err)
	}
	f.open = append(f.open, c)
	if c.isEarly {
		f.previous[c.Key] = billLine{f.previous[c.Key].Spent, c.Limit.Burst}
	}
}

func (f *billedCluster) settleLast(name string, cost int64) {
	f.t.Helper()
	c, early := f.open[len(f.open)-1], int64(0)
	f.open = f.open[:len(f.open)-1]
	if c.isEarly {
		early = cost
		if !f.isEarly() {
			early = min(cost, c.Cost)
		}
		f.previous[c.Key] = billLine{f.previous[c.Key].Spent + early, f.previous[c.Key].Amount}
	}
	f.current[c.Key] += cost - early
	if s, err := f.Node(name).Settle(f.t.Context(), bucket.Settlement{Key: c.Key, ID: c.ID, Cost: cost}); err != nil || !s[0].Known {
		f.t.Fatalf("settle %s: %+v, %v", c.Key, s, err)
	}
}

func (f *billedCluster) callEach(name string, keys int) {
	f.t.Helper()
	for k := range keys {
		f.reserve(name, k, 0)
		f.settleLast(name, int64(k+1))
	}
}

func (f *billedCluster) rollOut() {
	for _, name := range f.Names() {
		f.Leave(name)
		f.Add(name)
	}
}

func (f *billedCluster) failOver(name string) {
	f.Kill(name)
	f.Settle()
	f.Add(name)
}

func (f *billedCluster) crashFor(d time.Duration) {
	f.kill("a", "b", "c")
	time.Sleep(d)
	f.Add("a", "b", "c")
}

// verifyBill settles the open calls, and compares both periods with the bill.
func (f *billedCluster) verifyBill() {
	f.t.Helper()
	for len(f.open) > 0 {
		f.settleLast("a", int64(1+len(f.open)%4*400))
	}
	if diff := cmp.Diff(f.previous, f.listPrevious()); diff != "" {
		f.t.Fatalf("previous period (-bill +listed):\n%s", diff)
	}
	for key, want := range f.current {
		d, err := f.Node("a").Peek(f.t.Context(), key, monthly())
		if got := monthly().Burst - d.Remaining; err != nil || got != want {
			f.t.Fatalf("%s has spent %d in the current period, expected %d; %v", key, got, want, err)
		}
	}
}

func (f *billedCluster) listPrevious() map[string]billLine {
	f.t.Helper()
	findings, err := f.Node("c").Lookup(f.t.Context(), func(ring.Member) *cluster.Lookup {
		return &cluster.Lookup{List: &cluster.Listing{Pattern: store.Pattern{Prefix: "4$team"}, Previous: true}}
	})
	if err != nil {
		f.t.Fatal(err)
	}
	all := map[string]billLine{}
	for _, found := range findings {
		for _, k := range found.Listed {
			all[k.Key] = billLine{all[k.Key].Spent + k.Level.Spent + k.Level.Reserved, k.Limit.Burst}
		}
	}
	return all
}

// Both periods match the bill, for idle keys and for calls that span the boundary.
func TestPreviousPeriodSurvives(t *testing.T) {
	testtier.Slow(t)
	for name, fault := range map[string]func(*billedCluster){
		"rollout":  func(f *billedCluster) { f.passBoundary(); f.rollOut() },
		"failover": func(f *billedCluster) { f.passBoundary(); f.failOver("b") },
		"reset": func(f *billedCluster) {
			f.passBoundary()
			if err := f.Node("a").Reset(f.t.Context(), f.open[0].Key); err != nil {
				f.t.Fatal(err)
			}
		},
		"crash across": func(f *billedCluster) { f.crashFor(time.Minute) },
		"crash after":  func(f *billedCluster) { f.passBoundary(); f.callEach("b", 2); f.crashFor(0) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBilled(t, 10*time.Second)
				f.callEach("a", billedKeys)
				for k := range 8 {
					f.reserve("b", k, 500)
				}
				fault(f)
				f.callEach("c", 4)
				f.verifyBill()
				f.crashFor(20 * 24 * time.Hour)
				f.verifyBill()
			})
		})
	}
}

// If both sides of a network partition close the period, their spend is added, and their common spend counts once.
func TestPreviousPeriodOfBothSidesIsAdded(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBilled(t, forgetAfter+30*time.Second)
		f.callEach("a", billedKeys)
		f.Cut("a")
		time.Sleep(forgetAfter + 20*time.Second)
		f.callEach("a", billedKeys)
		f.callEach("b", billedKeys)
		f.passBoundary()
		f.Heal()
		f.Settle()
		time.Sleep(3 * time.Second)
		f.verifyBill()
	})
}

func TestPreviousPeriodMatchesBill(t *testing.T) {
	testtier.Long(t)
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 0))
				f := startBilled(t, 5*time.Second+time.Duration(r.Int64N(int64(15*time.Second))))
				for range 8 {
					f.callAtRandom(r)
					if left := time.Until(f.boundary); left < 3*time.Second {
						time.Sleep(left - time.Duration(r.Int64N(int64(100*time.Millisecond))))
					}
					switch r.IntN(3) {
					case 0:
						f.rollOut()
					case 1:
						f.failOver(f.Names()[r.IntN(3)])
					default:
						f.crashFor(time.Duration(r.IntN(3)) * time.Second)
					}
					time.Sleep(time.Second) // for replication
				}
				f.passBoundary()
				f.verifyBill()
			})
		})
	}
}

func (f *billedCluster) callAtRandom(r *rand.Rand) {
	for range 20 {
		name := f.Names()[r.IntN(3)]
		if len(f.open) == 0 || r.IntN(5) < 3 {
			f.reserve(name, r.IntN(billedKeys), r.Int64N(2)*500)
		} else {
			r.Shuffle(len(f.open), func(i, j int) { f.open[i], f.open[j] = f.open[j], f.open[i] })
			f.settleLast(name, 1+r.Int64N(1300))
		}
	}
}

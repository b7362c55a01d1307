package cluster_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A strike is one recent ban of a key, so a second strike means that a ban was doubled.

func (f *banCluster) dropOneWay(from, to string) {
	source, _ := f.Node(from).Addrs()
	target, _ := f.Node(to).Addrs()
	f.Net.CutOneWay([]string{source}, []string{target})
}

// checkUntil counts r's admissions and undecided checks at all nodes, and fails on an admission that follows a ban.
func (f *banCluster) checkUntil(end time.Time, r bucket.Request) (int64, int64) {
	var admitted, undecided atomic.Int64
	var isBanned atomic.Bool
	var all sync.WaitGroup
	for _, at := range f.Names() {
		all.Go(func() {
			for ; time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
				wasBanned := isBanned.Load()
				switch d, err := f.Node(at).Check(f.t.Context(), r); {
				case err != nil, d.Allowed && wasBanned:
					f.t.Errorf("%s under %v at %s: %+v, %v; banned before: %t", r.Key, r.Limit, at, d, err, wasBanned)
				case d.Allowed:
					admitted.Add(1)
				case d.Banned:
					isBanned.Store(true)
				case d.Undecided:
					undecided.Add(1)
				}
			}
		})
	}
	all.Wait()
	return admitted.Load(), undecided.Load()
}

// Sync sliding windows stay exact, and no ban is lost, doubled or started early.
func TestSlidingAndBanAtHalfReachableNode(t *testing.T) {
	testtier.Long(t)
	for name, fault := range map[string]func(*banCluster){
		"link drops":     func(f *banCluster) { f.BreakLink("a", "b", clustertest.Drop) },
		"link rejects":   func(f *banCluster) { f.BreakLink("a", "b", clustertest.Reject) },
		"one-way link":   func(f *banCluster) { f.dropOneWay("b", "a") },
		"peer port":      func(f *banCluster) { f.BlockPeerPort("b", clustertest.Drop, "a", "c") },
		"cannot send":    func(f *banCluster) { f.dropOneWay("b", "a"); f.dropOneWay("b", "c") },
		"cannot receive": func(f *banCluster) { f.dropOneWay("a", "b"); f.dropOneWay("c", "b") },
	} {
		for _, hasState := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", state ", hasState), func(t *testing.T) {
				withBanClusterState(t, hasState, func(_ *testing.T, f *banCluster) {
					end := time.Now().Add(14 * time.Second)
					var all sync.WaitGroup
					for _, holder := range f.Names() {
						// The first ban begins before the fault and outlasts its window. The last window never fills.
						for _, l := range []string{
							"1 per 2s ban 1h to 1d", "7 per 1h ban 1h to 1d", "20 per 1h ban 1h to 1d", "12 per 1h",
							"32 per 1h", "500 per 1h",
						} {
							r := f.request("sliding "+l, bucket.Sync)
							r.Key = f.KeyAt(holder, holder+r.Key)
							all.Go(func() {
								admitted, undecided := f.checkUntil(end, r)
								f.expectHistory(r, admitted, undecided)
							})
						}
					}
					time.Sleep(507500 * time.Microsecond) // the second requests are in flight
					fault(f)
					time.Sleep(6 * time.Second)
					f.Heal()
					all.Wait()
				})
			})
		}
	}
}

// expectHistory compares the window of r with its admissions. Under a limit with a ban, it expects
// a full window and one strike. Undecided checks may have filled part of that window: if a successor
// has the charge, it counts until the former holder can reach it and cancel it.
func (f *banCluster) expectHistory(r bucket.Request, admitted, undecided int64) {
	if !r.Limit.HasBan() {
		if d, err := f.Node("c").Peek(f.t.Context(), r.Key, r.Limit); err != nil || d.Remaining != r.Limit.Burst-admitted {
			f.t.Errorf("%s under %v: admitted %d, remaining %d, %v", r.Key, r.Limit, admitted, d.Remaining, err)
		}
		return
	}
	levels, err := f.Node("c").Levels(f.t.Context(), []store.Match{{Key: r.Key, Limit: r.Limit}})
	if p := levels[r.Key].Penalty; err != nil || admitted > r.Limit.Burst || admitted+undecided < r.Limit.Burst || p.Strikes != 1 ||
		p.BannedFor.Round(time.Minute) != time.Hour {
		f.t.Errorf("%s under %v: admitted %d, %+v, %v; want one strike and a ban of 1h", r.Key, r.Limit, admitted, p, err)
	}
}

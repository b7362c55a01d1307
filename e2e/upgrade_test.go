package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
)

// protocol4 is a commit whose nodes speak only protocol 4.
const protocol4 = "d740d751e50f4dc430f0d8150e0d3d82a5bc4f2f"

// The releases from which a cluster upgrades node by node. Nodes of the older one know neither candidates nor the admission of
// holders, and keep no journal.
const (
	lastRelease  = "fa8e2f1a5d7827108f35df393f940abe64849ce8"
	olderRelease = "2ec3bfc93f7802847ccfab5f3b0ef34d7b1221af"
)

// binaryOf returns the path of a commit's binary.
func binaryOf(t *testing.T, commit string) string {
	t.Helper()
	if harness.Commit(commit) == "" {
		t.Skipf("the checkout lacks commit %s: run git fetch --unshallow", commit)
	}
	return harness.BuildCommit(t, commit)
}

// A cluster of the last release is replaced node by node under load. It answers all checks, forgets no bucket, and counts each
// token once. With --state that also holds if the whole cluster stops half way.
func TestRollingUpgrade(t *testing.T) {
	testtier.Process(t)
	old := binaryOf(t, lastRelease) // before t.Parallel, so that the compiler starves no other test
	t.Parallel()
	upgrade(t, old, 3, t.TempDir())
}

// The same holds for older builds. While a member lacks the ledger, changes of limits are rejected.
func TestRollingUpgradeFromOlder(t *testing.T) {
	testtier.Long(t)
	t.Run("release", func(t *testing.T) { upgrade(t, binaryOf(t, olderRelease), 3, t.TempDir()) })
	t.Run("protocol 4", func(t *testing.T) { upgrade(t, binaryOf(t, protocol4), 3, "") }) // it has no --state
}

// Ten holders of a released build are replaced by nodes that choose their holders. No check fails and no bucket is forgotten.
func TestRollingUpgradeOfTen(t *testing.T) {
	testtier.Long(t)
	fleet, holders := upgrade(t, binaryOf(t, olderRelease), 10, ""), 0
	for _, n := range fleet.Alive() {
		if metric(t, n, "noria_partitions ") > 0 {
			holders++
		}
	}
	if holders != 7 {
		t.Errorf("%d nodes hold after the upgrade, want 7", holders)
	}
}

// upgrade replaces a fleet of the binary old node by node, and returns it. If state is not "", the nodes keep their files in that
// folder, and all of them stop and start again once the first one is replaced.
func upgrade(t *testing.T, old string, nodes int, state string) *harness.Fleet {
	t.Helper()
	options := raceOptions()
	options.Binary, options.State = old, state
	options.Args = append(options.Args, "--config", policyFile(t, "limits: {ip: {key: [client.ip], limit: 100/m}}\nroutes: {web: {limits: [ip]}}\n"))
	fleet := harness.Start(t, nodes, options)
	status, _, err := harness.Get(t.Context(), fleet.Node("a").Addr.Admin, "/limits/overrides")
	if err != nil {
		t.Fatal(err)
	}
	lacksLedger := status == http.StatusNotFound
	d := drain(t, fleet, 200)
	l := startLoad(t, fleet)
	binary := harness.Build(t)
	for i, n := range fleet.Alive() {
		n = fleet.Node(n.Name) // it may have been restarted
		l.use(fleet.Others(n))
		fleet.Use(n.Name, binary)
		fleet.Restart(n, false)
		if i == 0 && state != "" {
			l.use(nil)
			fleet.RestartAll()
		}
		l.use(fleet.Alive())
		d.judge(t, fleet, "a new binary at "+n.Name)
		checkChange(t, fleet.Node(n.Name), 200+i, lacksLedger && i < nodes-1)
	}
	l.end(t)
	l.checkSpending(t, fleet)
	harness.AwaitLedger(t, fleet.Alive()...)
	for _, n := range fleet.Alive() {
		if got, want := limitAt(t, n), strconv.Itoa(200+nodes-1); got != want {
			t.Errorf("after the upgrade %s has the limit %s, want the override %s", n.Name, got, want)
		}
	}
	return fleet
}

// checkChange sets an override at n. If hasOlder is true, n must refuse it with the reason and keep the limit of the policy.
func checkChange(t *testing.T, n *harness.Node, amount int, hasOlder bool) {
	t.Helper()
	r := harness.Run(t, nil, "limits", "set", "ip", "--for", "client.ip=127.0.0.1", fmt.Sprintf("%d/m", amount), "--admin", n.Addr.Admin, "--timeout", "1m")
	want := strconv.Itoa(amount)
	if hasOlder {
		want = "100"
	}
	if got := limitAt(t, n); got != want || (r.Status != 0) != hasOlder || strings.Contains(r.Stderr, "earlier release") != hasOlder {
		t.Errorf("a change at %s, with older members: %t, gives %+v and the limit %s, want %s", n.Name, hasOlder, r, got, want)
	}
}

// limitAt returns the size of the limit that n applies to this machine's address.
func limitAt(t *testing.T, n *harness.Node) string {
	t.Helper()
	_, h, err := newWebClient(t).visit(t.Context(), authURL(n), "")
	if err != nil {
		t.Fatal(err)
	}
	return h.Get("X-RateLimit-Limit")
}

// A rollingLoad has that many senders, each with keys of its own under one quota.
const rollingSenders, rollingKeys, rollingQuota = 8, 50, 1_000_000

// rollingCheck returns a check of key k of sender i. Every second key has the durability sync.
func rollingCheck(i, k int) harness.Check {
	return harness.Check{Key: fmt.Sprintf("rolling/%d/%d", i, k), Limit: fmt.Sprint("quota ", rollingQuota), Durability: []string{"async", "sync"}[k%2]}
}

// A rollingLoad sends checks to some nodes all the time.
type rollingLoad struct {
	mu      sync.RWMutex     // held during each check
	clients []harness.Client // guarded by mu

	over            chan struct{}
	asking          sync.WaitGroup
	asked, degraded atomic.Int64
	complaints      complaints

	sent [rollingSenders][rollingKeys]struct{ charged, unsure int64 } // each sender writes its own
}

func startLoad(t *testing.T, fleet *harness.Fleet) *rollingLoad {
	t.Helper()
	l := &rollingLoad{over: make(chan struct{})}
	l.use(fleet.Alive())
	for i := range rollingSenders {
		l.asking.Go(func() {
			for k := 0; ; k++ {
				select {
				case <-l.over:
					return
				case <-time.After(2 * time.Millisecond):
				}
				l.mu.RLock()
				if len(l.clients) == 0 {
					l.mu.RUnlock()
					continue
				}
				c, sent := l.clients[(i+k)%len(l.clients)], &l.sent[i][k%rollingKeys]
				ctx, cancel := context.WithTimeout(t.Context(), harness.Hang)
				a, err := c.Check(ctx, rollingCheck(i, k%rollingKeys))
				cancel()
				l.mu.RUnlock()
				switch {
				case err != nil:
					l.complaints.Errorf("check at %v: %v", c, err)
				case a.Source == "degraded":
					l.degraded.Add(1)
					sent.unsure++
				case !a.Allowed:
					l.complaints.Errorf("check at %v = %+v, want allowed", c, a)
				default:
					sent.charged++
				}
				l.asked.Add(1)
			}
		})
	}
	t.Cleanup(func() {
		select {
		case <-l.over:
		default:
			close(l.over)
		}
		l.asking.Wait()
	})
	return l
}

// use makes l send its checks to these nodes, or pause if there are none. It waits for checks in flight at the others, as a load
// balancer does before a node stops.
func (l *rollingLoad) use(nodes []*harness.Node) {
	var clients []harness.Client
	for _, n := range nodes {
		clients = append(clients, n.HTTP(), n.GRPC())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clients = clients
}

// end ends l, and fails t unless all checks were answered.
func (l *rollingLoad) end(t *testing.T) {
	t.Helper()
	close(l.over)
	l.asking.Wait()
	for _, c := range l.complaints.texts {
		t.Error(c)
	}
	asked, degraded := l.asked.Load(), l.degraded.Load()
	t.Logf("%d asked, %d answered without a holder", asked, degraded)
	if asked < 100 || degraded > asked/100 {
		t.Errorf("%d of %d checks were answered without a holder, want at most one in a hundred of many", degraded, asked)
	}
}

// checkSpending fails t unless each key has spent what its holders have admitted. A check that was answered without a holder
// may count too. l has ended.
func (l *rollingLoad) checkSpending(t *testing.T, fleet *harness.Fleet) {
	t.Helper()
	c := fleet.Alive()[0].HTTP()
	for i := range l.sent {
		for k, sent := range l.sent[i] {
			check := rollingCheck(i, k)
			check.Cost = cost(0)
			if spent := rollingQuota - askHolder(t, c, check).Remaining; spent < sent.charged || spent > sent.charged+sent.unsure {
				t.Fatalf("%s has spent %d, want %d and at most %d more", check.Key, spent, sent.charged, sent.unsure)
			}
		}
	}
}

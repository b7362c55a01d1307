package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// lastRelease is the release from which a cluster upgrades node by node, and to which it rolls back.
const lastRelease = "d8c31b6a8c1498a7fce3e4ddc475d598dd8ae427"

func binaryOf(t *testing.T, commit string) string {
	t.Helper()
	if harness.Commit(commit) == "" {
		testtier.Missing(t, "the checkout lacks commit %s: run git fetch --unshallow", commit)
	}
	return harness.BuildCommit(t, commit)
}

// A rolling upgrade and rollback under load fail no check, lose no bucket or override, and count
// each token once, even with a full restart halfway.
func TestRollingUpgrade(t *testing.T) {
	testtier.Process(t)
	old, current := binaryOf(t, lastRelease), harness.Build(t) // before t.Parallel, so that the compiler starves no other test
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	options := raceOptions()
	options.Binary, options.State, options.Env = old, t.TempDir(), []string{"NORIA_CLUSTER_SECRET_FILE=" + secret}
	rollOut(t, 3, options, current, old)
}

// The same holds without a secret or --state, and the number of automatically chosen holders is stable.
func TestRollingUpgradeOfTen(t *testing.T) {
	testtier.Long(t)
	options := raceOptions()
	options.Binary = binaryOf(t, lastRelease)
	fleet, holders := rollOut(t, 10, options, harness.Build(t), options.Binary), 0
	for _, n := range fleet.Alive() {
		if metric(t, n, "noria_partitions ") > 0 {
			holders++
		}
	}
	if holders != 7 {
		t.Errorf("%d nodes hold after the rollouts, want 7", holders)
	}
}

// rollOut starts a cluster and rolls it to each binary. With options.State, it restarts fully after
// the first node.
func rollOut(t *testing.T, nodes int, options harness.Options, binaries ...string) *harness.Fleet {
	t.Helper()
	options.Args = append(options.Args,
		"--config", policyFile(t, "limits: {ip: {key: [client.ip], limit: 100/m}}\nroutes: {web: {limits: [ip]}}\n"))
	fleet := harness.Start(t, nodes, options)
	d, l := drain(t, fleet, 200), startLoad(t, fleet)
	amount := 200
	for round, binary := range binaries {
		for i, n := range fleet.Alive() {
			n = fleet.Node(n.Name) // it may have been restarted
			l.use(fleet.Others(n))
			fleet.Use(n.Name, binary)
			fleet.Restart(n, false)
			if round == 0 && i == 0 && options.State != "" {
				l.use(nil)
				fleet.RestartAll()
			}
			l.use(fleet.Alive())
			d.verify(t, fleet, fmt.Sprintf("rollout %d at %s", round+1, n.Name))
			amount++
			checkChange(t, fleet.Node(n.Name), amount)
		}
		harness.AwaitLedger(t, fleet.Alive()...)
		for _, n := range fleet.Alive() {
			if got := limitAt(t, n); got != strconv.Itoa(amount) {
				t.Errorf("after rollout %d, %s has the limit %s, want the override %d", round+1, n.Name, got, amount)
			}
		}
	}
	l.end(t)
	l.checkSpending(t, fleet)
	return fleet
}

// checkChange sets an override at n, which must apply it.
func checkChange(t *testing.T, n *harness.Node, amount int) {
	t.Helper()
	r := harness.Run(t, nil, "limits", "set", "ip", "--for", "client.ip=127.0.0.1", fmt.Sprintf("%d/m", amount),
		"--admin", n.Addr.Admin, "--timeout", "1m")
	if got := limitAt(t, n); got != strconv.Itoa(amount) || r.Status != 0 {
		t.Errorf("a change at %s gives %+v and the limit %s, want %d", n.Name, r, got, amount)
	}
}

// limitAt returns the size of the limit that n applies to this machine's address.
func limitAt(t *testing.T, n *harness.Node) string {
	t.Helper()
	_, h, err := newWebClient(t).get(t.Context(), authURL(n), "")
	if err != nil {
		t.Fatal(err)
	}
	return h.Get("X-RateLimit-Limit")
}

// Each sender has its own keys.
const rollingSenders, rollingKeys, rollingQuota = 8, 50, 1_000_000

func rollingCheck(i, k int) harness.Check {
	return harness.Check{
		Key: fmt.Sprintf("rolling/%d/%d", i, k), Limit: fmt.Sprint("quota ", rollingQuota), Durability: []string{"async", "sync"}[k%2],
	}
}

// A rollingLoad sends checks to some nodes all the time.
type rollingLoad struct {
	mu      sync.RWMutex     // held during each check
	clients []harness.Client // guarded by mu

	done               chan struct{}
	senders            sync.WaitGroup
	requests, degraded atomic.Int64
	errs               errorList

	sent [rollingSenders][rollingKeys]struct{ charged, unsure int64 } // each sender writes its own
}

func startLoad(t *testing.T, fleet *harness.Fleet) *rollingLoad {
	t.Helper()
	l := &rollingLoad{done: make(chan struct{})}
	l.use(fleet.Alive())
	for i := range rollingSenders {
		l.senders.Go(func() {
			for k := 0; ; k++ {
				select {
				case <-l.done:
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
					l.errs.Errorf("check at %v: %v", c, err)
				case a.Source == "degraded":
					l.degraded.Add(1)
					sent.unsure++
				case !a.Allowed:
					l.errs.Errorf("check at %v = %+v, want allowed", c, a)
				default:
					sent.charged++
				}
				l.requests.Add(1)
			}
		})
	}
	t.Cleanup(func() {
		select {
		case <-l.done:
		default:
			close(l.done)
		}
		l.senders.Wait()
	})
	return l
}

// use switches to these nodes after draining in-flight checks, like a load balancer. With none, l pauses.
func (l *rollingLoad) use(nodes []*harness.Node) {
	var clients []harness.Client
	for _, n := range nodes {
		clients = append(clients, n.HTTP(), n.GRPC())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clients = clients
}

// end ends l, and fails t unless all checks were served.
func (l *rollingLoad) end(t *testing.T) {
	t.Helper()
	close(l.done)
	l.senders.Wait()
	for _, c := range l.errs.texts {
		t.Error(c)
	}
	total, degraded := l.requests.Load(), l.degraded.Load()
	t.Logf("%d total, %d served without a holder", total, degraded)
	if total < 100 || degraded > total/100 {
		t.Errorf("%d of %d checks were served without a holder, want at most one in a hundred of many", degraded, total)
	}
}

// checkSpending verifies after end that each key's spend equals its admissions. Degraded checks may
// also count.
func (l *rollingLoad) checkSpending(t *testing.T, fleet *harness.Fleet) {
	t.Helper()
	c := fleet.Alive()[0].HTTP()
	for i := range l.sent {
		for k, sent := range l.sent[i] {
			check := rollingCheck(i, k)
			check.Cost = new(int64(0))
			if spent := rollingQuota - checkAtHolder(t, c, check).Remaining; spent < sent.charged || spent > sent.charged+sent.unsure {
				t.Fatalf("%s has spent %d, want %d and at most %d more", check.Key, spent, sent.charged, sent.unsure)
			}
		}
	}
}

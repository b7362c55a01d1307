package noria

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const oldSecret, newSecret = "0123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210"

// A secretRollout replaces three simulated nodes while spending quotas.
type secretRollout struct {
	t       *testing.T
	network *clustertest.Net
	nodes   []*Fleet // oldest first
	spent   int      // of each quota
}

const rolloutKeys, rolloutQuota = 20, 30

func newSecretRollout(t *testing.T, c Config) *secretRollout {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // for the last probes of memberlist
	r := &secretRollout{t: t, network: clustertest.NewNet(1)}
	for range 3 {
		r.addNode(c)
	}
	return r
}

func (r *secretRollout) startNode(c Config) (*Fleet, error) {
	host := r.network.Host()
	c.Name, c.Listen, c.Logger, c.Node.Ring.Partitions = host, host+":7946", slog.New(slog.DiscardHandler), 64
	for _, n := range r.nodes {
		c.Join = append(c.Join, n.Addr())
	}
	c.Peers.Dialer = func(ctx context.Context, addr string) (net.Conn, error) { return r.network.Dial(ctx, host, addr) }
	c.Node.GossipTransport, _ = r.network.Transport(c.Listen)
	c.Peers.Listener, _ = r.network.Listen(host + ":7947")
	f, err := Start(context.Background(), c)
	r.t.Cleanup(func() { f.Close() })
	return f, err
}

func (r *secretRollout) addNode(c Config) {
	f, err := r.startNode(c)
	if err != nil {
		r.t.Fatal(err)
	}
	r.nodes = append(r.nodes, f)
}

// spend takes a token of each quota, and expects a rejection exactly when the quota is used up.
func (r *secretRollout) spend() {
	r.t.Helper()
	r.spent++
	for key := range rolloutKeys {
		l := r.nodes[(key+r.spent)%len(r.nodes)].NamedLimiter("q", "quota "+strconv.Itoa(rolloutQuota))
		if allowed := l.Allow(r.t.Context(), strconv.Itoa(key)); allowed != (r.spent <= rolloutQuota) {
			r.t.Fatalf("request %d of key %d with a quota of %d: allowed = %t", r.spent, key, rolloutQuota, allowed)
		}
	}
}

func (r *secretRollout) spendRest() {
	r.t.Helper()
	for r.spent <= rolloutQuota {
		r.spend()
	}
}

// Turning a secret on and rotating it neither loses spend nor rejects a request.
func TestSecretRollout(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newSecretRollout(t, Config{})
		for _, step := range []Config{
			{Secret: oldSecret, SecretMode: "accept"},
			{Secret: oldSecret, SecretMode: "use"},
			{Secret: oldSecret},
			{Secret: oldSecret + " " + newSecret},
			{Secret: newSecret + " " + oldSecret},
			{Secret: newSecret},
		} {
			for range 3 {
				r.addNode(step)
				r.spend()
				if err := r.nodes[0].Close(); err != nil {
					t.Fatal(err)
				}
				r.nodes = r.nodes[1:]
			}
		}
		r.spendRest()
	})
}

// A wrong secret or skipped step is reported, and does not harm the cluster.
func TestSecretMismatch(t *testing.T) {
	testtier.Long(t)
	for name, c := range map[string]struct{ fleet, joiner Config }{
		"wrong secret":   {Config{Secret: oldSecret}, Config{Secret: newSecret}},
		"no secret":      {Config{Secret: oldSecret}, Config{}},
		"skipped accept": {Config{}, Config{Secret: oldSecret}},
		"skipped use":    {Config{Secret: oldSecret, SecretMode: "accept"}, Config{Secret: oldSecret}},
		"early rollback": {Config{Secret: oldSecret, SecretMode: "use"}, Config{}},
		"early removal":  {Config{Secret: oldSecret + " " + newSecret}, Config{Secret: newSecret}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, errs := newSecretRollout(t, c.fleet), make(chan error, 3)
				c.joiner.StartWait = 10 * time.Second
				for range cap(errs) {
					go func() {
						_, err := r.startNode(c.joiner)
						errs <- err
					}()
				}
				for range 24 {
					r.spend()
					time.Sleep(time.Second / 2)
				}
				for range cap(errs) {
					if err := <-errs; err == nil || !strings.Contains(err.Error(), "cluster secret") {
						t.Errorf("Start: %v, expected a secret mismatch", err)
					}
				}
				r.spendRest()
			})
		})
	}
}

// Start rejects invalid secret settings. Neither its error nor a printed Config shows the secret.
func TestSecretConfig(t *testing.T) {
	for _, c := range []Config{{Secret: oldSecret[:31]}, {Secret: "\n"}, {SecretMode: "require"}, {Secret: oldSecret, SecretMode: "on"}} {
		_, err := Start(t.Context(), c)
		if text := fmt.Sprintf("%v %v %+v %#v", err, c, &c, c); !errors.Is(err, cluster.ErrConfig) ||
			strings.Contains(text, oldSecret[:16]) {
			t.Errorf("expected ErrConfig and no secret: %s", text)
		}
	}
}

// A lone node reports peers with another secret for a minute, and stays ready. A node that has peers ignores them.
func TestLoneNodeReportsSecretMismatch(t *testing.T) {
	for _, c := range []struct {
		own, other string
		nodes      int
	}{{"", oldSecret, 1}, {newSecret, oldSecret, 1}, {oldSecret, "", 1}, {"", oldSecret, 2}} {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Minute) })
			r := &secretRollout{t: t, network: clustertest.NewNet(1)}
			for range c.nodes {
				r.addNode(Config{Secret: c.own})
			}
			other, _ := r.startNode(Config{Secret: c.other, StartWait: 3 * time.Second})
			if s := other.Node().Status(); !strings.Contains(s.JoinError, "cluster secret") ||
				strings.Contains(s.JoinError, "Config.Node.Alone") {
				t.Errorf("%+v: the join error is %q", c, s.JoinError)
			}
			seed := r.nodes[0]
			if h := seed.Health(); strings.Contains(fmt.Sprint(h.Problems), "cluster secret") != (c.nodes == 1) ||
				!seed.Node().Status().Ready {
				t.Errorf("%+v: %+v", c, h)
			}
			other.Close()
			time.Sleep(70 * time.Second)
			if h := seed.Health(); len(h.Problems) > 0 {
				t.Errorf("%+v: a minute later: %+v", c, h)
			}
		})
	}
}

// The status explains how to proceed without the seeds.
func TestStatusWithSeedsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		r := &secretRollout{t: t, network: clustertest.NewNet(1)}
		f, _ := r.startNode(Config{Join: []string{r.network.Host() + ":7946"}})
		if s := f.Node().Status(); len(s.Problems) > 0 || !strings.Contains(fmt.Sprint(s.Warnings), "Config.Node.Alone") {
			t.Errorf("problems %q, warnings %q", s.Problems, s.Warnings)
		}
	})
}

func TestStartErrorKeepsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("the flag --state is missing")
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		network, c := clustertest.NewNet(1), Config{Logger: slog.New(slog.DiscardHandler)}
		host := network.Host()
		c.Listen, c.Join = host+":7946", []string{network.Host() + ":7946"}
		c.Node.GossipTransport, _ = network.Transport(c.Listen)
		c.Peers.Listener, _ = network.Listen(host + ":7947")
		f, err := Start(ctx, c)
		if !errors.Is(err, cause) || !strings.Contains(err.Error(), cause.Error()) {
			t.Errorf("Start: %v", err)
		}
		f.Close()
		time.Sleep(time.Minute)
	})
}

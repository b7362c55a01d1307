package noria_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/noria"
)

// pods is a secured service on a simulated network. A file takes the place of its DNS name.
type pods struct {
	*testing.T
	net      *clustertest.Net
	file     string
	warnings logBuffer
}

func withPods(t *testing.T, test func(p *pods)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // for the last probes of memberlist
		p := &pods{T: t, net: clustertest.NewNet(1), file: filepath.Join(t.TempDir(), "pods")}
		p.net.SetLatency(time.Millisecond)
		test(p)
	})
}

// add returns n new hosts, and lists them. They refuse connections until a node starts.
func (p *pods) add(n int) (hosts []string) {
	listed, _ := os.ReadFile(p.file)
	for range n {
		host := p.net.Host()
		hosts, listed = append(hosts, host), fmt.Appendf(listed, "%s:7946\n", host)
	}
	p.check(os.WriteFile(p.file+".new", listed, 0o600))
	p.check(os.Rename(p.file+".new", p.file))
	return hosts
}

func (p *pods) check(err error) {
	p.Helper()
	if err != nil {
		p.Error(err)
	}
}

func (p *pods) try(ctx context.Context, host string, edits ...func(*noria.Config)) (*noria.Fleet, error) {
	c := noria.Config{
		Name: host, Listen: host + ":7946", Join: []string{"file://" + p.file}, Secret: "9f86d081884c7d659a2feaa0c55ad015",
		Logger: slog.New(slog.NewTextHandler(&p.warnings, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	c.Node.Label, c.Node.Ring.Partitions = "orders", 64
	c.Peers.Dialer = func(ctx context.Context, addr string) (net.Conn, error) { return p.net.Dial(ctx, host, addr) }
	var err error
	c.Node.GossipTransport, err = p.net.Transport(c.Listen)
	p.check(err)
	c.Peers.Listener, err = p.net.Listen(host + ":7947")
	p.check(err)
	for _, edit := range edits {
		edit(&c)
	}
	f, err := noria.Start(ctx, c)
	p.Cleanup(func() { f.Close() })
	return f, err
}

func (p *pods) start(host string, edits ...func(*noria.Config)) *noria.Fleet {
	p.Helper()
	f, err := p.try(context.Background(), host, edits...)
	p.check(err)
	return f
}

// startAll starts nodes concurrently, each a pause after the last.
func (p *pods) startAll(hosts []string, pause time.Duration) []*noria.Fleet {
	fleets := make([]*noria.Fleet, len(hosts))
	var all sync.WaitGroup
	for i, host := range hosts {
		all.Go(func() { fleets[i] = p.start(host) })
		time.Sleep(pause)
	}
	all.Wait()
	return fleets
}

// awaitHealthy waits until the fleets are one healthy cluster.
func (p *pods) awaitHealthy(fleets ...*noria.Fleet) {
	p.Helper()
	began := time.Now()
	for _, f := range fleets {
		for h := f.Health(); h.Members != len(fleets) || len(h.Problems) > 0; h = f.Health() {
			time.Sleep(time.Second)
			if time.Since(began) > time.Minute {
				p.Fatalf("health is %+v, expected %d members and no problems", h, len(fleets))
			}
		}
	}
	time.Sleep(5 * time.Second)
}

// expectProblem checks that both the log and f's health mention text.
func (p *pods) expectProblem(f *noria.Fleet, text string) {
	p.Helper()
	if h, log := f.Health(), p.warnings.String(); !strings.Contains(fmt.Sprint(h.Problems), text) || !strings.Contains(log, text) {
		p.Errorf("expected %q in the health %+v and in the log:\n%s", text, h, log)
	}
}

// spend makes n requests for each of 100 keys with a quota of 5, and checks how many of each are admitted.
func (p *pods) spend(f *noria.Fleet, prefix string, n, expected int) {
	p.Helper()
	p.spendUnder("quota 5", f, prefix, n, expected)
}

// spendRate is spend for an instance that may not have joined, and would reject a quota.
func (p *pods) spendRate(f *noria.Fleet, prefix string, n, expected int) {
	p.Helper()
	p.spendUnder("5/1000h", f, prefix, n, expected)
}

func (p *pods) spendUnder(limit string, f *noria.Fleet, prefix string, n, expected int) {
	p.Helper()
	for i := range 100 {
		if got := countAllowed(p.T, noria.Unnamed(f, limit), fmt.Sprint(prefix, i), n); got != expected {
			p.Fatalf("%s%d: %d of %d admitted, expected %d\n%s", prefix, i, got, n, expected, &p.warnings)
		}
	}
}

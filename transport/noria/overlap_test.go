package noria_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

// startBehindSeed returns a lone instance with spent quotas, its host, and its seed's host, where
// nothing runs. join configures that seed.
func (p *pods) startBehindSeed(edits ...func(*noria.Config)) (old *noria.Fleet, host, seed string, join func(*noria.Config)) {
	hosts := p.add(2)
	join = func(c *noria.Config) { c.Join = []string{hosts[0] + ":7946"} }
	first := p.start(hosts[0], join)
	old = p.start(hosts[1], append(edits, join)...)
	p.spend(first, "old", 5, 5)
	p.check(first.Close())
	time.Sleep(5 * time.Second)
	return old, hosts[1], hosts[0], join
}

func named(name string) func(*noria.Config) { return func(c *noria.Config) { c.Name = name } }

// The successor's only seed is itself, so it starts a cluster while the old process stalls.
func TestCloseFindsSuccessorAtSeed(t *testing.T) {
	withPods(t, func(p *pods) {
		old, host, seed, join := p.startBehindSeed()
		p.net.Freeze(host)
		successor := p.start(seed, join, named("successor"))
		p.spend(successor, "new", 2, 2)
		p.net.Thaw(host)
		p.check(old.Close())
		p.spend(successor, "old", 1, 0)
		p.spend(successor, "new", 4, 3)
	})
}

// The successor's join waits at the port of the stalled process.
func TestCloseServesPendingJoin(t *testing.T) {
	for _, stall := range []time.Duration{time.Second, 2900 * time.Millisecond, 5 * time.Second} {
		withPods(t, func(p *pods) {
			hosts := p.add(2)
			join := func(c *noria.Config) { c.Join = []string{hosts[0] + ":7946"} }
			old := p.start(hosts[0], join)
			p.spend(old, "old", 5, 5)
			p.net.Freeze(hosts[0])
			started := make(chan *noria.Fleet)
			go func() { started <- p.start(hosts[1], join) }()
			time.Sleep(stall)
			p.net.SetDelay(hosts[0], 100*time.Millisecond) // it is still slow, so Close is ahead of the join
			p.net.Thaw(hosts[0])
			p.check(old.Close())
			p.spend(<-started, "old", 1, 0)
		})
	}
}

// Close waits for a successor that stalls, and fails if that lasts too long.
func TestCloseAwaitsStalledSuccessor(t *testing.T) {
	for _, c := range []struct {
		stall    time.Duration
		hasState bool
		want     error
	}{{4 * time.Second, false, nil}, {12 * time.Second, false, nil}, {time.Minute, false, cluster.ErrBucketsLost}, {time.Minute, true, cluster.ErrBucketsLost}} {
		withPods(t, func(p *pods) {
			old, host, seed, join := p.startBehindSeed(func(config *noria.Config) {
				if c.hasState {
					config.StateDir = p.TempDir()
				}
			})
			p.net.Freeze(host)
			successor := p.start(seed, join, named("successor"))
			p.net.Freeze(seed)
			p.net.Thaw(host)
			time.AfterFunc(c.stall, func() { p.net.Thaw(seed) })
			began := time.Now()
			if err := old.Close(); !errors.Is(err, c.want) || time.Since(began) > 20*time.Second {
				p.Errorf("%+v: Close = %v after %v", c, err, time.Since(began))
			}
			if c.want == nil {
				p.spend(successor, "old", 1, 0)
			}
		})
	}
}

// Seeds that refuse connections or drop packets have no successor.
func TestLastInstanceClosesPromptly(t *testing.T) {
	for _, hasVanished := range []bool{false, true} {
		withPods(t, func(p *pods) {
			old, _, seed, _ := p.startBehindSeed()
			if hasVanished {
				p.net.Vanish(seed)
			}
			began := time.Now()
			if err := old.Close(); err != nil || time.Since(began) > time.Second {
				p.Errorf("Close = %v after %v", err, time.Since(began))
			}
		})
	}
}

// joiningAt returns the Config of an instance with a small ring, which joins quickly.
func joiningAt(seeds ...string) (c noria.Config) {
	c.Join, c.Node.Ring.Partitions = seeds, 64
	return c
}

// After each deployment, an instance that cannot take the seed's port itself joins through it.
func TestSeedOutlivesOverlappingProcesses(t *testing.T) {
	testtier.Realtime(t)
	c := joiningAt(freeAddr(t))
	old := start(t, c)
	takeFromHolder(t, old, "quota 1", "ann")
	for range 2 {
		next := start(t, c)
		if err := old.Close(); err != nil {
			t.Fatal(err)
		}
		old = next
		elsewhere := c
		elsewhere.Listen = "127.0.0.1:0"
		remote := start(t, elsewhere)
		if d := takeFromHolder(t, remote, "quota 1", "ann"); d.Allowed {
			t.Errorf("the quota is full again: %+v", d)
		}
		if err := remote.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Instances with one host name and process ID are like containers on the host's network.
func TestGeneratedNamesAreUnique(t *testing.T) {
	testtier.Realtime(t)
	c := joiningAt(freeAddr(t))
	host, _ := os.Hostname()
	if name := nameOf(start(t, c)); name != host {
		t.Errorf("the first instance is %s, want %s", name, host)
	}
	for _, listen := range []string{"", "", freeAddr(t)} {
		c.Listen = listen
		if name := nameOf(start(t, c)); !strings.HasPrefix(name, host+"-") {
			t.Errorf("with Listen %q, a later instance is %s, want %s with a suffix", listen, name, host)
		}
	}
}

// Each directory is first used while nothing else runs, as by a release and its rollback.
func TestStateDirsCanOverlap(t *testing.T) {
	testtier.Realtime(t)
	blue := joiningAt(freeAddr(t))
	blue.StateDir, blue.Logger = t.TempDir(), slog.New(slog.DiscardHandler)
	green := blue
	green.StateDir = t.TempDir()
	first := start(t, blue)
	name := nameOf(first)
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	start(t, green)
	again, err := noria.Start(context.WithoutCancel(t.Context()), blue)
	t.Cleanup(func() { _ = again.Close() })
	if err != nil || nameOf(again) != name {
		t.Fatalf("Start = %v, want %s to start next to the other directory", err, name)
	}
}

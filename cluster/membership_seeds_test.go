package cluster_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

// A seedAbsence is a time without a node at a seed address, after which a new one starts there.
type seedAbsence struct {
	lasts        time.Duration
	cause        string // "leave", "crash", or "never": no node has had the address
	isDiscovered bool   // the address is the only result of discovery
	otherSeeds   int    // that stay absent
}

func drawSeedAbsence(t *rapid.T) seedAbsence {
	a := seedAbsence{cause: rapid.SampledFrom([]string{"leave", "crash", "never"}).Draw(t, "cause")}
	atLeast := rapid.SampledFrom([]time.Duration{0, 2 * time.Second, time.Minute, 11 * time.Minute}).Draw(t, "atLeast")
	a.lasts = atLeast + time.Duration(rapid.IntRange(0, 1000).Draw(t, "steps"))*(atLeast/4+7*time.Second)/1000
	a.isDiscovered = rapid.IntRange(0, 3).Draw(t, "discovery") == 3
	if !a.isDiscovered && atLeast < time.Minute {
		a.otherSeeds = rapid.IntRange(0, 40).Draw(t, "otherSeeds")
	}
	return a
}

// However long a seed was absent, a node that starts there is found before it bootstraps a cluster.
func TestNodeAtAbsentSeedIsFoundBeforeItBootstraps(t *testing.T) {
	for i := range 24 {
		a := rapid.Custom(drawSeedAbsence).Example(i)
		t.Run(fmt.Sprintf("%v,%s,%t,%d", a.lasts, a.cause, a.isDiscovered, a.otherSeeds), func(t *testing.T) { synctest.Test(t, a.run) })
	}
}

func (a seedAbsence) run(t *testing.T) {
	l := &nodeLauncher{t: t, net: clustertest.NewNet(1)}
	l.wires = clustertest.NewWires(l.net)
	host := l.net.Host()
	seed := net.JoinHostPort(host, "7946")
	joins := func(c *cluster.Config) {
		if a.isDiscovered {
			c.FindSeeds = func(context.Context) ([]string, error) { return []string{seed}, nil }
		} else {
			c.Seeds = []string{seed}
		}
	}
	end := func() {}
	if a.cause != "never" {
		first, ended := l.run("first", host, joins)
		<-first.Ready()
		end = func() {
			if a.cause == "leave" {
				if err := first.Leave(t.Context()); err != nil {
					t.Error(err)
				}
			}
			_ = first.Close() // never fails
			<-ended
		}
	}
	stayer, stopStayer := l.start("stayer", l.net.Host(), func(c *cluster.Config) {
		joins(c)
		c.Alone = a.cause == "never"
		for i := range a.otherSeeds {
			c.Seeds = append(c.Seeds, fmt.Sprintf("%s:%d", host, 8000+i))
		}
	})
	<-stayer.Ready()
	time.Sleep(10 * time.Second)
	end()
	for a.cause == "crash" && len(stayer.Status().Members) > 1 { // the absence begins when the exit is noticed
		time.Sleep(time.Millisecond)
	}
	time.Sleep(a.lasts)
	next, stopNext := l.start("next", host, joins)
	for len(next.Status().Members) == 0 {
		time.Sleep(time.Millisecond)
	}
	if members := next.Status().Members; len(members) == 1 {
		t.Errorf("the new node's first view is %+v: it has bootstrapped a second cluster", members)
	}
	<-next.Ready()
	stopNext()
	stopStayer()
	time.Sleep(time.Minute) // memberlist's last probes and dials end
}

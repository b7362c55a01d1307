package scenario

import (
	"slices"
	"time"
)

// This file has the situations that need a particular cluster or client, and so are not episodes.

// open starts the nodes. Some clusters first go through a situation that suits their setup.
func (g *generator) open(names []string) {
	if !g.State && g.chance(6) {
		g.crashLoop(names[:2])
		names = names[2:]
	}
	g.start(names...)
	g.emit(Settle)
	switch {
	case g.Auto == 0 && len(g.live) == 4 && g.chance(3):
		g.splitEvenly()
	case g.State && g.chance(6):
		g.restartTooFew()
	case g.chance(4):
		g.glitch()
	}
}

// crashLoop crashes one of two nodes repeatedly. The load uses the quotas between the crashes.
func (g *generator) crashLoop(pair []string) {
	g.start(pair...)
	g.emit(Settle)
	victim := oneOf(g.rng, pair...)
	for range 2 + g.upTo(2) {
		g.wait(500 * time.Millisecond)
		g.emit(Kill, victim)
		g.wait(200*time.Millisecond + g.duration(500*time.Millisecond))
		g.emit(Start, victim)
		g.emit(Settle)
	}
}

// splitEvenly leaves both halves of the holders without a quorum, while a gateway reaches them all.
func (g *generator) splitEvenly() {
	g.withGateway(func() {
		g.emit(Split, g.sample(len(g.live)/2)...)
		g.wait(holderWait + g.duration(time.Second))
		g.emit(Heal)
	})
}

// restartTooFew stops the holders in turn, and restarts all but the last, which has the keys.
func (g *generator) restartTooFew() {
	g.withGateway(func() {
		names := g.shuffled(g.live)
		for _, name := range names {
			g.emit(Stop, name)
			g.emit(Drained)
			g.wait(jointStopTime + tick)
		}
		last := len(names) - 1
		g.emit(Start, names[:last]...)
		g.wait(holderWait + g.duration(time.Second))
		g.emit(Start, names[last])
	})
}

func (g *generator) withGateway(situation func()) {
	g.emit(Start, gatewayPrefix)
	g.emit(Settle)
	situation()
	g.emit(Settle)
	g.emit(Stop, gatewayPrefix)
	g.emit(Drained)
	g.emit(Settle)
}

// glitch delays a node's messages for longer than its clients wait, but mostly causes no failover.
func (g *generator) glitch() {
	victim, isPause := g.sample(1), g.chance(2)
	if isPause {
		g.emit(Pause, victim...)
	} else {
		g.emit(Partition, victim...)
	}
	g.emit(Acquire)
	g.emit(Reset)
	g.wait(shortTimeout + g.duration(shortTimeout))
	if isPause {
		g.emit(Resume, victim...)
	} else {
		g.emit(Heal)
	}
	g.wait(time.Second)
	g.emit(Settle)
}

// addRaces lets clients abandon their calls just after one of the faults that the load runs through.
func (g *generator) addRaces() {
	var places []int
	for i, step := range g.Steps[:len(g.Steps)-1] {
		if slices.Contains([]Verb{Kill, Vanish, Stop, Pause, Slow, Partition}, step.Verb) && g.Steps[i+1].Verb == Wait {
			places = append(places, i+1)
		}
	}
	if len(places) > 0 {
		g.Steps = slices.Insert(g.Steps, oneOf(g.rng, places...), Step{Verb: oneOf(g.rng, Acquire, Reset)})
	}
}

package scenario

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

const (
	episodesPerScript  = 3
	minNodes, maxNodes = 3, 7 // before an episode
)

// Generate returns the script for a seed: a random cluster, and a few random episodes, such as a
// rollout or a network partition. After each, the cluster has what it needs to regain a quorum.
// Every fifth seed has releases that go wrong instead.
func Generate(seed uint64) Script {
	g := &generator{rng: rand.New(rand.NewPCG(seed, 0))}
	situations := rand.New(rand.NewPCG(seed, 1)) // separate, so that a new situation changes no episode
	g.DNS = g.chance(2)
	g.Latency = time.Duration(oneOf(g.rng, 250, 250, 1000, 5000)) * time.Microsecond
	if seed%deploymentShare == 0 {
		g.deployments()
	} else {
		g.episodes(seed, situations)
	}
	g.drawFrom(situations, g.addRaces)
	return g.Script
}

func (g *generator) episodes(seed uint64, situations *rand.Rand) {
	size := minNodes + oneOf(g.rng, 0, 0, 1, 2)
	episodes := []func(){g.scaleUp, g.scaleDown, g.rollOut, g.restart, g.crash, g.loseHost, g.partition, g.churn}
	switch seed % 3 {
	case 0:
		g.State = true
		episodes = append(episodes, g.scaleDown, g.stopCluster, g.stopCluster, g.stopCluster, g.crashMany, g.crashMany)
	case 1:
		g.Auto = oneOf(g.rng, 3, 3, 3, 5)
		size++
		fallthrough
	default:
		episodes = append(episodes, g.rollOut, g.deletePods, g.deletePods)
	}
	if g.Auto != 3 { // three holders would lose their quorum
		episodes = append(episodes, g.failTwice)
	}
	if g.DNS {
		episodes = append(episodes, g.flapDNS)
	}
	g.drawFrom(situations, func() { g.open(g.newNames(size)) })
	for range episodesPerScript {
		if len(g.live) < minNodes {
			g.start(g.newNames(minNodes - len(g.live))...)
			g.emit(Settle)
		}
		g.waitUpTo(time.Second)
		if g.chance(3) {
			g.stall()
		} else {
			oneOf(g.rng, episodes...)()
		}
		g.emit(Settle)
	}
}

type generator struct {
	Script
	rng   *rand.Rand
	live  []string // oldest first
	named int
}

// drawFrom calls generate with another source of random choices.
func (g *generator) drawFrom(rng *rand.Rand, generate func()) {
	g.rng, rng = rng, g.rng
	generate()
	g.rng = rng
}

func (g *generator) scaleUp() {
	for _, name := range g.newNames(min(g.upTo(2), maxNodes-len(g.live))) {
		g.start(name)
		g.waitUpTo(500 * time.Millisecond)
	}
}

func (g *generator) scaleDown() {
	g.stopWithin(2*time.Second, g.take(g.upTo(g.upTo(len(g.live)-1))))
}

// rollOut replaces the oldest nodes, up to all of them.
func (g *generator) rollOut() {
	old := g.takeOldest(g.upTo(3))
	mustWait := len(g.live) == 0
	g.start(g.newNames(len(old))...)
	if mustWait || g.chance(2) {
		g.emit(Ready)
	}
	g.stopWithin(time.Second, old)
}

// restart restarts nodes in turn under their names.
func (g *generator) restart() {
	for range g.upTo(2) {
		one := g.takeOldest(1)
		g.emit(Stop, one...)
		g.emit(Drained)
		g.waitUpTo(time.Second)
		g.start(one...)
		g.emit(Ready)
	}
}

func (g *generator) crash() {
	victim := g.take(1)
	g.emit(Kill, victim...)
	g.waitUpTo(3 * time.Second)
	g.replace(victim)
}

// loseHost fails a host silently. If DNS can restore the quorum, it may fail most hosts.
func (g *generator) loseHost() {
	count := 1
	if g.DNS && !g.State && g.chance(3) {
		count = g.upTo(len(g.live) - 1)
	}
	victims := g.take(count)
	g.emit(Vanish, victims...)
	g.waitUpTo(4 * time.Second)
	g.emit(Unlist, victims...)
	if count > 1 {
		g.emit(Settle)
	}
	g.replace(victims)
}

// deletePods kills the oldest nodes, often as many as there are holders. Their addresses refuse
// connections only briefly, and no check may come in that time.
func (g *generator) deletePods() {
	count := g.upTo(len(g.live) - 1)
	if g.Auto > 0 && g.chance(2) {
		count = min(g.Auto, len(g.live)-1)
	}
	victims := g.takeOldest(count)
	g.emit(Kill, victims...)
	g.pass(oneOf(g.rng, Wait, Idle), 250*time.Millisecond+g.duration(250*time.Millisecond))
	g.emit(Vanish, victims...)
	g.emit(Unlist, victims...)
}

// partition cuts off up to half of the nodes. Sometimes a node joins meanwhile.
func (g *generator) partition() {
	g.emit(Partition, g.sample(g.upTo(len(g.live)/2))...)
	g.waitUpTo(6 * time.Second)
	if g.chance(4) {
		g.scaleUp()
	}
	g.emit(Heal)
}

// churn overlaps a failure with a join and a leave, in any order.
func (g *generator) churn() {
	victim := g.take(1)
	changes := []func(){g.scaleUp, func() { g.emit(oneOf(g.rng, Kill, Kill, Vanish), victim...) }}
	if len(g.live) >= minNodes {
		leaver := g.take(1)
		changes = append(changes, func() { g.emit(Stop, leaver...) })
	}
	for _, i := range g.rng.Perm(len(changes)) {
		changes[i]()
		g.waitUpTo(time.Second)
	}
	g.replace(victim)
}

// failTwice fails a second node during or just after the failover of the first.
func (g *generator) failTwice() {
	if missing := 5 - len(g.live); missing > 0 {
		g.start(g.newNames(missing)...)
		g.emit(Settle)
	}
	victims := g.take(2)
	for _, victim := range victims {
		g.emit(oneOf(g.rng, Kill, Vanish), victim)
		g.waitUpTo(3 * time.Second)
	}
	g.replace(victims)
}

// flapDNS drops healthy nodes from DNS for a while.
func (g *generator) flapDNS() {
	names := g.sample(g.upTo(len(g.live)))
	g.emit(Unlist, names...)
	g.waitUpTo(5 * time.Second)
	g.emit(List, names...)
}

func (g *generator) stopCluster() {
	all := g.take(len(g.live))
	g.stopWithin(time.Duration(oneOf(g.rng, 1, 1, 1, 6))*jointStopTime, all)
	g.emit(Drained)
	g.startInStages(all)
}

// crashMany kills several nodes, up to all, of which one may lose its disk. If that one starts
// first and alone, it bootstraps a second cluster, which must merge.
func (g *generator) crashMany() {
	victims := g.take(min(1+g.upTo(len(g.live)), len(g.live)))
	wiped := victims[:g.rng.IntN(2)]
	g.emit(Kill, victims...)
	if len(wiped) > 0 {
		g.emit(Wipe, wiped...)
	}
	g.waitUpTo(3 * time.Second)
	if len(wiped) > 0 && len(g.live) == 0 && g.chance(2) {
		g.emit(Unlist, victims...)
		g.wait(2 * time.Second) // clusters are told apart by the second of their founding
		g.start(wiped...)
		g.emit(Ready)
		g.waitUpTo(time.Second)
		g.start(victims[1:]...)
		g.pass(Idle, mergeTime)
		return
	}
	g.startInStages(victims[len(wiped):])
	g.start(wiped...)
}

// stall pauses or slows down some nodes, possibly during a join or a leave. Some stalls outlast a
// leaver's wait for its handoff, but none its drain deadline.
func (g *generator) stall() {
	names := g.sample(g.upTo(len(g.live)))
	if g.chance(2) {
		g.emit(Pause, names...)
	} else {
		g.Steps = append(g.Steps, Step{Verb: Slow, Duration: g.duration(time.Second), Nodes: names})
	}
	count := len(g.live)
	oneOf(g.rng, func() {}, g.scaleUp, g.scaleDown, g.scaleDown, g.rollOut)()
	if len(g.live) < count && g.chance(2) {
		g.pass(Idle, 12*time.Second)
		g.waitUpTo(3 * time.Second)
	} else {
		g.waitUpTo(8 * time.Second)
	}
	g.emit(Resume, names...)
}

// startInStages starts a random majority of the nodes, often long enough before the rest that it
// has to serve alone.
func (g *generator) startInStages(names []string) {
	names = g.shuffled(names)
	majority := len(names)/2 + 1
	g.start(names[:majority]...)
	if majority < len(names) && !g.chance(3) {
		g.wait(healTime + time.Second)
	}
	g.start(names[majority:]...)
}

// replace restarts dead nodes, or starts others in their place.
func (g *generator) replace(names []string) {
	if !g.State && g.chance(2) {
		g.emit(Unlist, names...)
		names = g.newNames(len(names))
	}
	g.start(names...)
}

func (g *generator) stopWithin(d time.Duration, names []string) {
	for _, name := range names {
		g.waitUpTo(d / time.Duration(len(names)))
		g.emit(Stop, name)
	}
}

func (g *generator) start(names ...string) {
	if len(names) > 0 {
		g.live = append(g.live, names...)
		g.emit(Start, names...)
	}
}

func (g *generator) emit(v Verb, names ...string) {
	g.Steps = append(g.Steps, Step{Verb: v, Nodes: slices.Clone(names)})
}

func (g *generator) pass(v Verb, d time.Duration) {
	g.Steps = append(g.Steps, Step{Verb: v, Duration: d})
}

func (g *generator) wait(d time.Duration) { g.pass(Wait, d) }

func (g *generator) waitUpTo(d time.Duration) { g.wait(g.duration(d)) }

func (g *generator) newNames(count int) (names []string) {
	for range count {
		g.named++
		names = append(names, "n"+strconv.Itoa(g.named))
	}
	return names
}

// take removes random nodes from the live ones.
func (g *generator) take(count int) []string {
	names := g.sample(count)
	g.remove(names)
	return names
}

func (g *generator) remove(names []string) {
	g.live = filter(g.live, func(name string) bool { return !slices.Contains(names, name) })
}

func (g *generator) takeOldest(count int) (names []string) {
	names, g.live = g.live[:count], g.live[count:]
	return names
}

func (g *generator) sample(count int) []string { return g.shuffled(g.live)[:count] }

func (g *generator) shuffled(names []string) []string {
	names = slices.Clone(names)
	g.rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

// chance is true once in n calls.
func (g *generator) chance(n int) bool { return g.rng.IntN(n) == 0 }

// upTo returns a number from 1 to n.
func (g *generator) upTo(n int) int { return 1 + g.rng.IntN(n) }

func (g *generator) duration(longest time.Duration) time.Duration {
	return time.Duration(g.upTo(int(longest.Milliseconds()))) * time.Millisecond
}

package scenario

import (
	"slices"
	"strconv"
	"time"
)

// deploymentShare is the inverse of the share of seeds whose scripts are deployments.
const deploymentShare = 5

// A deployment generates the releases of a Kubernetes Deployment with the default strategy: a
// quarter of its pods may be surplus, and a quarter unavailable.
type deployment struct {
	*generator
	replicas int
	release  string // the prefix of the pods that are wanted
}

// deployments emits a stateless cluster, and two releases that go wrong.
func (g *generator) deployments() {
	d := deployment{generator: g, replicas: oneOf(g.rng, 4, 4, 5, 6)}
	if g.chance(2) {
		g.Auto = oneOf(g.rng, 3, 5, 7, 7)
		d.replicas = oneOf(g.rng, 4, 5, 8, g.Auto+5)
	}
	d.release = d.newRelease()
	for _, count := range []int{min(g.Auto, d.replicas), d.replicas} { // pods that start together all hold
		if pods := d.newPods(d.release, count-len(g.live)); len(pods) > 0 {
			g.start(pods...)
			g.emit(Settle)
		}
	}
	for range 2 {
		g.waitUpTo(time.Second)
		oneOf(g.rng, d.crashRelease, d.crashRelease, d.rollBack, d.loseHostMidway)()
		g.emit(Settle)
	}
}

// crashRelease crashes the first wave of a release, possibly in a loop, and then rolls it back.
func (d *deployment) crashRelease() {
	wave := d.startWave(d.newRelease(), d.shuffled(d.live))
	for restarts := d.rng.IntN(3); ; restarts-- {
		if d.chance(3) {
			d.waitUpTo(3 * time.Second)
		} else {
			d.emit(Ready)
		}
		d.crashWithin(oneOf(d.rng, 0, 0, 100*time.Millisecond, time.Second), wave)
		d.waitUpTo(3 * time.Second)
		if restarts == 0 {
			break
		}
		d.startWithin(wave)
	}
	d.emit(Unlist, wave...)
	d.start(d.newPods(d.release, d.replicas-len(d.live))...)
}

// rollBack replaces the first wave of a release with pods of the previous one.
func (d *deployment) rollBack() {
	wave := d.startWave(d.newRelease(), d.shuffled(d.live))
	if d.chance(2) {
		d.emit(Ready)
	}
	d.waitUpTo(2 * time.Second)
	d.rollTo(d.release, wave)
}

// loseHostMidway fails the host of a pod during the first wave. The rollout continues.
func (d *deployment) loseHostMidway() {
	d.release = d.newRelease()
	old := slices.Clone(d.live) // the holders first, so that many leave together
	d.startWave(d.release, old)
	d.waitUpTo(3 * time.Second)
	victim := d.take(1)
	d.emit(Vanish, victim...)
	d.waitUpTo(4 * time.Second)
	d.emit(Unlist, victim...)
	d.emit(Ready)
	d.rollTo(d.release, old)
}

// rollTo replaces those of the old pods that are live, one wave after another.
func (d *deployment) rollTo(release string, old []string) {
	for {
		if old = filter(old, func(name string) bool { return slices.Contains(d.live, name) }); len(old) == 0 {
			return
		}
		d.startWave(release, old)
		d.emit(Ready)
	}
}

// startWave stops the first of the old pods, and starts as many new ones as the strategy permits.
func (d *deployment) startWave(release string, old []string) []string {
	unavailable, surge := d.replicas/4, (d.replicas+3)/4
	leavers := old[:min(len(old), max(0, len(d.live)-d.replicas+unavailable))]
	d.remove(leavers)
	updated := len(d.live) - (len(old) - len(leavers))
	wave := d.newPods(release, min(d.replicas+surge-len(d.live), d.replicas-updated))
	if len(leavers) > 0 {
		d.emit(Stop, leavers...)
	}
	d.startWithin(wave)
	return wave
}

// startWithin starts pods together, or a little apart, so that they hand partitions to each other.
func (d *deployment) startWithin(pods []string) {
	if d.chance(2) {
		d.start(pods...)
		return
	}
	for _, name := range pods {
		d.waitUpTo(500 * time.Millisecond)
		d.start(name)
	}
}

func (d *deployment) crashWithin(spread time.Duration, pods []string) {
	d.remove(pods)
	if spread == 0 {
		d.emit(Kill, pods...)
		return
	}
	for _, name := range d.shuffled(pods) {
		d.waitUpTo(spread / time.Duration(len(pods)))
		d.emit(Kill, name)
	}
}

func (d *deployment) newRelease() string { return d.uniqueWord() }

// newPods returns names that sort together with those of their release, but not by age.
func (d *deployment) newPods(release string, count int) (names []string) {
	for range count {
		names = append(names, release+"-"+d.uniqueWord())
	}
	return names
}

func (d *deployment) uniqueWord() string {
	d.named++
	return string(rune('a'+d.rng.IntN(26))) + strconv.Itoa(d.named)
}

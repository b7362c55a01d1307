package scenario

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/ring"
)

const (
	// The default ring would dominate the CPU time.
	partitions, virtualNodes = 64, 16

	// tick is the interval between checks, and between observations.
	tick = 40 * time.Millisecond

	// maxWait bounds a command's wait for the cluster. It exceeds the drain deadlines.
	maxWait = 30 * time.Second
)

// Run plays a script on simulated time. Then it ends all faults, restores a quorum, lets the cluster
// settle, and reads every key. Nodes and events are logged to log.
//
// It fails t only if it cannot start a node. Goroutine order and gossip's random choices differ
// between runs, and so do their histories.
func Run(t *testing.T, s Script, log *slog.Logger) *History {
	h := &History{Setup: s.Setup, Placements: map[string][]Placement{}}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(24 * time.Hour) // a bubble begins at the instant from which the core counts its eras
		r := &runner{
			history: h, log: log, dir: t.TempDir(), net: clustertest.NewNet(1), latest: map[string]*process{},
			addresses: addressList{byName: map[string]string{}},
			load:      newLoad(),
		}
		for _, k := range slices.Concat(r.load.classes...) {
			r.samples = append(r.samples, keySample{key: k.Key, partition: partitionOf(k.Key)})
		}
		defer r.close()
		r.net.SetLatency(s.Latency)
		for _, step := range s.Steps {
			if err := r.play(step); err != nil {
				t.Fatalf("%v: %v", step, err)
			}
		}
		if err := r.finish(); err != nil {
			t.Fatal(err)
		}
	})
	return h
}

// A runner is the operator, the network and the load balancer of one run.
type runner struct {
	history   *History
	log       *slog.Logger
	dir       string
	net       *clustertest.Net
	addresses addressList
	latest    map[string]*process // by name, alive or not
	alive     []*process
	load      *load
	samples   []keySample // by key
	isLoaded  bool        // the cluster has formed, so checks are sent
	isSplit   bool        // the network partition spares the links of gateways
	nextProbe time.Duration
	reached   []Verb // the observations about the whole cluster that hold now
}

func (r *runner) play(s Step) error {
	switch s.Verb {
	case Wait:
		r.wait(s.Duration)
	case Idle:
		for d := s.Duration; d > 0; d -= tick {
			r.advance(min(d, tick))
		}
	case Ready:
		r.await(s.Verb, func() bool {
			return !slices.ContainsFunc(r.reachable(), func(p *process) bool { return !p.isLeaving() && !p.isServing() })
		})
	case Drained:
		r.await(s.Verb, func() bool { return !slices.ContainsFunc(r.alive, (*process).isLeaving) })
	case Settle:
		r.settle()
	case Heal:
		r.heal()
	case Acquire, Reset:
		if r.isLoaded {
			r.load.startRaces(s.Verb, r.alive)
		}
	case Split:
		r.isSplit, s.Verb = true, Partition
		fallthrough
	default:
		r.sample()
		for _, name := range s.Nodes {
			if err := r.apply(s, name); err != nil {
				return err
			}
		}
		r.cutNetwork()
	}
	return nil
}

// apply carries out a command for one node.
func (r *runner) apply(s Step, name string) (err error) {
	p := r.latest[name]
	switch isAlive := slices.Contains(r.alive, p); {
	case s.Verb == Start:
		err = r.start(name)
	case s.Verb == Vanish:
		p.hasVanished = true
		r.net.Vanish(p.host)
		err = r.apply(Step{Verb: Kill}, name)
	case s.Verb == Wipe:
		<-p.ended
		err = os.RemoveAll(filepath.Join(r.dir, name))
	case s.Verb == List:
		r.addresses.add(p)
	case s.Verb == Unlist:
		r.addresses.remove(p)
	case !isAlive: // a stopped node may have exited already
		return nil
	case s.Verb == Stop:
		p.stop(r.history.Auto > 0)
	case s.Verb == Kill:
		r.kill(p)
	case s.Verb == Pause:
		p.isPaused = true
		r.net.Freeze(p.host)
	case s.Verb == Slow:
		r.net.SetDelay(p.host, s.Duration)
	case s.Verb == Resume:
		r.resume(p)
	case s.Verb == Partition:
		p.isCutOff = true
	}
	r.reached = nil
	r.record(s.Verb, name, "")
	r.history.Events[len(r.history.Events)-1].Delay = s.Duration
	return err
}

// start runs a node, once its previous process has exited. Like a pod, a node that uses DNS gets a
// new address each time.
func (r *runner) start(name string) error {
	host, old := r.net.Host(), r.latest[name]
	if old != nil {
		if !r.await(Start, func() bool { return isClosed(old.killed) && isClosed(old.ended) }) {
			return fmt.Errorf("the previous process of %s has not exited", name)
		}
		if !r.history.DNS && !old.hasVanished && !old.isCutOff {
			host = old.host
		}
		r.addresses.remove(old)
	}
	if old == nil {
		r.history.Nodes = append(r.history.Nodes, name)
	}
	time.Sleep(time.Millisecond) // start times order the nodes
	p, err := launch(r.net, host, r.configure(name))
	if err != nil {
		return err
	}
	r.addresses.add(p)
	r.latest[name], r.alive = p, append(r.alive, p)
	return nil
}

func (r *runner) configure(name string) cluster.Config {
	c := cluster.Config{Name: name, Logger: r.log, Ring: ring.Params{Partitions: partitions, VirtualNodes: virtualNodes}}
	if r.history.DNS {
		c.FindSeeds = func(context.Context) ([]string, error) { return r.addresses.all(), nil }
	} else {
		c.Seeds = r.addresses.all()
	}
	if hasGatewayRole(name) {
		c.Role = cluster.RoleGateway
		return c
	}
	if r.history.Auto > 0 {
		c.Role, c.Holders, c.Embedded, c.AloneAfter = cluster.RoleAuto, r.history.Auto, true, embeddedAloneAfter
	}
	if r.history.State {
		c.StateDir = filepath.Join(r.dir, name)
	}
	return c
}

func (r *runner) kill(p *process) {
	p.kill(r.net)
	r.alive = filter(r.alive, func(o *process) bool { return o != p })
}

func (r *runner) resume(p *process) {
	p.isPaused = false
	r.net.SetDelay(p.host, 0)
	r.net.Thaw(p.host)
}

// cutNetwork separates the partitioned hosts from all others.
func (r *runner) cutNetwork() {
	hosts := map[bool][]string{}
	for _, p := range r.latest {
		if !r.isSplit || !hasGatewayRole(p.name) {
			hosts[p.isCutOff] = append(hosts[p.isCutOff], p.host)
		}
	}
	r.net.Cut(hosts[true], hosts[false])
}

func (r *runner) heal() {
	for _, p := range r.latest {
		if p.isCutOff {
			p.isCutOff, r.reached = false, nil
			r.record(Heal, p.name, "")
		}
	}
	r.isSplit = false
	r.net.Heal()
}

// settle starts the load when the cluster has first formed.
func (r *runner) settle() bool {
	isSettled := len(r.reachable()) > 0 && r.await(Settle, func() bool { return slices.Contains(r.reached, replicated) })
	if isSettled && !r.isLoaded {
		r.isLoaded = true
		r.load.sweep(r.reachable(), false)
		r.wait(2 * tick) // for asynchronous replication
	}
	return isSettled
}

// finish ends all faults. The cluster first gets the chance to recover by itself, which it must if
// it has a quorum. After the operator's repairs, it must in any case.
func (r *runner) finish() error {
	r.heal()
	for _, p := range r.alive {
		r.resume(p)
		r.record(Resume, p.name, "")
	}
	r.reached = nil
	r.settle()
	if err := r.restoreQuorum(); err != nil {
		return err
	}
	r.record(restored, "", "")
	if r.reached = nil; !r.settle() {
		return nil
	}
	// Refunds and returning copies are due by then, and cached denials last a second.
	m := newModel(r.history)
	for end := max(r.now()+time.Second, m.quietAt()); r.now() < end; {
		r.load.followUp(r.alive, math.MaxInt)
		r.advance(5 * tick)
	}
	// Strict keys wait for the copies of dead members, which are only silent.
	isUnknown := func(s keySample) bool { return s.IsUnknown && r.now()-s.ColdSince <= recoveryWait }
	for slices.ContainsFunc(r.samples, isUnknown) {
		r.advance(time.Second)
	}
	r.load.pending.Wait()
	r.load.sweep(r.alive, true)
	r.load.readRaces(filter(r.alive, (*process).isServing))
	r.sample()
	r.countRecords()
	return nil
}

// restoreQuorum forgets the dead members, or restarts them all if no holder is left.
func (r *runner) restoreQuorum() error {
	if !slices.ContainsFunc(r.alive, func(p *process) bool { return !hasGatewayRole(p.name) }) {
		return r.play(Step{Verb: Start, Nodes: filter(r.history.Nodes, func(name string) bool { return !hasGatewayRole(name) })})
	}
	for _, p := range r.alive {
		if missing := p.node.Status().Missing; len(missing) > 0 {
			if err := p.node.Forget(context.Background(), missing, true); err != nil {
				r.log.Info("scenario could not forget members", "node", p.name, "err", err) // harmless if the cluster settles
			}
		}
	}
	return nil
}

func (r *runner) close() {
	for _, p := range r.alive {
		r.kill(p)
	}
	r.load.pending.Wait()
	r.history.Calls, r.history.Races = r.load.calls, r.load.races
	time.Sleep(3 * time.Minute) // for the last probes and dials
}

func (r *runner) now() time.Duration { return time.Since(r.load.began) }

func (r *runner) record(v Verb, node, detail string) {
	r.log.Info("scenario event", "event", v, "node", node)
	r.history.Events = append(r.history.Events, Event{At: r.now(), Verb: v, Node: node, Detail: detail})
}

// wait lets time pass under load.
func (r *runner) wait(d time.Duration) {
	for ; d > 0; d -= tick {
		if serving := filter(r.alive, (*process).isServing); r.isLoaded && len(serving) > 0 {
			r.probe(serving)
			r.load.sendRandom(serving)
			r.load.advanceRaces(serving)
		}
		r.advance(min(d, tick))
	}
}

func (r *runner) advance(d time.Duration) {
	// A mark may be cleared before the next tick, but only after it has released waiting checks.
	for timer := time.After(d); timer != nil; r.sample() {
		select {
		case <-r.load.waited:
		case <-timer:
			timer = nil
		}
	}
	r.reap()
	r.observe()
}

// await waits until isDone, and reports whether that happened within maxWait.
func (r *runner) await(v Verb, isDone func() bool) bool {
	for end := r.now() + maxWait; !isDone(); r.wait(tick) {
		if r.now() >= end {
			r.record(stuck, "", fmt.Sprintf("%s timed out after %v:%s", v, maxWait, describe(r.alive)))
			return false
		}
	}
	return true
}

// reap ends the processes that have left or failed.
func (r *runner) reap() {
	for _, p := range r.alive {
		switch {
		case isClosed(p.ended):
			r.record(failed, p.name, fmt.Sprint("Run: ", p.runErr))
		case !isClosed(p.left) || p.isPaused:
			continue
		case errors.Is(p.leaveErr, context.DeadlineExceeded):
			r.record(overdue, p.name, "")
		case p.leaveErr != nil:
			r.record(failed, p.name, fmt.Sprint("Leave: ", p.leaveErr))
		}
		r.kill(p)
		r.addresses.remove(p)
		r.record(exited, p.name, "")
	}
}

// observe records new voters, and progress toward convergence.
func (r *runner) observe() {
	for _, p := range filter(r.alive, func(p *process) bool { return !p.isVoter }) {
		if s := p.node.Status(); s.Deciding && !s.Joining {
			p.isVoter = true
			r.record(admitted, p.name, "")
		}
	}
	if slices.Contains(r.reached, replaced) { // until the next command
		return
	}
	reached := convergence(r.reachable(), r.history.Auto)
	for _, v := range reached[min(len(r.reached), len(reached)):] {
		r.record(v, "", "")
		if v == replicated {
			r.countRecords()
		}
	}
	r.reached = reached
}

func (r *runner) reachable() []*process {
	return filter(r.alive, func(p *process) bool { return !p.isPaused && !p.isCutOff })
}

// filter returns a new slice with the elements that satisfy keep.
func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

// An addressList has the gossip addresses that discovery returns. It is safe for concurrent use.
type addressList struct {
	mu     sync.Mutex
	byName map[string]string // guarded by mu
}

func (l *addressList) add(p *process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byName[p.name] = p.host + gossipPort
}

func (l *addressList) remove(p *process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byName, p.name)
}

func (l *addressList) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Values(l.byName))
}

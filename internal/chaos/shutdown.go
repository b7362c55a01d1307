package chaos

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// A replica that exits without Fleet.Close usually loses no token, because its heirs take over, so
// responses rarely show it. Its peers always notice, and log a warning that an announced departure
// does not cause. Unlike a probe of their ports, reading it requires no address and no secret.

// lossWarning matches package peer's warning about an unannounced exit, in any common log format.
// After an announced one, the same message has the level Debug.
var (
	lossWarning = regexp.MustCompile(`(lost connection|cannot connect) to peer`)
	warnLevel   = regexp.MustCompile(`(?i)warn|wrn`)
)

// handoffWarning comes from the nodes that take over from a replica which announced its exit, but did
// not wait for the handoff.
const handoffWarning = "member exited before its handoff was complete"

// lossWait is how long after a fault its warnings may appear.
const lossWait = 2 * time.Second

// A lossLog has the times at which a replica warned of a lost peer. It is safe for concurrent use.
type lossLog struct {
	mu       sync.Mutex
	times    []time.Time // guarded by mu
	handoffs []time.Time // of handoffWarning; guarded by mu
}

// follow reads the output of r until r exits.
func (r *replica) follow(ctx context.Context) {
	_, _ = r.Log.Find(ctx, func(line string) bool { // nothing matches, so the error is the log's end
		r.losses.observe(line, time.Now())
		return false
	})
}

func (l *lossLog) observe(line string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if strings.Contains(line, handoffWarning) {
		l.handoffs = append(l.handoffs, now)
	} else if lossWarning.MatchString(line) && warnLevel.MatchString(line) {
		l.times = append(l.times, now)
	}
}

// warnedBetween reports whether the replica warned of a lost peer, and of an incomplete handoff.
func (l *lossLog) warnedBetween(from, to time.Time) (ofLoss, ofHandoff bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isBetween := func(t time.Time) bool { return !t.Before(from) && t.Before(to) }
	return slices.ContainsFunc(l.times, isBetween), slices.ContainsFunc(l.handoffs, isBetween)
}

// A shutdown is a replica's exit on SIGTERM.
type shutdown struct {
	name             string
	signaled, exited time.Time
	peers            []*lossLog // of the replicas that were ready throughout
}

// A disruption is a kill or a pause, which causes the same warnings as an abrupt shutdown.
type disruption struct {
	name     string
	from, to time.Time // to is zero while it lasts
}

func (s *service) beginDisruption(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disruptions = append(s.disruptions, disruption{name: name, from: time.Now()})
}

// endDisruption ends all disruptions of a replica, because a kill also ends its pause.
func (s *service) endDisruption(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.disruptions {
		if d := &s.disruptions[i]; d.name == name && d.to.IsZero() {
			d.to = time.Now()
		}
	}
}

// wasAbrupt reports whether the handoff was incomplete, or most peers warned of the exit. A single one may
// only have missed the announcement. Warnings that a disruption can explain do not count.
func (s shutdown) wasAbrupt(disruptions []disruption) bool {
	until := s.exited.Add(lossWait)
	for _, d := range disruptions {
		if d.from.Before(until) && (d.to.IsZero() || d.to.Add(lossWait).After(s.signaled)) {
			until = d.from
		}
	}
	warned := 0
	for _, peer := range s.peers {
		ofLoss, ofHandoff := peer.warnedBetween(s.signaled, until)
		if ofHandoff {
			return true
		}
		if ofLoss {
			warned++
		}
	}
	return 2*warned > len(s.peers)
}

// abruptShutdowns returns the shutdowns that looked like crashes to the other replicas.
func (s *service) abruptShutdowns() []shutdown {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.shutdowns), func(down shutdown) bool { return !down.wasAbrupt(s.disruptions) })
}

// missingCloses returns the steps in which a replica of s exited without a handoff.
func (r *runner) missingCloses(s *service) (all []Undone) {
	for _, down := range s.abruptShutdowns() {
		all = append(all, r.stepAt(down.signaled).undone(
			down.name+" exited without Fleet.Close, which its peers saw as a crash; handle SIGTERM, and call Close before exiting"))
	}
	return all
}

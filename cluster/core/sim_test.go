package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A sim simulates a cluster in one goroutine. It has the cores of the nodes, a network that delays, loses, repeats and reorders
// messages, a membership that is late and sometimes wrong, clocks that drift, and faults. The seed determines everything that
// happens.
type sim struct {
	rng    *rand.Rand
	kind   scenario
	bug    string        // the planted bug of all nodes and their clients; see package planted
	pace   int           // Config.Pace of all nodes; 0 for the default
	mixed  bool          // some nodes are gateways
	now    time.Duration // the true time
	events events
	order  int
	tables *simTables
	net    network
	cuts   map[[2]ring.Member]bool // broken links, by sender and receiver

	broken   map[[2]ring.Member]*brokenLink
	evidence falseEvidence

	overlap       overlap // only in the scenario overlaps
	hasOverlapped bool

	sets        simVoters
	hasJournals bool
	disks       map[ring.Member]*simDisk
	budgets     []*simBudget
	crashed     []*simNode // the runs that ended without leaving

	nodes   map[ring.Member]*simNode // the last run of each node
	alive   []*simNode               // sorted by name
	keys    []*simKey
	owner   [simPartitions]*simNode // the node that last became the holder
	allLost [simPartitions]bool     // at some time all copies of the partition were lost at once

	book  simBooks
	gifts simGifts
	fair  simFair

	refusals simRefusals

	saves simSaves
	whole simWholes

	asked, answered, gone, degraded, allowed int
	ids                                      int
	spent                                    int              // requests answered from leases
	serial                                   uint64           // the Serial of the last lending
	charged                                  map[string]int64 // the tokens left after each allowed request, by its ID

	waiting    int           // nodes that waited for their admission until a cut healed
	promoted   int           // gateways that became holders
	faultsOver bool          // there will be no more faults
	openFaults int           // the number of faults that are not over
	renewFirst bool          // the first fault is renewAndKill
	agreed     time.Duration // when all views became the same
	agree      bool
	keepNotes  bool // notes are kept
	notes      []string
	hash       uint64 // a hash of everything that happened
	failure    error
	room       []byte
	decoder    Decoder
}

// A network describes how messages travel.
type network struct {
	delay       time.Duration // the mean time of a message
	spike       float64       // the fraction of messages that take up to 60 times as long
	filling     time.Duration // the largest additional delay of a whole replica
	loss, twice float64
}

const (
	simPartitions = 16
	maxDrift      = 100e-6 // the largest relative error of a clock's speed
	patience      = 250 * time.Millisecond
	tellWait      = 200 * time.Millisecond
	healWait      = 5 * time.Second // once all views are the same, each partition has exactly one holder after this time
)

type event struct {
	at    time.Duration
	order int
	do    func()
}

// events is a heap with the next event at 0.
type events []event

func (e *events) before(i, j int) bool {
	a, b := &(*e)[i], &(*e)[j]
	return a.at < b.at || a.at == b.at && a.order < b.order
}

func (e *events) push(v event) {
	*e = append(*e, v)
	h := *e
	for i := len(h) - 1; i > 0 && h.before(i, (i-1)/2); i = (i - 1) / 2 {
		h[i], h[(i-1)/2] = h[(i-1)/2], h[i]
	}
}

func (e *events) pop() event {
	h := *e
	first, end := h[0], len(h)-1
	h[0], h[end] = h[end], event{}
	h = h[:end]
	for i := 0; ; {
		child := 2*i + 1
		if child >= end {
			break
		}
		if child+1 < end && h.before(child+1, child) {
			child++
		}
		if !h.before(child, i) {
			break
		}
		h[i], h[child] = h[child], h[i]
		i = child
	}
	*e = h
	return first
}

// after schedules a function to run when the time d has passed.
func (s *sim) after(d time.Duration, do func()) {
	s.order++
	s.events.push(event{s.now + d, s.order, do})
}

// run lets time pass until the given time, or until isCalm returns true.
func (s *sim) run(until time.Duration) {
	for len(s.events) > 0 && s.failure == nil && !s.isCalm() {
		e := s.events.pop()
		if e.at > until {
			break
		}
		s.now = e.at
		e.do()
	}
}

// isCalm reports whether the simulation can end: all faults are over, and the promises that must hold then have been checked for
// long enough.
func (s *sim) isCalm() bool {
	return s.faultsOver && s.openFaults == 0 && s.agree && s.now > s.agreed+healWait+time.Second
}

func (s *sim) fail(format string, args ...any) {
	if s.failure == nil {
		s.failure = fmt.Errorf("at %v: %s", s.now, fmt.Sprintf(format, args...))
	}
}

// note adds a line to the story, which TestSim prints for a single seed, and to the hash.
func (s *sim) note(format string, args ...any) {
	s.hashIn(uint64(len(format)), uint64(s.now))
	if s.keepNotes {
		s.notes = append(s.notes, fmt.Sprintf("%8v %s", s.now.Round(time.Millisecond), fmt.Sprintf(format, args...)))
	}
}

// hashIn adds values that describe an event to the hash.
func (s *sim) hashIn(what ...uint64) {
	for _, x := range what {
		s.hash = (s.hash ^ x) * 0x9E3779B97F4A7C15
		s.hash ^= s.hash >> 29
	}
}

// clock returns the time on n's clock.
func (s *sim) clock(n *simNode) bucket.Instant {
	return bucket.Instant(float64(s.now-n.born)*(1+n.drift)) + bucket.Instant(time.Second)
}

// pick returns a random element of the slice.
func pick[T any](s *sim, of []T) T { return of[s.rng.IntN(len(of))] }

// randomTime returns a duration less than d.
func (s *sim) randomTime(d time.Duration) time.Duration { return time.Duration(s.rng.Int64N(int64(d))) }

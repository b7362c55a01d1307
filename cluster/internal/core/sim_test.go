package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A sim is a deterministic, single-goroutine cluster simulation. Its network delays, drops,
// duplicates and reorders messages, its membership lags and errs, and its clocks drift.
type sim struct {
	rng         *rand.Rand
	kind        scenario
	bug         string // see package planted
	pace        int    // Config.MoveRate
	sizes       transferSizes
	hasGateways bool
	now         time.Duration // the true time
	events      events
	order       int
	tables      *simTables
	net         network
	blocked     map[[2]ring.Member]bool // by sender and receiver

	broken   map[[2]ring.Member]*brokenLink
	evidence falseEvidence

	overlap       overlap // only in the scenario overlaps
	hasOverlapped bool
	slowness      simSlowness

	sets        simVoters
	hasJournals bool
	disks       map[ring.Member]*simDisk
	budgets     []*simBudget
	crashed     []*simNode

	nodes   map[ring.Member]*simNode // latest incarnations
	alive   []*simNode               // sorted by name
	keys    []*simKey
	started []*simNode // all incarnations
	parts   [simPartitions]simPartition
	stamps  stamp

	excuses         excuseCounts
	lastFaultChange time.Duration
	losslessFrom    time.Duration // when random loss ends

	reservations simReservations
	refunds      simRefunds

	suspicions int // ongoing false failure detections

	saves simSaves
	multi simMultiChecks

	requests, responses, abandoned, degraded, allowed int
	ids                                               int
	leaseHits                                         int
	serial                                            uint64           // of the last lease request
	charged                                           map[string]int64 // remaining tokens, by request ID

	handoffs, splitHandoffs int // accepted messages, and those that left a partition half received

	waiting     int  // joiners that waited for the network to heal
	promoted    int  // gateways that became holders
	isLoadOver  bool // clients only finish what they have begun
	faultsOver  bool // no further faults begin
	openFaults  int
	growFirst   bool // the first fault is growAndKillOld
	convergedAt time.Duration
	isConverged bool
	keepTrace   bool
	traceLines  []string
	hash        uint64 // of all events
	failure     error
	buf         []byte
	decoder     Decoder
}

type network struct {
	delay           time.Duration // mean latency
	spike           float64       // fraction of messages up to 60 times slower
	replicaDelay    time.Duration // maximum extra latency of a full replica
	loss, duplicate float64
}

const (
	simPartitions  = 16
	maxDrift       = 100e-6 // relative clock rate error
	requestTimeout = 250 * time.Millisecond
	messageTimeout = 200 * time.Millisecond
	healWait       = 5 * time.Second // from view convergence until every partition has one holder
)

type event struct {
	at    time.Duration
	order int
	do    func()
}

// events is a min-heap.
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

func (s *sim) after(d time.Duration, do func()) {
	s.order++
	s.events.push(event{s.now + d, s.order, do})
}

func (s *sim) runUntil(isDone func() bool) {
	for s.failure == nil && !isDone() {
		e := s.events.pop()
		s.now = e.at
		e.do()
	}
}

func (s *sim) fail(format string, args ...any) {
	if s.failure == nil {
		s.failure = fmt.Errorf("at %v: %s", s.now, fmt.Sprintf(format, args...))
	}
}

// trace adds a line to the trace and its hash.
func (s *sim) trace(format string, args ...any) {
	s.hashIn(uint64(len(format)), uint64(s.now))
	if s.keepTrace {
		s.traceLines = append(s.traceLines, fmt.Sprintf("%8v %s", s.now.Round(time.Millisecond), fmt.Sprintf(format, args...)))
	}
}

func (s *sim) hashIn(what ...uint64) {
	for _, x := range what {
		s.hash = (s.hash ^ x) * 0x9E3779B97F4A7C15
		s.hash ^= s.hash >> 29
	}
}

func (s *sim) clock(n *simNode) bucket.Instant {
	return bucket.Instant(float64(s.now-n.born)*(1+n.drift)) + bucket.Instant(time.Second)
}

func pick[T any](s *sim, of []T) T { return of[s.rng.IntN(len(of))] }

// randomTime returns a duration less than d.
func (s *sim) randomTime(d time.Duration) time.Duration { return time.Duration(s.rng.Int64N(int64(d))) }

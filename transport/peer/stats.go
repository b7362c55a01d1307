package peer

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Stats has the counts of a Transport since New.
type Stats struct {
	// Requests that this node sent.
	Batches  uint64 // messages sent
	Requests uint64 // requests in them
	Failed   uint64 // errors, excluding Expired
	Full     uint64 // the part of Failed that found a full queue
	Expired  uint64 // timeouts
	Late     uint64 // responses to finished requests
	Opened   uint64 // streams, including reconnects
	Peers    []LinkStats

	MaxQueue int // Config.MaxQueue

	// Requests that this node served.
	Streams        int    // open now
	Refused        uint64 // rejected connections and streams
	BatchesServed  uint64
	RequestsServed uint64 // requests in them, including Invalid
	Invalid        uint64 // malformed requests
}

// LinkStats describes one lane (traffic class) to a peer. Unused lanes other than
// protocol.LaneChecks are omitted.
type LinkStats struct {
	ID        ring.Member
	Addr      string
	Lane      protocol.Lane
	IsControl bool   // carries control messages, not checks
	State     string // idle, opening, open, lost or closed
	Silent    bool   // requests fail fast after timeouts
	Queue     int    // queued requests

	RoundTrips Histogram // batch round trips, in seconds
	Batches    Histogram // requests in a batch
}

// Stats returns a non-atomic snapshot of the counts.
func (t *Transport) Stats() Stats {
	c := &t.count
	s := Stats{
		Batches: c.batches.Load(), Requests: c.requests.Load(), Failed: c.failed.Load(), Expired: c.expired.Load(),
		Late: c.late.Load(), Opened: c.opened.Load(), Full: c.full.Load(), MaxQueue: t.cfg.MaxQueue,
		Streams: int(c.streams.Load()), Refused: c.rejected.Load(), BatchesServed: c.batchesServed.Load(),
		RequestsServed: c.requestsServed.Load(), Invalid: c.invalid.Load(),
	}
	for _, l := range *t.links.Load() {
		if st := l.stats(); l.lane == protocol.LaneChecks || st.State != idle.String() {
			s.Peers = append(s.Peers, st)
		}
	}
	return s
}

func (l *link) stats() LinkStats {
	l.mu.Lock()
	defer l.mu.Unlock()
	return LinkStats{
		ID: l.id, Addr: l.addr, Lane: l.lane, IsControl: l.lane == protocol.LaneHeartbeats || l.lane == protocol.LaneMoves,
		State: l.state.String(), Silent: l.silent && !l.keepsLateRequests(l.t.now()), Queue: l.queue.n,
		RoundTrips: l.rtts.read(), Batches: l.batches.read(),
	}
}

// counters change once per batch or less often, so their cost is negligible.
type counters struct {
	batches, requests, failed, full, expired, late, opened atomic.Uint64

	streams, tunnels                                 atomic.Int64
	rejected, batchesServed, requestsServed, invalid atomic.Uint64
}

func (c *counters) countServed(r *responder) {
	c.batchesServed.Add(1)
	c.requestsServed.Add(uint64(len(r.frame.requests)))
	c.invalid.Add(uint64(len(r.bad)))
}

// peerErrorLog limits peer warnings to one per second, counting the omitted ones.
type peerErrorLog struct {
	mu      sync.Mutex
	last    instant // guarded by mu
	omitted int     // guarded by mu
}

func (t *Transport) logPeerError(msg, who string, err error) {
	c, now := &t.peerErrorLog, t.now()
	c.mu.Lock()
	if c.last > 0 && now-c.last < time.Second {
		c.omitted++
		c.mu.Unlock()
		return
	}
	omitted := c.omitted
	c.last, c.omitted = max(now, 1), 0
	c.mu.Unlock()
	if omitted > 0 {
		err = fmt.Errorf("%w, and %d others before it", err, omitted)
	}
	t.cfg.Logger.Warn(msg, "peer", who, "err", err) //nolint:sloglint // callers pass constants
}

// A Histogram counts observed sizes in buckets.
type Histogram struct {
	Bounds []float64 // ascending upper bounds; the last bucket has none
	Counts []uint64  // not cumulative; one more than Bounds
	Sum    float64
}

// Count returns the number of observations.
func (h Histogram) Count() (all uint64) {
	for _, n := range h.Counts {
		all += n
	}
	return all
}

// rttBounds, in seconds, range from loopback to the maximum timeout.
func rttBounds() []float64 {
	return []float64{50e-6, 100e-6, 200e-6, 500e-6, 1e-3, 2e-3, 5e-3, 10e-3, 20e-3, 50e-3, 100e-3, 200e-3, 500e-3}
}

func batchBounds() []float64 { return []float64{1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024} }

// An atomicHistogram costs a few nanoseconds per add.
type atomicHistogram struct {
	bounds []float64
	unit   float64 // scale of sum
	counts []atomic.Uint64
	sum    atomic.Uint64 // an integer, for atomic adds
}

func newAtomicHistogram(bounds []float64, unit float64) *atomicHistogram {
	return &atomicHistogram{bounds: bounds, unit: unit, counts: make([]atomic.Uint64, len(bounds)+1)}
}

// add records a nonnegative multiple of s.unit.
func (s *atomicHistogram) add(units int64) {
	i, _ := slices.BinarySearch(s.bounds, float64(units)*s.unit)
	s.counts[i].Add(1)
	s.sum.Add(uint64(units))
}

// read returns the histogram. Its sum may include sizes that its counts do not.
func (s *atomicHistogram) read() Histogram {
	h := Histogram{Bounds: s.bounds, Counts: make([]uint64, len(s.counts))}
	for i := range s.counts {
		h.Counts[i] = s.counts[i].Load()
	}
	h.Sum = float64(s.sum.Load()) * s.unit
	return h
}

func newRTTHistogram() *atomicHistogram {
	return newAtomicHistogram(rttBounds(), float64(time.Nanosecond)/float64(time.Second))
}
func newBatchHistogram() *atomicHistogram { return newAtomicHistogram(batchBounds(), 1) }

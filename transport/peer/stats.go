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
	Batches uint64 // messages of requests that were sent; Asks / Batches shows how well requests share messages
	Asks    uint64 // requests in them
	Failed  uint64 // requests that ended with an error, except those in Expired
	Full    uint64 // the part of Failed that found a full queue
	Expired uint64 // requests that were not answered in time
	Late    uint64 // responses to requests that were done already
	Opened  uint64 // streams that were opened, the first and each that replaced a broken one
	Peers   []LinkStats

	MaxQueue int // Config.MaxQueue

	// Requests that this node served.
	Streams         int    // open now
	Refused         uint64 // connections and streams that were rejected
	BatchesAnswered uint64
	AsksAnswered    uint64 // requests in them, including Invalid
	Invalid         uint64 // requests that could not be decoded
}

// LinkStats is the current state of a link to one peer. A peer has a link for protocol.LaneChecks,
// and one for each other lane that was used.
type LinkStats struct {
	ID     ring.Member
	Addr   string
	Lane   protocol.Lane
	Tells  bool   // the link carries requests with a Body, not checks
	State  string // idle, opening, open, lost or closed
	Silent bool   // requests end immediately because the peer has not answered older ones
	Queue  int    // requests that wait to be sent

	Trips   Histogram // seconds from sending a batch of requests until all of them were answered
	Batches Histogram // requests in a batch
}

// Stats returns the current counts. They are read one after the other, so they may not match exactly.
func (t *Transport) Stats() Stats {
	c := &t.count
	s := Stats{
		Batches: c.batches.Load(), Asks: c.asks.Load(), Failed: c.failed.Load(), Expired: c.expired.Load(),
		Late: c.late.Load(), Opened: c.opened.Load(), Full: c.full.Load(), MaxQueue: t.cfg.MaxQueue,
		Streams: int(c.streams.Load()), Refused: c.refused.Load(), BatchesAnswered: c.batchesAnswered.Load(),
		AsksAnswered: c.asksAnswered.Load(), Invalid: c.invalid.Load(),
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
		ID: l.id, Addr: l.addr, Lane: l.lane, Tells: l.lane == protocol.LaneHeartbeats || l.lane == protocol.LaneMoves,
		State: l.state.String(), Silent: l.silent && !l.keepsLateAsks(l.t.now()), Queue: l.queue.n,
		Trips: l.trips.read(), Batches: l.batches.read(),
	}
}

// counters change once per batch or less often, so their cost is negligible.
type counters struct {
	batches, asks, failed, full, expired, late, opened atomic.Uint64

	streams, tunnels                                atomic.Int64
	refused, batchesAnswered, asksAnswered, invalid atomic.Uint64
}

func (c *counters) countAnswered(r *responder) {
	c.batchesAnswered.Add(1)
	c.asksAnswered.Add(uint64(len(r.frame.asks)))
	c.invalid.Add(uint64(len(r.bad)))
}

// peerErrorLog limits warnings about bad peers to one log line a second, with the number of omitted ones.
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
	Bounds []float64 // the upper bound of each bucket, ascending; the last bucket has none
	Counts []uint64  // the count of each bucket alone; one more than Bounds
	Sum    float64   // the sum of all sizes
}

// Count returns the number of observations.
func (h Histogram) Count() (all uint64) {
	for _, n := range h.Counts {
		all += n
	}
	return all
}

// tripBounds returns the bounds for round trips in seconds. They reach from two processes on one
// machine to the longest time that a request may take.
func tripBounds() []float64 {
	return []float64{50e-6, 100e-6, 200e-6, 500e-6, 1e-3, 2e-3, 5e-3, 10e-3, 20e-3, 50e-3, 100e-3, 200e-3, 500e-3}
}

// batchBounds returns the bounds for the number of requests in a message.
func batchBounds() []float64 { return []float64{1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024} }

// sizes is a Histogram that can be added to concurrently. An addition costs some nanoseconds, once
// per batch.
type sizes struct {
	bounds []float64
	unit   float64 // the size of one unit of sum
	counts []atomic.Uint64
	sum    atomic.Uint64 // in units, because integers can be added atomically
}

func newSizes(bounds []float64, unit float64) *sizes {
	return &sizes{bounds: bounds, unit: unit, counts: make([]atomic.Uint64, len(bounds)+1)}
}

// add records one size, given in multiples of s.unit. It must not be negative.
func (s *sizes) add(units int64) {
	i, _ := slices.BinarySearch(s.bounds, float64(units)*s.unit)
	s.counts[i].Add(1)
	s.sum.Add(uint64(units))
}

// read returns the histogram. Its sum may include sizes that its counts do not.
func (s *sizes) read() Histogram {
	h := Histogram{Bounds: s.bounds, Counts: make([]uint64, len(s.counts))}
	for i := range s.counts {
		h.Counts[i] = s.counts[i].Load()
	}
	h.Sum = float64(s.sum.Load()) * s.unit
	return h
}

func newTrips() *sizes   { return newSizes(tripBounds(), float64(time.Nanosecond)/float64(time.Second)) }
func newBatches() *sizes { return newSizes(batchBounds(), 1) }

package core

import (
	"iter"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// This file splits a partition's state into parcels, and packs those into messages. A full copy or
// full replica is a snapshot of a whole partition.

// A message stays below maxMessageBytes + maxParcelBytes + one entry, half the transport's 256 KiB limit.
const (
	maxParcelEntries  = 256      // buckets, request IDs or reservations
	maxParcelBytes    = 64 << 10 // soft limit
	maxMessageParcels = 256
	maxMessageBytes   = 48 << 10 // soft limit
	maxBulk           = 4        // in-flight handoffs, full replicas and merges per member
)

// transferSizes has the sizes at which a full copy of a partition is split. The simulator lowers
// them, so that its small partitions span several messages, as large ones do.
type transferSizes struct {
	parcelEntries, messageParcels int

	sortsKeys bool // a store exports in random order, and a simulation must be reproducible
}

// exportParcels splits p into one or more parcels, using first as the template.
func (n *Core) exportParcels(now bucket.Instant, p int, buckets *store.Store, first Parcel) (parcels []Parcel) {
	add := func(pl Parcel) {
		pl.Chunk = len(parcels)
		parcels = append(parcels, pl)
	}
	allStates, allIDs, allCaptured := store.CapturePartition(buckets, now, p)
	for _, states := range chunkStates(now, p, buckets, allStates, n.sizes) {
		pl := first
		pl.States = states
		add(pl)
	}
	for ids := range chunkBySize(allIDs, n.sizes.parcelEntries, idSize) {
		pl := first
		pl.IDs = ids
		add(pl)
	}
	// Captured reservations can be exported later, outside the caller's lock.
	for captured := range chunkBySize(allCaptured, n.sizes.parcelEntries, capturedSize) {
		pl := first
		pl.captured = captured
		if !n.DefersExport {
			pl.exportCaptured()
		}
		add(pl)
	}
	if len(parcels) == 0 {
		add(first)
	}
	for i := range parcels {
		parcels[i].Chunks = len(parcels)
	}
	return parcels
}

// exportCaptured fills p.Reserved for readers that do not encode p.
func (p *Parcel) exportCaptured() {
	p.Reserved = slices.Grow(p.Reserved, len(p.captured))
	for i := range p.captured {
		p.Reserved = append(p.Reserved, p.captured[i].Reserved())
	}
	p.captured = nil
}

// chunkBySize splits a slice into pieces of bounded length and size.
func chunkBySize[T any](all []T, maxEntries int, size func(*T) int) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		for rest := all; len(rest) > 0; {
			chunk := firstChunk(rest, maxEntries, size)
			if !yield(chunk) {
				return
			}
			rest = rest[len(chunk):]
		}
	}
}

func firstChunk[T any](all []T, maxEntries int, size func(*T) int) []T {
	n := 0
	for bytes := 0; n < min(len(all), maxEntries) && bytes < maxParcelBytes; n++ {
		bytes += size(&all[n])
	}
	return all[:n:n]
}

// entryBytes bounds an encoded entry, excluding strings.
const entryBytes = 100

func stateSize(s *store.State) int {
	size := entryBytes + len(s.Key) + len(s.Limit.Zone)
	if s.HasHistory() || s.Limit.HasBan() { // sliding window admissions or ban state
		size += historyBytes + len(s.Steps)
	}
	return size
}

func changeSize(c *store.Change) int {
	size := stateSize(&c.State)
	for i := range c.Reserved {
		size += reservedSize(&c.Reserved[i])
	}
	for i := range c.IDs {
		size += idSize(&c.IDs[i])
	}
	return size
}

func reservedSize(r *store.Reserved) int {
	return entryBytes + len(r.Key) + len(r.ID) + len(r.Limit.Zone)
}

func capturedSize(c *store.Captured) int { return entryBytes + c.StringBytes() }

func idSize(r *store.ChargedID) int {
	return entryBytes + len(r.Key) + len(r.ID) + len(r.Decision.Node)
}

// size bounds p's encoded size.
func (p *Parcel) size() int {
	size := entryBytes
	for i := range p.States {
		size += stateSize(&p.States[i])
	}
	for i := range p.Changes {
		size += changeSize(&p.Changes[i])
	}
	for i := range p.IDs {
		size += idSize(&p.IDs[i])
	}
	for i := range p.captured {
		size += capturedSize(&p.captured[i])
	}
	for i := range p.Reserved {
		size += reservedSize(&p.Reserved[i])
	}
	return size
}

// A packer batches parcels into messages.
type packer struct {
	maxParcels int // per message
	parts      []Parcel
	size       int
	spare      []Parcel // preallocated; may be too small
	pacer      *pacer   // nil for no limit
	flatCost   bool     // each parcel costs parcelCost
	send       func(parts []Parcel)
}

// A pacer is a token bucket of bytes.
type pacer struct {
	left int
	last bucket.Instant // last refill
}

// refill adds rate bytes per second, up to two ticks' worth.
func (a *pacer) refill(now bucket.Instant, rate int, tick time.Duration) {
	ticks := 2 * tick
	of := func(d time.Duration) int { return max(1, int(float64(rate)*d.Seconds())) }
	a.left, a.last = min(a.left+of(min(now.Sub(a.last), ticks)), of(ticks)), now
}

// maxLeavingRate limits a draining node's handoffs per second, so that their work does not delay requests.
const maxLeavingRate = 16384

type pacers struct {
	normal  pacer // see Config.MoveRate
	leaving pacer // see maxLeavingRate
}

func (a *pacers) refill(now bucket.Instant, config *Config) {
	a.normal.refill(now, config.MoveRate, config.Tick)
	a.leaving.refill(now, maxLeavingRate*parcelCost, config.Tick)
}

// allows reports whether budget remains after cost. A message may overdraw it, delaying later ones.
func (a *pacer) allows(cost int) bool { return a == nil || a.left > cost }

func (k *packer) full() bool { return len(k.parts) >= k.maxParcels || k.size >= maxMessageBytes }

func (k *packer) add(parcels ...Parcel) {
	for i := range parcels {
		size := parcels[i].size()
		if k.full() || k.size+size > maxBatchBytes { // one hot key may fill a message
			k.flush()
		}
		if k.parts == nil {
			k.parts = k.spare[:0]
		}
		k.parts = append(k.parts, parcels[i])
		k.size += size
	}
}

// keepTogether starts a new message if parcels would otherwise be split, but fit in one.
func (k *packer) keepTogether(parcels []Parcel) {
	size := 0
	for i := range parcels[1:] { // the last parcel may exceed the limit
		size += parcels[i].size()
	}
	if len(parcels) > k.maxParcels || size >= maxMessageBytes {
		return
	}
	if len(k.parts)+len(parcels) > k.maxParcels || k.size+size >= maxMessageBytes {
		k.flush()
	}
}

// parcelCost is the minimum cost in bytes, since even an empty parcel takes work.
const parcelCost = 1024

func (k *packer) cost() int {
	cost := len(k.parts) * parcelCost
	if k.flatCost {
		return cost
	}
	return max(k.size, cost)
}

func (k *packer) flush() {
	if len(k.parts) > 0 {
		k.send(slices.Clip(k.parts))
		k.spare = k.spare[min(len(k.parts), len(k.spare)):]
		if k.pacer != nil {
			k.pacer.left -= k.cost()
		}
	}
	k.parts, k.size = nil, 0
}

// hasRoom reports whether m may get another queued message. Changes do not count, or they would
// starve the queues of a member that takes maxBulk Ticks to respond.
// m.bulk counts in-flight messages with bucket data, and m.changing those with only changes.
func (m *member) hasRoom() bool { return m.bulk-m.changing < maxBulk }

// hasChanges reports whether m replicates changes. These never share a message with full replicas.
func (m *Message) hasChanges() bool {
	return m.Kind == Replicate && len(m.Parts) > 0 && m.Parts[0].Chunks == 0
}

// drainQueue packs entries until the in-flight limit or the pacer stops it.
func drainQueue[T any](m *member, queue *[]T, k *packer, pack func(T)) {
	for m.hasRoom() && len(*queue) > 0 && k.pacer.allows(0) {
		// Large partitions flush as they go, so full alone might never end this loop.
		for m.hasRoom() && len(*queue) > 0 && !k.full() && k.pacer.allows(k.cost()) {
			next := (*queue)[0]
			*queue = (*queue)[1:]
			pack(next)
		}
		k.flush()
	}
	if len(*queue) == 0 {
		*queue = nil // release the memory of a view change
	}
}

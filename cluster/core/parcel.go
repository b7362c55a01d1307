package core

import (
	"iter"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// cutParcels puts the buckets, request IDs and reservations of p into parcels. The argument first is the template for their other
// fields. There is at least one parcel.
func (n *Core) cutParcels(now bucket.Instant, p int, of *bucket.Store, first Parcel) (parcels []Parcel) {
	add := func(pl Parcel) {
		pl.Chunk = len(parcels)
		parcels = append(parcels, pl)
	}
	for _, states := range chunkStates(now, p, of) {
		pl := first
		pl.States = states
		add(pl)
	}
	for ids := range chunkBySize(of.ExportIDs(now, p), idSize) {
		pl := first
		pl.IDs = ids
		add(pl)
	}
	for captured := range chunkBySize(of.CaptureReserved(now, p), capturedSize) {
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

// exportCaptured fills p.Reserved, for a reader that does not encode p.
func (p *Parcel) exportCaptured() {
	p.Reserved = slices.Grow(p.Reserved, len(p.captured))
	for i := range p.captured {
		p.Reserved = append(p.Reserved, p.captured[i].Reserved())
	}
	p.captured = nil
}

// markLastOfHolder adds a parcel with the mark LastOfHolder to the given ones. The argument first is their template. The mark
// needs a parcel of its own, because the first one may have to say that the partition is cold.
func markLastOfHolder(parcels []Parcel, first Parcel) []Parcel {
	first.LastOfHolder = true
	return appendParcel(parcels, first)
}

// appendParcel adds pl to the parcels of a partition, and corrects their numbers.
func appendParcel(parcels []Parcel, pl Parcel) []Parcel {
	pl.Chunk = len(parcels)
	parcels = append(parcels, pl)
	for i := range parcels {
		parcels[i].Chunks = len(parcels)
	}
	return parcels
}

// markCold records in p, the first parcel of a partition, whether the partition has lost buckets before.
func (p *Parcel) markCold(now bucket.Instant, of *bucket.Store) {
	if since, cold := of.Cold(int(p.Partition)); cold {
		p.Cold, p.ColdFor = true, max(now.Sub(since), 0)
	}
}

// chunkBySize cuts a slice into pieces with a bounded number of entries and a bounded size.
func chunkBySize[T any](all []T, size func(*T) int) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		from, bytes := 0, 0
		for i := range all {
			bytes += size(&all[i])
			if i+1 < len(all) && i+1-from < maxParcelEntries && bytes < maxParcelBytes {
				continue
			}
			if !yield(all[from : i+1 : i+1]) {
				return
			}
			from, bytes = i+1, 0
		}
	}
}

// entryBytes is the largest size of an encoded entry without its strings.
const entryBytes = 100

func stateSize(s *bucket.State) int {
	size := entryBytes + len(s.Key) + len(s.Limit.Zone)
	if s.HasHistory() || s.Limit.HasBan() {
		size += historyBytes + len(s.Steps)
	}
	return size
}

func changeSize(c *bucket.Change) int {
	size := stateSize(&c.State)
	for i := range c.Reserved {
		size += reservedSize(&c.Reserved[i])
	}
	for i := range c.IDs {
		size += idSize(&c.IDs[i])
	}
	return size
}

func reservedSize(r *bucket.Reserved) int {
	return entryBytes + len(r.Key) + len(r.ID) + len(r.Limit.Zone)
}

func capturedSize(c *bucket.Captured) int { return entryBytes + c.StringBytes() }

func idSize(r *bucket.Remembered) int {
	return entryBytes + len(r.Key) + len(r.ID) + len(r.Decision.Node)
}

// size returns an upper bound of the encoded size of p.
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

// A packer collects parcels for a member, and sends a message whenever it is full.
type packer struct {
	parts []Parcel
	size  int
	room  []Parcel // memory for the parcels of the next messages; may be too small
	pace  *pace    // nil for no limit
	light bool     // each parcel costs parcelCost, whatever its size
	send  func(parts []Parcel)
}

// A pace limits the bytes that may be sent before the next Tick.
type pace struct {
	left int
	last bucket.Instant // when it was last refilled
}

// refill adds bytes at the given rate a second for the time since the last refill, up to the bytes for two ticks.
func (a *pace) refill(now bucket.Instant, rate int, tick time.Duration) {
	ticks := 2 * tick
	of := func(d time.Duration) int { return max(1, int(float64(rate)*d.Seconds())) }
	a.left, a.last = min(a.left+of(min(now.Sub(a.last), ticks)), of(ticks)), now
}

// maxLeavingRate is how many partitions a second a leaving node hands over, whatever their size. If it handed over all
// at once, requests would wait for the work that this causes on all nodes.
const maxLeavingRate = 16384

// paces limits how fast this node sends whole partitions.
type paces struct {
	normal  pace // see Config.Pace
	leaving pace // limits the handoffs of this node while it leaves
}

// refill refills both paces.
func (a *paces) refill(now bucket.Instant, config *Config) {
	a.normal.refill(now, config.Pace, config.Tick)
	a.leaving.refill(now, maxLeavingRate*parcelCost, config.Tick)
}

// allows reports whether more parcels may be packed. The argument is the cost of those that are packed already. A message may
// exceed the pace. Then later messages wait longer.
func (a *pace) allows(cost int) bool { return a == nil || a.left > cost }

// full reports whether the next parcel has to go into another message.
func (k *packer) full() bool { return len(k.parts) >= maxMessageParcels || k.size >= maxMessageBytes }

// add packs parcels, and sends the messages that are full.
func (k *packer) add(parcels ...Parcel) {
	for i := range parcels {
		size := parcels[i].size()
		if k.full() || k.size+size > maxBatchBytes { // the changes of one busy key may fill a message
			k.flush()
		}
		if k.parts == nil {
			k.parts = k.room[:0]
		}
		k.parts = append(k.parts, parcels[i])
		k.size += size
	}
}

// keepTogether reports whether the given parcels fit into one message. If so, the next call of add puts them into one.
func (k *packer) keepTogether(parcels []Parcel) bool {
	size := 0
	for i := range parcels[1:] { // a message that is not full takes one more parcel
		size += parcels[i].size()
	}
	if len(parcels) > maxMessageParcels || size >= maxMessageBytes {
		return false
	}
	if len(k.parts)+len(parcels) > maxMessageParcels || k.size+size >= maxMessageBytes {
		k.flush()
	}
	return true
}

// parcelCost is the smallest cost of a parcel in bytes, because even an empty parcel takes work at both ends.
const parcelCost = 1024

// cost returns how many bytes the packed parcels count against the pace.
func (k *packer) cost() int {
	cost := len(k.parts) * parcelCost
	if k.light {
		return cost
	}
	return max(k.size, cost)
}

// flush sends the packed parcels.
func (k *packer) flush() {
	if len(k.parts) > 0 {
		k.send(slices.Clip(k.parts))
		k.room = k.room[min(len(k.parts), len(k.room)):]
		if k.pace != nil {
			k.pace.left -= k.cost()
		}
	}
	k.parts, k.size = nil, 0
}

// hasRoom reports whether this node may send m another message from a queue. Changes do not count, because each Tick sends some.
// If m took maxBulk Ticks to answer, they would never leave room.
func (m *member) hasRoom() bool { return m.bulk-m.changing < maxBulk }

// hasChanges reports whether m brings changes to an heir. Such a message has no whole replica.
func (m *Message) hasChanges() bool {
	return m.Kind == Replicate && len(m.Parts) > 0 && m.Parts[0].Chunks == 0
}

// drainQueue removes entries from a queue of m and calls the function pack for each. It stops when too many messages are under
// way, or when the pace is used up.
func drainQueue[T any](m *member, queue *[]T, k *packer, pack func(T)) {
	for m.hasRoom() && len(*queue) > 0 && k.pace.allows(0) {
		// A large partition fills several messages and leaves the last one partly empty, so full alone might never end this loop.
		for m.hasRoom() && len(*queue) > 0 && !k.full() && k.pace.allows(k.cost()) {
			next := (*queue)[0]
			*queue = (*queue)[1:]
			pack(next)
		}
		k.flush()
	}
}

package core

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// This file is the layout of messages in stored data, formats 1 to 5: varints, and length-prefixed
// strings and lists, in a fixed order. Extra bytes are an error, so it cannot gain a field.

// AppendRecord appends the message to b, encoded for a state file. It omits what only peers need.
func (m *Message) AppendRecord(b []byte) []byte {
	b = append(slices.Grow(b, m.typicalSize()), byte(m.Kind))
	b = binary.AppendUvarint(b, m.Boot)
	epoch, round := m.packed()
	b = binary.AppendUvarint(b, epoch)
	b = binary.AppendUvarint(b, round)
	b = appendPartitions(b, m.Wanted)
	b = appendIncarnations(b, m.MissingVoters)
	b = appendIncarnations(b, m.Exited)
	b = appendIncarnations(b, m.MissingNonVoters)
	b = binary.AppendUvarint(b, uint64(len(m.Parts)))
	var limits limitTable
	for i := range m.Parts {
		b = m.Parts[i].appendRecord(b, &limits)
	}
	return b
}

// ReadRecord is ReadMessage for the output of AppendRecord, in any release's stored data.
func (d *Decoder) ReadRecord(b []byte) (*Message, error) {
	d.scratch.reset()
	c, m := newDecoding(b), new(Message)
	r := &c.r
	r.parcels, r.changes = &d.scratch.parcels, &d.scratch.changes
	m.Kind, m.Boot, m.Epoch, m.Round = Kind(r.byte()), r.uint(), r.uint(), r.uint()
	m.Wanted = r.partitions()
	m.MissingVoters, m.Exited, m.MissingNonVoters = r.incarnations(), r.incarnations(), r.incarnations()
	m.Parts = r.parcels.take(r.count(8))
	for i := range m.Parts {
		r.parcel(&m.Parts[i])
	}
	if m.Kind >= kinds {
		r.fail("kind %d is unknown", m.Kind)
	}
	m.unpack()
	return m, r.finish()
}

func (p *Parcel) appendRecord(b []byte, limits *limitTable) []byte {
	b = binary.AppendUvarint(b, uint64(p.Partition))
	b = binary.AppendUvarint(b, uint64(p.Term))
	b = binary.AppendUvarint(b, p.Round)
	b = binary.AppendUvarint(b, uint64(p.Chunk))
	b = binary.AppendUvarint(b, uint64(p.Chunks))
	b = appendBool(b, p.Cold)
	b = binary.AppendVarint(b, int64(p.ColdFor))
	b = append(b, p.packedFlags())
	states := p.packedStates()
	b = binary.AppendUvarint(b, uint64(len(states)))
	for i := range states {
		b = limits.appendState(b, &states[i])
	}
	b = binary.AppendUvarint(b, uint64(len(p.Changes)))
	for i := range p.Changes {
		b = appendBool(b, p.Changes[i].Replaces)
		b = limits.appendState(b, &p.Changes[i].State)
	}
	b = binary.AppendUvarint(b, uint64(p.countIDs()))
	p.eachID(func(r store.ChargedID) { b = appendRequestID(b, &r) })
	b = binary.AppendUvarint(b, uint64(p.countReserved()))
	p.eachReserved(func(r store.Reserved) { b = limits.appendReservation(b, &r) })
	return b
}

func (r *reader) parcel(p *Parcel) {
	p.Partition = ring.Partition(r.uintUpTo(math.MaxUint16))
	p.Term, p.Round = r.term(), r.uint()
	p.Chunk, p.Chunks = r.uintUpTo(math.MaxInt32), r.uintUpTo(maxChunks)
	p.Cold, p.ColdFor = r.bool(), time.Duration(r.int()) // whether a failover lost buckets, and how long ago
	r.flags(p)
	p.States = readList(r, 4, r.state)
	p.Changes = r.changes.take(r.count(5))
	for i := range p.Changes {
		c := &p.Changes[i]
		c.Partition, c.Replaces = int(p.Partition), r.bool()
		r.state(&c.State)
	}
	p.IDs = readList(r, 11, r.requestID)
	p.Reserved = readList(r, 10, r.reserved)
}

func (l *limitTable) appendState(b []byte, s *store.State) []byte {
	if s.HasHistory() {
		b = appendHistory(appendExtendedText(b, s.Key), s)
	} else {
		b = appendText(b, s.Key)
	}
	b = binary.AppendVarint(b, s.Debt)
	left, lentFor := packState(s)
	b = binary.AppendVarint(b, int64(left))
	b = binary.AppendVarint(b, s.Lent)
	b = binary.AppendVarint(b, int64(lentFor))
	return l.appendLimit(b, &s.Limit)
}

func (r *reader) state(s *store.State) {
	key, hasHistory := r.extendedText(bucket.MaxKey)
	if hasHistory { // sliding window admissions or ban state
		r.history(s)
	}
	s.Key, s.Debt, s.Left = key, r.int(), time.Duration(r.int())
	s.Lent, s.LentFor, s.Limit = r.int(), time.Duration(r.int()), r.limit()
	unpackState(s)
}

func (l *limitTable) appendLimit(b []byte, limit *bucket.Limit) []byte {
	i, named := l.number(limit)
	b = binary.AppendUvarint(b, uint64(i))
	if named {
		return b
	}
	b = binary.AppendVarint(b, limit.Tokens)
	b = binary.AppendVarint(b, int64(limit.Per))
	b = binary.AppendVarint(b, limit.Burst)
	b = binary.AppendVarint(b, limit.Queue)
	b = append(b, byte(limit.Window))
	if limit.Ban == (bucket.Ban{}) {
		return appendText(b, limit.Zone)
	}
	b = binary.AppendVarint(appendExtendedText(b, limit.Zone), int64(limit.Ban.First))
	return binary.AppendVarint(b, int64(limit.Ban.Max))
}

func (r *reader) limit() bucket.Limit {
	i := r.uintUpTo(uint64(len(r.limits)))
	if i < len(r.limits) {
		return r.limits[i]
	}
	l := bucket.Limit{Tokens: r.int(), Per: time.Duration(r.int()), Burst: r.int(), Queue: r.int(), Window: bucket.Window(r.byte())}
	zone, hasBan := r.extendedText(maxZone)
	l.Zone = zone
	if hasBan {
		l.Ban = bucket.Ban{First: time.Duration(r.int()), Max: time.Duration(r.int())}
	}
	r.limits = append(r.limits, l)
	return l
}

// Flags for how a reservation ended.
const (
	isSettled = 1 << iota
	isUndone
)

func (l *limitTable) appendReservation(b []byte, r *store.Reserved) []byte {
	step, maxRefund := packReserved(r)
	if step != 0 {
		b = binary.AppendUvarint(appendExtendedText(b, r.Key), step)
	} else {
		b = appendText(b, r.Key)
	}
	b = appendText(b, r.ID)
	b = l.appendLimit(b, &r.Limit)
	b = binary.AppendVarint(b, r.Cost)
	b = binary.AppendUvarint(b, r.Round)
	b = binary.AppendVarint(b, int64(r.Left))
	b = binary.AppendVarint(b, maxRefund)
	b = binary.AppendVarint(b, r.Debt)
	b = binary.AppendVarint(b, r.Charged)
	ended := byte(0)
	if r.Settled {
		ended |= isSettled
	}
	if r.Canceled {
		ended |= isUndone
	}
	return append(b, ended)
}

// reserved decodes a reservation, cloning its strings because stores retain them.
func (r *reader) reserved(b *store.Reserved) {
	key, hasStep := r.extendedText(bucket.MaxKey)
	if hasStep { // the part of a sliding window that it was charged to
		b.Step = r.uint()
	}
	b.Key, b.ID = strings.Clone(key), strings.Clone(r.text(bucket.MaxID))
	b.Limit = r.limit()
	b.Cost, b.Round, b.Left = r.int(), r.uint(), time.Duration(r.int())
	b.MaxRefund, b.Debt, b.Charged = r.int(), r.int(), r.int()
	ended := r.byte()
	if ended > isSettled|isUndone {
		r.fail("a reservation has the unknown end %d", ended)
	}
	b.Settled, b.Canceled = ended&isSettled != 0, ended&isUndone != 0
	unpackReserved(b)
}

func appendRequestID(b []byte, r *store.ChargedID) []byte {
	b = appendText(b, r.Key)
	b = appendText(b, r.ID)
	b = binary.AppendVarint(b, int64(r.Age))
	d := &r.Decision
	b = appendBool(b, packAllowed(r))
	b = appendBool(b, d.Degraded)
	b = append(b, byte(d.Source))
	b = binary.AppendVarint(b, d.Remaining)
	b = binary.AppendVarint(b, int64(d.RetryAfter))
	b = binary.AppendVarint(b, int64(d.ResetAfter))
	b = binary.AppendVarint(b, int64(d.Delay))
	return appendText(b, d.Node)
}

func (r *reader) requestID(m *store.ChargedID) {
	m.Key, m.ID, m.Age = strings.Clone(r.text(bucket.MaxKey)), strings.Clone(r.text(bucket.MaxID)), time.Duration(r.int())
	d := &m.Decision
	d.Allowed, d.Degraded, d.Source = r.bool(), r.bool(), bucket.Source(r.byte())
	d.Remaining, d.RetryAfter = r.int(), time.Duration(r.int())
	unpackAllowed(m)
	d.ResetAfter, d.Delay, d.Node = time.Duration(r.int()), time.Duration(r.int()), r.text(ring.MaxMember)
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

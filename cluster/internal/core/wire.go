package core

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// Messages have two encodings: tagged fields for peers (wire_fields.go), and a fixed layout for state
// files (statefile.go). This file has what they share.
//
// Generated protobuf code would need a copy of each change.

// taggedMarker begins a message or reply for a peer.
const taggedMarker = 0xf9

// ErrMessage reports an invalid encoding.
var ErrMessage = errors.New("core: not a message")

// Typical sizes of an empty message and of a parcel with one change, for preallocation.
const (
	messageBytes = 64
	parcelBytes  = 64
)

// Append appends the message to b, encoded for a peer.
func (m *Message) Append(b []byte) []byte {
	c := codec{b: append(slices.Grow(b, m.typicalSize()), taggedMarker)}
	c.message(m)
	return c.b
}

func (m *Message) typicalSize() int { return messageBytes + parcelBytes*len(m.Parts) }

// A Decoder reuses memory across messages. The zero value is ready. It is not safe for concurrent use.
type Decoder struct{ scratch scratch }

// ReadMessage decodes the output of Append, without aliasing b. The message is valid until the next
// call of d. Core.Receive retains no reused memory. The error wraps ErrMessage.
func (d *Decoder) ReadMessage(b []byte) (*Message, error) {
	d.scratch.reset()
	c, m := newDecoding(b), new(Message)
	c.r.parcels, c.r.changes = &d.scratch.parcels, &d.scratch.changes
	// In a roll from d8c31b6a, that release may briefly send the layout of state files to a member
	// that has restarted. It repeats what is rejected.
	if !c.r.skipByte(taggedMarker) {
		return nil, ErrMessage
	}
	c.message(m)
	return m, c.r.finish()
}

// Append appends the encoded reply to b.
func (r *Reply) Append(b []byte) []byte {
	c := codec{b: append(b, taggedMarker)}
	c.reply(r)
	return c.b
}

// ReadReply decodes a reply that Append encoded. The error wraps ErrMessage.
func ReadReply(b []byte) (*Reply, error) {
	c, r := newDecoding(b), new(Reply)
	if !c.r.skipByte(taggedMarker) {
		return nil, ErrMessage
	}
	c.reply(r)
	return r, c.r.finish()
}

func appendText(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// appendPartitions uses delta encoding, which is compact for sorted lists.
func appendPartitions(b []byte, ps []ring.Partition) []byte {
	b = binary.AppendUvarint(b, uint64(len(ps)))
	last := ring.Partition(0)
	for _, p := range ps {
		b = binary.AppendVarint(b, int64(p)-int64(last))
		last = p
	}
	return b
}

func appendIncarnations(b []byte, incarnations []Incarnation) []byte {
	b = binary.AppendUvarint(b, uint64(len(incarnations)))
	for _, r := range incarnations {
		b = appendText(b, string(r.ID))
		b = binary.AppendUvarint(b, r.Boot)
		b = binary.AppendUvarint(b, uint64(max(0, r.For.Milliseconds())))
	}
	return b
}

// appendPartitionInfos encodes PartitionInfos, with a dictionary of holder names.
func appendPartitionInfos(b []byte, places []PartitionInfo) []byte {
	b = binary.AppendUvarint(b, uint64(len(places)))
	names := map[ring.Member]int{}
	last := ring.Partition(0)
	for i := range places {
		p := &places[i]
		b = binary.AppendVarint(b, int64(p.Partition)-int64(last))
		last = p.Partition
		b = append(b, byte(p.Status))
		b = binary.AppendUvarint(b, uint64(p.Term))
		b = binary.AppendUvarint(b, uint64(p.Copy))
		number, named := names[p.Holder]
		if named {
			b = binary.AppendUvarint(b, uint64(number))
			continue
		}
		b = binary.AppendUvarint(b, uint64(len(names)))
		names[p.Holder] = len(names)
		b = appendText(b, string(p.Holder))
	}
	return b
}

// A limitTable dictionary-encodes a message's limits.
type limitTable struct {
	few   [4]bucket.Limit // usually enough, and faster than a map
	count int
	more  map[bucket.Limit]int
}

// number interns limit, and reports whether it was already present.
func (l *limitTable) number(limit *bucket.Limit) (int, bool) {
	for i := range min(l.count, len(l.few)) {
		if l.few[i] == *limit {
			return i, true
		}
	}
	i, ok := l.more[*limit]
	if ok {
		return i, true
	}
	i = l.count
	l.count++
	if i < len(l.few) {
		l.few[i] = *limit
		return i, false
	}
	if l.more == nil {
		l.more = map[bucket.Limit]int{}
	}
	l.more[*limit] = i
	return i, false
}

func (p *Parcel) countIDs() int {
	count := len(p.IDs)
	for i := range p.Changes {
		count += len(p.Changes[i].IDs)
	}
	return count
}

// eachID visits the request IDs of p and of its changes.
func (p *Parcel) eachID(visit func(store.ChargedID)) {
	for _, r := range p.IDs {
		visit(r)
	}
	for i := range p.Changes {
		for _, r := range p.Changes[i].IDs {
			visit(r)
		}
	}
}

func (p *Parcel) countReserved() int {
	count := len(p.Reserved) + len(p.captured)
	for i := range p.Changes {
		count += len(p.Changes[i].Reserved)
	}
	return count
}

// eachReserved visits the reservations of p and of its changes. It exports the captured ones.
func (p *Parcel) eachReserved(visit func(store.Reserved)) {
	for i := range p.captured {
		visit(p.captured[i].Reserved())
	}
	for _, r := range p.Reserved {
		visit(r)
	}
	for i := range p.Changes {
		for _, r := range p.Changes[i].Reserved {
			visit(r)
		}
	}
}

package core

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Messages have two encodings. Protocol version 9 has tagged fields (wire_fields.go). Version 8 and
// state files have a fixed layout (v8_layout.go). The first byte tells them apart, and this file has
// what they share.
//
// Generated protobuf code would need a copy of each change.

// taggedProtocol is the first protocol version with tagged fields.
const taggedProtocol = 9

// taggedMarker begins a tagged message or reply. It is no Kind, so a node that was just rolled back
// rejects the message.
const taggedMarker = 0xf9

// ErrMessage reports an invalid encoding.
var ErrMessage = errors.New("core: not a message")

// Typical sizes of an empty message and of a parcel with one change, for preallocation.
const (
	messageBytes = 64
	parcelBytes  = 64
)

// Append appends the encoded message to b. A message for a member uses that Member's Protocol, a
// decoded one keeps its version, and any other has the layout of version 8 and of state files.
func (m *Message) Append(b []byte) []byte {
	b = slices.Grow(b, messageBytes+parcelBytes*len(m.Parts))
	if !m.isTagged {
		return m.appendV8(b, &limitTable{})
	}
	c := codec{b: append(b, taggedMarker)}
	c.message(m)
	return c.b
}

// ReadMessage decodes the output of Append, without aliasing b. The error wraps ErrMessage.
func ReadMessage(b []byte) (*Message, error) { return new(Decoder).ReadMessage(b) }

// A Decoder reuses memory across messages. The zero value is ready. It is not safe for concurrent use.
type Decoder struct{ scratch scratch }

// ReadMessage decodes a message that is valid until the next call. Core.Tell retains no reused memory.
func (d *Decoder) ReadMessage(b []byte) (*Message, error) {
	d.scratch.reset()
	c, m := newDecoding(b), new(Message)
	c.r.parcels, c.r.changes = &d.scratch.parcels, &d.scratch.changes
	m.isTagged = c.r.skipByte(taggedMarker)
	if m.isTagged {
		c.message(m)
	} else {
		c.r.messageV8(m)
	}
	return m, c.r.finish()
}

// Append appends the encoded reply to b, in the protocol version of its message.
func (r *Reply) Append(b []byte) []byte {
	if !r.isTagged {
		return r.appendV8(b)
	}
	c := codec{b: append(b, taggedMarker)}
	c.reply(r)
	return c.b
}

// ReadReply decodes a reply that Append encoded. The error wraps ErrMessage.
func ReadReply(b []byte) (*Reply, error) {
	c, r := newDecoding(b), new(Reply)
	r.isTagged = c.r.skipByte(taggedMarker)
	if r.isTagged {
		c.reply(r)
	} else {
		c.r.replyV8(r)
	}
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

func appendRuns(b []byte, runs []Run) []byte {
	b = binary.AppendUvarint(b, uint64(len(runs)))
	for _, r := range runs {
		b = appendText(b, string(r.ID))
		b = binary.AppendUvarint(b, r.Boot)
		b = binary.AppendUvarint(b, uint64(max(0, r.For.Milliseconds())))
	}
	return b
}

// appendPlaces dictionary-encodes holder names.
func appendPlaces(b []byte, places []Place) []byte {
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

	omitsHistory bool // for older formats: no sliding window admissions (steps) or bans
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
func (p *Parcel) eachID(visit func(bucket.Remembered)) {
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
func (p *Parcel) eachReserved(visit func(bucket.Reserved)) {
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

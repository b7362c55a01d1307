package reconcile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"

	"github.com/noriahq/noria/cluster/internal/varint"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/protocol"
)

// A Message is a request or response that syncs the ledger (overrides and API keys), or, with only
// entries, a frame of the ledger file.
//
// It encodes Flags, Done, entries (key, value, state, stamp, expiry) and spans (two keys, count,
// digest). Numbers are unsigned varints; lists and strings are length-prefixed. Readers ignore
// unknown flags. Tagged fields follow.
type Message struct {
	Flags   Flags
	Entries []ledger.Entry // for the receiver to merge
	Spans   []ledger.Span  // as the sender has them

	// Done is how many requested spans a response covers.
	Done int

	// Flush, with Saving, identifies the awaited write. The next Confirm repeats it, to avoid waiting
	// for later ones.
	Flush int
}

const tagFlush = 1

// Flags qualify a Message.
type Flags uint64

// Request flags.
const (
	Probe   Flags = 1 << iota // both sides send one span of their whole copy
	Confirm                   // queries whether the entries are on disk
)

// Response flags.
const (
	Complete  Flags = 1 << (iota + 2) // the node has synced since startup
	Covers                            // it includes the probed copy
	Leaving                           // it is about to leave
	Saved                             // all its entries are on disk
	Saving                            // it is still writing them
	SaveFails                         // it cannot write them
	Loading                           // its initial sync is running
	Untrusted                         // its copy comes from saved files, and has not synced with a quorum
	Damaged                           // one of those files was damaged
	Awaiting                          // its files name holders for which it still waits
)

// Has reports whether m has the flag.
func (m *Message) Has(f Flags) bool { return m.Flags&f != 0 }

// batchBytes closes a message. One more entry or split still fits protocol.MaxBody.
const batchBytes = 128 << 10

func entrySize(e *ledger.Entry) int { return len(e.Key) + len(e.Value) + 25 }

func spanSize(s *ledger.Span) int { return len(s.From) + len(s.To) + 20 }

// Batches groups entries so that each group fits into a message. A batch is valid until the next one.
func Batches(entries iter.Seq[ledger.Entry]) iter.Seq[[]ledger.Entry] {
	return func(yield func([]ledger.Entry) bool) {
		var batch []ledger.Entry
		size := 0
		for e := range entries {
			if batch, size = append(batch, e), size+entrySize(&e); size >= batchBytes {
				if !yield(batch) {
					return
				}
				batch, size = batch[:0], 0
			}
		}
		if len(batch) > 0 {
			yield(batch)
		}
	}
}

// Encode returns the bytes of m.
func (m *Message) Encode() []byte {
	size := 16
	for i := range m.Entries {
		size += entrySize(&m.Entries[i])
	}
	b := appendNumbers(make([]byte, 0, size), uint64(m.Flags), uint64(m.Done), uint64(len(m.Entries)))
	for _, e := range m.Entries {
		b = appendNumbers(appendText(appendText(b, e.Key), e.Value), uint64(e.State), uint64(e.Stamp), uint64(e.Until))
	}
	b = appendNumbers(b, uint64(len(m.Spans)))
	for _, s := range m.Spans {
		b = appendNumbers(appendText(appendText(b, s.From), s.To), uint64(s.Count), s.Digest)
	}
	if m.Flush != 0 {
		b = protocol.AppendTagged(b, tagFlush, appendNumbers(nil, uint64(m.Flush)))
	}
	return b
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendText(b []byte, s string) []byte { return append(appendNumbers(b, uint64(len(s))), s...) }

var errMalformed = errors.New("malformed ledger message")

// Decode returns the message in b. The message does not use b's memory.
func Decode(b []byte) (Message, error) {
	const maxCount = 1<<31 - 1
	c := varint.Reader[string]{Rest: string(b)}
	m := Message{Flags: Flags(c.Uint()), Done: int(c.UpTo(maxCount))}
	for n := c.Uint(); n > 0 && !c.Failed; n-- {
		m.Entries = append(m.Entries, ledger.Entry{
			Key: c.Prefixed(), Value: c.Prefixed(), State: ledger.State(c.UpTo(uint64(ledger.Final))),
			Stamp: int64(c.Uint()), Until: int64(c.Uint()),
		})
	}
	for n := c.Uint(); n > 0 && !c.Failed; n-- {
		m.Spans = append(m.Spans, ledger.Span{From: c.Prefixed(), To: c.Prefixed(), Count: int(c.UpTo(maxCount)), Digest: c.Uint()})
	}
	err := protocol.ReadTagged(b[len(b)-len(c.Rest):], func(number uint64, value []byte) bool {
		if number != tagFlush {
			return false
		}
		field := varint.Reader[[]byte]{Rest: value}
		m.Flush = int(field.UpTo(maxCount))
		c.Failed = c.Failed || field.Failed
		return true
	})
	if c.Failed {
		return Message{}, errMalformed
	}
	if err != nil {
		return Message{}, fmt.Errorf("ledger message: %w", err)
	}
	return m, nil
}

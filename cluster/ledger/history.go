package ledger

import (
	"encoding/binary"
	"iter"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/noriahq/noria/ring"
)

// A Record is an audit log entry. It contains no secrets.
type Record struct {
	At   time.Time `json:"at"`   // set by the node
	Node string    `json:"node"` // origin of the change; set by the node
	Who  string    `json:"who"`  // admin token name
	Why  string    `json:"why,omitempty"`

	Action string `json:"action"`          // such as set, grant or revoke
	Limit  string `json:"limit,omitempty"` // limit name; "" for API keys
	For    string `json:"for"`             // the callers, such as identity.id=ann
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
}

// Abandoned is the After of a record that follows that of a reset or block which was stopped.
const Abandoned = "abandoned by its caller, and possibly not applied"

// A record's key is historyPrefix, its complemented position (so the newest sorts first) and a
// tie-breaking hash. Its timestamp is Record.At, and its value the length-prefixed strings.
const (
	historyPrefix = "h"
	maxRecords    = 10_000
	maxText       = 1000 // bytes per field
)

func (r *Record) texts() [8]*string {
	return [...]*string{&r.Node, &r.Who, &r.Why, &r.Action, &r.Limit, &r.For, &r.Before, &r.After}
}

func (r *Record) clip() {
	const mark = "…"
	for _, text := range r.texts() {
		if len(*text) > maxText {
			end := maxText - len(mark)
			for end > 0 && !utf8.RuneStart((*text)[end]) {
				end--
			}
			*text = (*text)[:end] + mark
		}
	}
}

func (r *Record) entry(position int64) Entry {
	var value []byte
	for _, text := range r.texts() {
		value = append(binary.LittleEndian.AppendUint16(value, uint16(len(*text))), *text...)
	}
	e := Entry{Value: string(value), Stamp: stampOf(r.At)}
	key := binary.BigEndian.AppendUint64([]byte(historyPrefix), ^uint64(position))
	e.Key = string(binary.BigEndian.AppendUint64(key, ring.Hash(e.Value)+uint64(e.Stamp)))
	return e
}

// recordOf decodes e, ignoring fields from later releases.
func recordOf(e *Entry) Record {
	r, rest := Record{At: time.Unix(0, e.Stamp).UTC()}, e.Value
	for _, text := range r.texts() {
		if len(rest) < 2 {
			break
		}
		end := min(2+int(binary.LittleEndian.Uint16([]byte(rest[:2]))), len(rest))
		*text, rest = rest[2:end], rest[end:]
	}
	return r
}

// nextPosition returns a position after all records in v, regardless of clock skew.
func (v View) nextPosition(stamp int64) int64 {
	for e := range v.Scan(historyPrefix) {
		if key := strings.TrimPrefix(e.Key, historyPrefix); len(key) >= 8 {
			return max(stamp, int64(^binary.BigEndian.Uint64([]byte(key[:8])))+1)
		}
	}
	return stamp
}

func (v View) withHistoryTrimmed() View {
	if v.tally().records <= maxRecords {
		return v
	}
	first, _ := v.content.root.before(historyPrefix)
	var edits []edit
	v.ascend(v.content.root.keyAt(first+maxRecords), historyPrefix, func(e Entry) bool {
		edits = append(edits, edit{Entry: e, drops: true})
		return true
	})
	return v.edited(edits)
}

// History returns the latest 10,000 records, newest first. Fields are truncated to 1,000 bytes.
func (v View) History() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		v.ascend(historyPrefix, historyPrefix, func(e Entry) bool { return yield(recordOf(&e)) })
	}
}

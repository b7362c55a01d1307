package ledger

import (
	"encoding/binary"
	"iter"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/noriahq/noria/ring"
)

// A Record describes one change, for the audit. It has no secrets.
type Record struct {
	At   time.Time `json:"at"`   // set by the node
	Node string    `json:"node"` // the node at which the change was made; set by it
	Who  string    `json:"who"`  // the name of the admin's token
	Why  string    `json:"why,omitempty"`

	Action string `json:"action"`          // such as set, grant or revoke
	Limit  string `json:"limit,omitempty"` // the name of the limit; "" for API keys
	For    string `json:"for"`             // the callers, such as identity.id=ann
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
}

// A record is an entry whose key is historyPrefix, the complement of its position, and a hash that separates records with the same
// position. So the newest record has the least key. Its stamp is Record.At, and its value has the texts, each after its length.
const (
	historyPrefix = "h"
	maxRecords    = 10_000
	maxText       = 1000 // bytes of one text of a record
)

func (r *Record) texts() [8]*string {
	return [...]*string{&r.Node, &r.Who, &r.Why, &r.Action, &r.Limit, &r.For, &r.Before, &r.After}
}

// clip shortens the texts of r to maxText.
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

// entry returns r as an entry at the given position of the history.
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

// recordOf returns the record in e. It ignores further texts, which a later release may add.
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

// nextPosition returns the position of a record that is made at the given stamp. It is after all records in v, whatever the clocks
// of their nodes showed.
func (v View) nextPosition(stamp int64) int64 {
	for e := range v.Scan(historyPrefix) {
		if key := strings.TrimPrefix(e.Key, historyPrefix); len(key) >= 8 {
			return max(stamp, int64(^binary.BigEndian.Uint64([]byte(key[:8])))+1)
		}
	}
	return stamp
}

// withHistoryTrimmed returns v with only the newest maxRecords records.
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

// History returns the records of the latest 10,000 changes, the newest first. Texts of more than 1,000 bytes are cut short.
func (v View) History() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		v.ascend(historyPrefix, historyPrefix, func(e Entry) bool { return yield(recordOf(&e)) })
	}
}

package override

import (
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
)

// An override replaces a limit's amount (its rate or quota), and a grant adds tokens to a quota.
// Each applies to the buckets whose keys match its selector, such as identity.id=ann. This file
// encodes both for the ledger, the cluster's replicated key-value settings.

// Nodes save and exchange the following form. Numbers are unsigned varints, and a string has its length before it.
//
//	key    the byte o; the limit's name; one string with the sorted names of the selector; their values; the ID of a grant
//	value  moneyMark if the amount is money; Tokens, Per, Burst, Queue, Window and Zone of the amount; who; why
//
// So the entries of a limit that select by the same names follow each other, and the grants of a
// selector follow its override. A fallback has fallbackID in place of an ID, and fallbackMark
// before its value. A sliding window or an amount with a ban has historyMark, Ban.First and Ban.Max
// before Tokens. Readers ignore what follows the fields of a value.
const (
	// All is the key prefix of all entries.
	All = "o"

	// MaxText bounds the bytes of a limit's name, and of a selector's names and values.
	MaxText = 1024

	// pastValues sorts after every encoded string of at most MaxText bytes.
	pastValues = "\xff\xff"

	// moneyMark is an out-of-range number, which tells an amount of money from tokens in stored data.
	moneyMark = "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"

	// fallbackID sorts a fallback between its override and the grants, whose IDs have no control characters.
	fallbackID = "\x00"

	// fallbackMark likewise keeps them from reading a fallback as a grant.
	fallbackMark = "\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01"

	// historyMark likewise hides sliding windows and bans from them.
	historyMark = "\xfd\xff\xff\xff\xff\xff\xff\xff\xff\x01"
)

// An Entry is an override, or a grant.
type Entry struct {
	Limit    string          // its stored name
	Selector []keyparts.Part // with different names; none selects all buckets
	ID       string          // of a grant; "" for an override

	// Amount replaces the configured amount, and the zero Limit means unlimited. A grant has its tokens in Burst.
	Amount bucket.Limit

	// IsMoney is true if Amount is money, and false for deny and unlimited.
	IsMoney bool

	// IsFallback marks a permanent override that a temporary one has displaced. It applies while
	// its selector has no other override.
	IsFallback bool

	Who, Why string
	At       time.Time // of the change; Encode ignores it
	Until    time.Time // zero for never
}

// IsGrant reports whether e is a grant.
func (e *Entry) IsGrant() bool { return e.ID != "" }

// Prefix returns the key prefix of a limit's entries.
func Prefix(limit string) string {
	return string(appendString(append(make([]byte, 0, 64), All...), limit))
}

// Key returns the key of e in the ledger.
func (e *Entry) Key() string {
	var names, values []byte
	for _, p := range slices.SortedFunc(slices.Values(e.Selector), func(a, b keyparts.Part) int {
		return strings.Compare(a.Name, b.Name)
	}) {
		names, values = appendString(names, p.Name), appendString(values, p.Value)
	}
	if e.IsFallback {
		values = append(values, fallbackID...)
	}
	return string(appendString([]byte(Prefix(e.Limit)), string(names))) + string(values) + e.ID
}

// Encode returns e as an entry of the ledger.
func (e *Entry) Encode() ledger.Entry {
	var b []byte
	if e.IsFallback {
		b = append(b, fallbackMark...)
	}
	if e.IsMoney {
		b = append(b, moneyMark...)
	}
	l := &e.Amount
	if l.KeepsHistory() {
		b = binary.AppendUvarint(append(b, historyMark...), uint64(l.Ban.First))
		b = binary.AppendUvarint(b, uint64(l.Ban.Max))
	}
	for _, n := range [...]int64{l.Tokens, int64(l.Per), l.Burst, l.Queue, int64(l.Window)} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	encoded := ledger.Entry{Key: e.Key(), Value: string(appendString(appendString(appendString(b, l.Zone), e.Who), e.Why))}
	if !e.Until.IsZero() {
		encoded.Until = e.Until.UnixNano()
	}
	return encoded
}

// Decode returns the override or grant in e. ok is false if e has none.
func Decode(e ledger.Entry) (read Entry, ok bool) {
	rest, isOurs := strings.CutPrefix(e.Key, All)
	key, value := reader{text: rest}, reader{text: e.Value}
	read.Limit = key.string()
	names := reader{text: key.string()}
	for names.text != "" && !names.isBad {
		read.Selector = append(read.Selector, keyparts.Part{Name: names.string(), Value: key.string()})
	}
	read.Amount, read.IsMoney = value.amount()
	read.ID, read.Who, read.Why = key.text, value.string(), value.string()
	read.ID, read.IsFallback = strings.CutPrefix(read.ID, fallbackID)
	read.At = time.Unix(0, e.Stamp).UTC()
	if e.Until != 0 {
		read.Until = time.Unix(0, e.Until).UTC()
	}
	return read, isOurs && !key.isBad && !names.isBad && !value.isBad
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// A reader consumes fields without allocating. A truncated field reads as zero.
type reader struct {
	text  string
	isBad bool // a field was truncated
}

func (r *reader) number() int64 {
	n, size := binary.Uvarint([]byte(r.text[:min(len(r.text), binary.MaxVarintLen64)]))
	if size <= 0 || int64(n) < 0 {
		r.isBad = true
		return 0
	}
	r.text = r.text[size:]
	return int64(n)
}

func (r *reader) string() (s string) {
	n := r.number()
	if n > int64(len(r.text)) {
		r.isBad = true
		return ""
	}
	s, r.text = r.text[:n], r.text[n:]
	return s
}

func (r *reader) amount() (_ bucket.Limit, isMoney bool) {
	r.text, isMoney = strings.CutPrefix(strings.TrimPrefix(r.text, fallbackMark), moneyMark)
	var ban bucket.Ban
	if rest, ok := strings.CutPrefix(r.text, historyMark); ok {
		r.text = rest
		ban = bucket.Ban{First: time.Duration(r.number()), Max: time.Duration(r.number())}
	}
	return bucket.Limit{
		Tokens: r.number(), Per: time.Duration(r.number()), Burst: r.number(), Queue: r.number(),
		Window: bucket.Window(r.number()), Zone: r.string(),
		Ban: ban,
	}, isMoney
}

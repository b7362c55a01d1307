package objects

import (
	"context"
	"encoding/binary"
	"errors"
	"strconv"
	"time"

	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/money"
)

// A record tracks what was charged for a provider-side object, such as a batch, in cluster-wide
// counters that only increase. A Due is the usage not charged yet.

// The cells (counters) of an object. Some names take a usage kind as a suffix.
const (
	knownCell     = "known"     // model name length plus 1
	sizeCell      = "size"      // number of other nonzero cells, to detect eviction
	nameCell      = "model"     // nameBytes per cell
	turnsCell     = "turns"     // how often work was started
	chargedCell   = "charged"   // by kind: the reported usage that was charged
	estimatedCell = "estimated" // by kind: estimates charged
	replacedCell  = "replaced"  // by kind: estimates replaced by reported usage
	sinceCell     = "since"     // Unix time of the oldest open estimate

	// These are like knownCell and nameCell, for Due.OwnModel. Stored data may lack them, so sizeCell omits them.
	ownKnownCell = "ownknown"
	ownNameCell  = "ownmodel"
)

const (
	nameBytes = 7   // bytes that fit into a cell
	maxName   = 256 // bytes; longer names are truncated
)

var errIncomplete = errors.New("a part of the object's record was evicted or lost; raise --max-keys if nodes are full")

// A record is one object's cells in a transaction.
type record struct {
	txn *fleetstate.Txn
	key string
}

// appendCounts appends one key per usage kind.
func appendCounts(keys []string, key string) []string {
	for k := range money.Kinds {
		keys = append(keys, key+k.String())
	}
	return keys
}

// appendKeys appends an object's cell keys, except knownCell, whose value is known, and sizeCell.
func appendKeys(keys []string, key string, known int64) []string {
	keys = appendName(append(keys, key+turnsCell, key+sinceCell), key+nameCell, known)
	return appendCounts(appendCounts(appendCounts(keys, key+chargedCell), key+estimatedCell), key+replacedCell)
}

// appendName appends the keys of a name's cells. known is its length plus 1.
func appendName(keys []string, key string, known int64) []string {
	for i := 0; int64(i)*nameBytes < min(known-1, maxName); i++ {
		keys = append(keys, key+strconv.Itoa(i))
	}
	return keys
}

func loadRecords(ctx context.Context, c *fleetstate.Txn, keys, further []string) error {
	var first []string
	for _, key := range keys {
		first = append(first, key+knownCell, key+ownKnownCell, key+sizeCell)
	}
	if err := c.Load(ctx, first); err != nil {
		return err
	}
	for _, key := range keys {
		further = appendName(appendKeys(further, key, c.Get(key+knownCell)), key+ownNameCell, c.Get(key+ownKnownCell))
	}
	if err := c.Load(ctx, further); err != nil {
		return err
	}
	for _, key := range keys {
		if r := (record{c, key}); r.size() != c.Get(key+sizeCell) {
			return errIncomplete
		}
	}
	return nil
}

// size returns the expected value of sizeCell.
func (r record) size() (n int64) {
	for _, key := range appendKeys([]string{r.key + knownCell}, r.key, r.txn.Get(r.key+knownCell)) {
		n += min(r.txn.Get(key), 1)
	}
	return n
}

func (r record) counts(name string) (c money.Counts) {
	for k := range money.Kinds {
		c[k] = r.txn.Get(r.key + name + k.String())
	}
	return c
}

func (r record) raise(name string, c *money.Counts) {
	for k := range money.Kinds {
		r.txn.Raise(r.key+name+k.String(), c[k])
	}
}

// add returns the new sums.
func (r record) add(name string, more *money.Counts) money.Counts {
	c := r.counts(name)
	c.Add(more)
	r.raise(name, &c)
	return c
}

// isKnown reports whether work on the object was started.
func (r record) isKnown() bool { return r.txn.Get(r.key+knownCell) > 0 }

// start counts a start of work, keeping the first model's names.
func (r record) start(model, own string) {
	if !r.isKnown() {
		r.setName(knownCell, nameCell, model)
		if own != "" {
			r.setName(ownKnownCell, ownNameCell, own)
		}
	}
	r.txn.Raise(r.key+turnsCell, r.txn.Get(r.key+turnsCell)+1)
}

func (r record) setName(lengthCell, cell, name string) {
	name = name[:min(len(name), maxName)]
	r.txn.Raise(r.key+lengthCell, int64(len(name))+1)
	for i := 0; i*nameBytes < len(name); i++ {
		var digits [8]byte
		copy(digits[:nameBytes], name[i*nameBytes:])
		r.txn.Raise(r.key+cell+strconv.Itoa(i), int64(binary.LittleEndian.Uint64(digits[:])))
	}
}

func (r record) name(lengthCell, cell string) string {
	var name []byte
	length := int(min(max(r.txn.Get(r.key+lengthCell)-1, 0), maxName))
	for i := 0; len(name) < length; i++ {
		name = binary.LittleEndian.AppendUint64(name, uint64(r.txn.Get(r.key+cell+strconv.Itoa(i))))
		name = name[:len(name)-1]
	}
	return string(name[:length])
}

// openEstimate returns the estimates that reported usage has not replaced.
func (r record) openEstimate() money.Counts {
	open, replaced := r.counts(estimatedCell), r.counts(replacedCell)
	for k := range open {
		open[k] = max(open[k]-replaced[k], 0)
	}
	return open
}

func (r record) addEstimate(c *money.Counts) {
	if *c != (money.Counts{}) && r.openEstimate() == (money.Counts{}) {
		r.txn.Raise(r.key+sinceCell, r.txn.Began().Unix())
	}
	r.add(estimatedCell, c)
}

// advanceTo records a running total and returns what is due. Unless isFinal, an open estimate stays
// while it covers the new usage.
func (r record) advanceTo(total *money.Counts, isFinal bool) Due {
	charged := r.counts(chargedCell)
	due := Due{
		key: r.key, Model: r.name(knownCell, nameCell), OwnModel: r.name(ownKnownCell, ownNameCell),
		Charge: Growth(&charged, total), Estimate: r.openEstimate(),
	}
	if covered := due.Estimate.Tokens(); covered > 0 && !isFinal && due.Charge.Tokens() <= covered {
		return Due{Model: due.Model, OwnModel: due.OwnModel}
	}
	due.Since = time.Unix(r.txn.Get(r.key+sinceCell), 0)
	r.add(chargedCell, &due.Charge)
	r.add(replacedCell, &due.Estimate)
	return due
}

// Growth returns total minus charged. Reports may split the same tokens into different kinds, so
// input and output are each capped by the growth of their sum.
func Growth(charged, total *money.Counts) (more money.Counts) {
	room := [...]int64{max(total.InputTokens()-charged.InputTokens(), 0), max(total.OutputTokens()-charged.OutputTokens(), 0)}
	for k := range money.Kinds {
		more[k] = max(total[k]-charged[k], 0)
		side := min(k/money.Output, 1)
		if k < money.Seconds {
			more[k] = min(more[k], room[side])
			room[side] -= more[k]
		}
	}
	return more
}

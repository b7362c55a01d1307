package objects

import (
	"context"
	"encoding/binary"
	"errors"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/fleetstate"
)

// The cells of an object. Some are followed by the number of a kind of usage.
const (
	knownCell     = "known"     // the length of the model's name plus 1
	sizeCell      = "size"      // the number of other cells that are not 0, by which the eviction of one is noticed
	nameCell      = "model"     // the model's name, nameBytes in each cell
	turnsCell     = "turns"     // how often work was started
	chargedCell   = "charged"   // by kind: the reported usage that was charged
	estimatedCell = "estimated" // by kind: all estimates that were charged
	replacedCell  = "replaced"  // by kind: those that reported usage has replaced
	sinceCell     = "since"     // the Unix time of the oldest estimate that is not replaced
)

const (
	nameBytes = 7   // bytes that fit into a cell
	maxName   = 256 // bytes of a model's name; the rest is left out
)

// errDamaged is returned for an object of which some cells are lost.
var errDamaged = errors.New("a part of the object's record was evicted or lost; raise --max-keys if nodes are full")

// A record is the cells of one object in a change.
type record struct {
	change *fleetstate.Txn
	key    string
}

// appendCounts appends the keys of the cells with one count for each kind.
func appendCounts(keys []string, key string) []string {
	for k := range usage.Kinds {
		keys = append(keys, key+k.String())
	}
	return keys
}

// appendKeys appends the keys of the cells of the object with the given key, other than its knownCell and its sizeCell. known is the
// value of the first.
func appendKeys(keys []string, key string, known int64) []string {
	keys = append(keys, key+turnsCell, key+sinceCell)
	for i := 0; int64(i)*nameBytes < min(known-1, maxName); i++ {
		keys = append(keys, key+nameCell+strconv.Itoa(i))
	}
	return appendCounts(appendCounts(appendCounts(keys, key+chargedCell), key+estimatedCell), key+replacedCell)
}

// loadRecords loads the objects with the given keys, and the further cells.
func loadRecords(ctx context.Context, c *fleetstate.Txn, keys, further []string) error {
	var first []string
	for _, key := range keys {
		first = append(first, key+knownCell, key+sizeCell)
	}
	if err := c.Load(ctx, first); err != nil {
		return err
	}
	for _, key := range keys {
		further = appendKeys(further, key, c.Get(key+knownCell))
	}
	if err := c.Load(ctx, further); err != nil {
		return err
	}
	for _, key := range keys {
		if r := (record{c, key}); r.size() != c.Get(key+sizeCell) {
			return errDamaged
		}
	}
	return nil
}

// size returns the value that r's sizeCell should have.
func (r record) size() (n int64) {
	for _, key := range appendKeys([]string{r.key + knownCell}, r.key, r.change.Get(r.key+knownCell)) {
		n += min(r.change.Get(key), 1)
	}
	return n
}

// counts returns the counts in the cells with the given name.
func (r record) counts(name string) (c usage.Counts) {
	for k := range usage.Kinds {
		c[k] = r.change.Get(r.key + name + k.String())
	}
	return c
}

// raise raises the cells with the given name to c.
func (r record) raise(name string, c *usage.Counts) {
	for k := range usage.Kinds {
		r.change.Raise(r.key+name+k.String(), c[k])
	}
}

// add adds more to the cells with the given name, and returns the sums.
func (r record) add(name string, more *usage.Counts) usage.Counts {
	c := r.counts(name)
	c.Add(more)
	r.raise(name, &c)
	return c
}

// isKnown reports whether work on the object was started.
func (r record) isKnown() bool { return r.change.Get(r.key+knownCell) > 0 }

// start records that work on the object starts. The first model stays.
func (r record) start(model string) {
	model = model[:min(len(model), maxName)]
	if !r.isKnown() {
		r.change.Raise(r.key+knownCell, int64(len(model))+1)
		for i := 0; i*nameBytes < len(model); i++ {
			var digits [8]byte
			copy(digits[:nameBytes], model[i*nameBytes:])
			r.change.Raise(r.key+nameCell+strconv.Itoa(i), int64(binary.LittleEndian.Uint64(digits[:])))
		}
	}
	r.change.Raise(r.key+turnsCell, r.change.Get(r.key+turnsCell)+1)
}

// model returns the model that the first request for the object named.
func (r record) model() string {
	var name []byte
	length := int(min(max(r.change.Get(r.key+knownCell)-1, 0), maxName))
	for i := 0; len(name) < length; i++ {
		name = binary.LittleEndian.AppendUint64(name, uint64(r.change.Get(r.key+nameCell+strconv.Itoa(i))))
		name = name[:len(name)-1]
	}
	return string(name[:length])
}

// openEstimate returns the estimates that reported usage has not replaced.
func (r record) openEstimate() usage.Counts {
	open, replaced := r.counts(estimatedCell), r.counts(replacedCell)
	for k := range open {
		open[k] = max(open[k]-replaced[k], 0)
	}
	return open
}

// addEstimate records that an estimate was charged.
func (r record) addEstimate(c *usage.Counts) {
	if *c != (usage.Counts{}) && r.openEstimate() == (usage.Counts{}) {
		r.change.Raise(r.key+sinceCell, r.change.Began().Unix())
	}
	r.add(estimatedCell, c)
}

// reach records that the object has used at least total, and returns what is due for that. An open estimate stays while it covers
// the new usage, unless isFinal is set.
func (r record) reach(total *usage.Counts, isFinal bool) Due {
	charged := r.counts(chargedCell)
	due := Due{key: r.key, Model: r.model(), Charge: Growth(&charged, total), Estimate: r.openEstimate()}
	if covered := due.Estimate.Tokens(); covered > 0 && !isFinal && due.Charge.Tokens() <= covered {
		return Due{Model: due.Model}
	}
	due.Since = time.Unix(r.change.Get(r.key+sinceCell), 0)
	r.add(chargedCell, &due.Charge)
	r.add(replacedCell, &due.Estimate)
	return due
}

// Growth returns the usage that total has beyond charged. Two reports may split the same tokens into different kinds, so neither input
// nor output grows by more than its sum does.
func Growth(charged, total *usage.Counts) (more usage.Counts) {
	room := [...]int64{max(total.InputTokens()-charged.InputTokens(), 0), max(total.OutputTokens()-charged.OutputTokens(), 0)}
	for k := range usage.Kinds {
		more[k] = max(total[k]-charged[k], 0)
		side := min(k/usage.Output, 1)
		if k < usage.Seconds {
			more[k] = min(more[k], room[side])
			room[side] -= more[k]
		}
	}
	return more
}

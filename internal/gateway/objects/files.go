package objects

import (
	"context"

	"github.com/noriahq/noria/internal/gateway/fleetstate"
	"github.com/noriahq/noria/internal/money"
)

// Uploading a batch file is free, but its estimated usage is recorded for the call that runs it. A
// record consists of cells, which are cluster-wide counters.

// A File describes a batch's requests. It has no owner, because anyone with the upstream key can run it.
type File struct {
	Model    string // empty if the requests name none
	Estimate money.Counts
}

// AddFile records f. With isPart, its estimate adds to those of earlier parts.
func (b *Store) AddFile(ctx context.Context, o Owner, id string, f *File, isPart bool) error {
	ctx, end := b.begin(ctx)
	defer end()
	keys := []string{fleetstate.Key("file", id)}
	return b.update(ctx, o.quotaKey(), keys, nil, func(c *fleetstate.Txn) error {
		r := record{c, keys[0]}
		r.start(f.Model, "")
		if isPart {
			r.add(estimatedCell, &f.Estimate)
		} else {
			r.raise(estimatedCell, &f.Estimate)
		}
		return nil
	})
}

// Files returns the known files among ids.
func (b *Store) Files(ctx context.Context, ids []string) ([]File, error) {
	ctx, end := b.begin(ctx)
	defer end()
	var keys []string
	for _, id := range ids {
		keys = append(keys, fleetstate.Key("file", id))
	}
	c := b.newTxn()
	if err := loadRecords(ctx, c, keys, nil); err != nil {
		return nil, err
	}
	var files []File
	for _, key := range keys {
		if r := (record{c, key}); r.isKnown() {
			files = append(files, File{Model: r.name(knownCell, nameCell), Estimate: r.counts(estimatedCell)})
		}
	}
	return files, nil
}

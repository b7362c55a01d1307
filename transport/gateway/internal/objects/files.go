package objects

import (
	"context"

	"github.com/noriahq/noria/bucket/usage"
)

// A File has the requests of a batch. It belongs to no caller, because anybody with the upstream's key can run it.
type File struct {
	Model    string // empty if the requests name none
	Estimate usage.Counts
}

// AddFile records f under the given ID. If isPart is set, it adds f's estimate to that of the earlier parts.
func (b *Book) AddFile(ctx context.Context, o Owner, id string, f *File, isPart bool) error {
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()
	keys := []string{keyOf("file", id)}
	known, err := b.findKnown(ctx, keys)
	if err != nil {
		return err
	}
	return b.update(ctx, o.payer(), keys, nil, known, func(c *change) error {
		r := record{c, keys[0]}
		if r.start(f.Model); isPart {
			r.add(estimatedCell, &f.Estimate)
		} else {
			r.raise(estimatedCell, &f.Estimate)
		}
		return nil
	})
}

// Files returns those of the files with the given IDs that are known.
func (b *Book) Files(ctx context.Context, ids []string) ([]File, error) {
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()
	var keys, cells []string
	for _, id := range ids {
		keys = append(keys, keyOf("file", id))
	}
	known, err := b.findKnown(ctx, keys)
	if err != nil {
		return nil, err
	}
	for key, value := range known {
		if value > 0 {
			cells = appendKeys(cells, key, value)
		}
	}
	c := b.newChange()
	if err := c.load(ctx, cells); err != nil {
		return nil, err
	}
	var files []File
	for _, key := range keys {
		if r := (record{c, key}); r.isKnown() {
			files = append(files, File{Model: r.model(), Estimate: r.counts(estimatedCell)})
		}
	}
	return files, nil
}

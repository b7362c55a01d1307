package cluster

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// MaxListed is the largest number of keys that a node returns for a Listing.
const MaxListed = 500_000

// listWait is how long Look waits for all pages of a member's listing.
const listWait = 15 * time.Second

// A Listing requests all keys that match a pattern, with their levels.
type Listing struct {
	Pattern  bucket.Pattern `json:"pattern"`
	Previous bool           `json:"previous,omitempty"` // the figures of the last period: see bucket.Store.ScanPrevious
}

// A ListedKey is one result of a Listing. It is valid only if Findings.Searched has its partition.
type ListedKey struct {
	Key       string       `json:"key"`
	Partition int          `json:"partition"`
	Limit     bucket.Limit `json:"limit"` // under which the key was last used
	Level     bucket.Level `json:"level"` // under that limit
	Ends      time.Time    `json:"ends"`  // Level.Full as a time, or the end of the period for Listing.Previous
}

// scan sets f.Listed, f.TooMany and f.Searched. It locks one shard at a time.
func (l *Listing) scan(ctx context.Context, now bucket.Instant, store *bucket.Store, table *ring.Table, f *Findings) {
	if l.Previous {
		l.scanPrevious(ctx, now, store, f)
		return
	}
	began := time.Now()
	matches, searched := store.Find(ctx, now, []bucket.Pattern{l.Pattern}, MaxListed)
	if f.TooMany = matches[0].Count > MaxListed; f.TooMany {
		return
	}
	f.Searched, f.Listed = searched, make([]ListedKey, 0, len(matches[0].Keys))
	for _, m := range matches[0].Keys {
		p := int(table.Partition(ring.Hash(m.Key)))
		wall := time.Now()
		if level, err := store.Level(now+bucket.Instant(wall.Sub(began)), p, m.Key, m.Limit); err == nil {
			f.Listed = append(f.Listed, ListedKey{Key: m.Key, Partition: p, Limit: m.Limit, Level: level, Ends: wall.Add(level.Full).Round(time.Second)})
		} else {
			f.Searched[p/8] &^= 1 << (p % 8) // the partition has moved since Find
		}
	}
}

// scanPrevious is scan for the last period.
func (l *Listing) scanPrevious(ctx context.Context, now bucket.Instant, store *bucket.Store, f *Findings) {
	f.Searched = store.ScanPrevious(ctx, now, l.Pattern.Prefix, func(c bucket.Closing) {
		switch {
		case f.TooMany, !l.Pattern.Matches(c.Key):
		case len(f.Listed) == MaxListed:
			f.TooMany, f.Listed = true, nil
		default:
			level := bucket.Level{Spent: c.Spent, Reserved: c.Reserved, Left: max(c.Limit.Burst-c.Spent-c.Reserved, 0), Unknown: c.Unknown}
			f.Listed = append(f.Listed, ListedKey{Key: c.Key, Partition: c.Partition, Limit: c.Limit, Level: level, Ends: c.End})
		}
	})
}

// firstPage returns the first of keys, as many as are sure to fit into a message.
func firstPage(keys []ListedKey) []ListedKey {
	const escapedByte, otherFields = len(`\u0000`), 700 // the most bytes of JSON
	room := MaxBody
	for i := range keys {
		if room -= escapedByte*len(keys[i].Key) + len(keys[i].Limit.Zone) + otherFields; room < 0 {
			return keys[:i]
		}
	}
	return keys
}

package cluster

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/scan"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// MaxListed is the maximum number of keys that a node returns for a Listing.
const MaxListed = 500_000

// listWait is the timeout for all pages of one member.
const listWait = 15 * time.Second

// A Listing requests all keys that match a pattern, with their levels.
type Listing struct {
	Pattern  store.Pattern `json:"pattern"`
	Previous bool          `json:"previous,omitempty"` // list the previous period: see store.Scan.Previous

	// Batch makes a member stop after about that many keys, and set LookupResult.HasMore. 0 means all
	// keys. Skip is a bitmap of the partitions that earlier batches have searched.
	Batch int    `json:"batch,omitempty"`
	Skip  []byte `json:"skip,omitempty"`
}

// A ListedKey is one result of a Listing. It is valid only if LookupResult.Searched has its partition.
type ListedKey struct {
	Key       string       `json:"key"`
	Partition int          `json:"partition"`
	Limit     bucket.Limit `json:"limit"` // under which the key was last used
	Level     store.Level  `json:"level"` // under that limit
	Ends      time.Time    `json:"ends"`  // Level.Full as a time, or the end of the period for Listing.Previous
}

// scan sets f.Listed, f.TooMany, f.HasMore and f.Searched. It locks one shard at a time.
func (l *Listing) scan(ctx context.Context, now bucket.Instant, buckets *store.Store, table *ring.Table, f *LookupResult) {
	batch := store.Scan{Store: buckets, Pattern: l.Pattern, Skip: l.Skip, MaxKeys: MaxListed + 1}
	if l.Batch > 0 {
		batch.MaxKeys = min(l.Batch, batch.MaxKeys)
	}
	add := func(k scan.Key) { f.Listed = append(f.Listed, ListedKey(k)) }
	if l.Previous {
		f.Searched, f.HasMore = scan.ListPrevious(ctx, now, batch, add)
	} else {
		f.Searched, f.HasMore = scan.ListCurrent(ctx, now, batch, table, add)
	}
	if len(f.Listed) > MaxListed {
		f.TooMany, f.Listed, f.Searched, f.HasMore = true, nil, nil, false
	}
}

// firstPage returns the longest prefix that is sure to fit in a message.
func firstPage(keys []ListedKey) []ListedKey {
	const escapedByte, otherFields = len(`\u0000`), 700 // worst-case JSON sizes
	room := protocol.MaxBody
	for i := range keys {
		room -= escapedByte*len(keys[i].Key) + len(keys[i].Limit.Zone) + otherFields
		if room < 0 {
			return keys[:i]
		}
	}
	return keys
}

package main

import (
	"flag"
	"hash/crc32"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

var slidingKeys = flag.Int("sliding-keys", 1_000_000, "number of keys in BenchmarkSlidingMemory")

const (
	slidingBurst      = 100
	slidingRequests   = 20      // per key
	slidingBatch      = 1000    // keys per replication batch
	slidingPartitions = 1 << 14 // the default
)

// BenchmarkSlidingMemory measures the live heap per key under "sliding 100 per 1h", after 20
// requests per key that are three minutes apart.
func BenchmarkSlidingMemory(b *testing.B) {
	empty := heapBytes()
	replica := newSlidingStore(b)
	for part := range slidingPartitions {
		replica.Freeze(part)
	}
	holder := fillSliding(b, replica)
	both := heapBytes()
	verifySliding(b, holder) // its last use
	replicaOnly := heapBytes()
	verifySliding(b, replica)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric((both-replicaOnly)/float64(*slidingKeys), "holder-B/key")
	b.ReportMetric((replicaOnly-empty)/float64(*slidingKeys), "heir-B/key")
}

// slidingTime returns the time of a key's request. Keys take turns, evenly over the hour.
func slidingTime(key, request int) time.Duration {
	const gap = int64(time.Hour / slidingRequests)
	return time.Duration(int64(request)*gap + gap/int64(*slidingKeys)*int64(key))
}

// slidingRequest returns the partition of a key, and a request for it.
func slidingRequest(key int, cost int64) (int, *bucket.Request) {
	r := &bucket.Request{
		Key: "user:" + strconv.Itoa(key), Cost: cost, Limit: bucket.Limit{Window: bucket.Sliding, Burst: slidingBurst, Per: time.Hour},
	}
	return int(crc32.ChecksumIEEE([]byte(r.Key)) % slidingPartitions), r
}

func newSlidingStore(b *testing.B) *store.Store {
	s, err := store.New(store.Config{Partitions: slidingPartitions})
	if err != nil {
		b.Fatal(err)
	}
	return s
}

// fillSliding returns a store that has admitted all requests. Its changes go to replica.
func fillSliding(b *testing.B, replica *store.Store) *store.Store {
	holder := newSlidingStore(b)
	holder.Track(true)
	var changes []store.Change
	transit := rand.New(rand.NewPCG(1, 1)) // uneven delays make a replica's times less compact
	for request := range slidingRequests {
		for key := range *slidingKeys {
			now := bucket.Instant(slidingTime(key, request))
			part, r := slidingRequest(key, 1)
			if d, err := holder.Take(now, part, r); err != nil || !d.Allowed {
				b.Fatalf("request %d of %s: %+v, %v", request, r.Key, d, err)
			}
			if !endsBatch(key) {
				continue
			}
			changes = holder.Changes(now, slidingBatch, changes[:0])
			for i := range changes {
				if err := replica.Follow(now+bucket.Instant(transit.Int64N(int64(time.Millisecond))),
					changes[i].Partition, []store.State{changes[i].State}); err != nil {
					b.Fatal(err)
				}
			}
		}
	}
	return holder
}

func endsBatch(key int) bool { return (key+1)%slidingBatch == 0 || key+1 == *slidingKeys }

// verifySliding fails unless s remembers every request.
func verifySliding(b *testing.B, s *store.Store) {
	for part := range slidingPartitions {
		s.Hold(part)
	}
	for key := range *slidingKeys {
		part, r := slidingRequest(key, 0)
		if d, err := s.Take(bucket.Instant(time.Hour-1), part, r); err != nil || d.Remaining != slidingBurst-slidingRequests {
			b.Fatalf("%s: %+v, %v; want %d tokens spent", r.Key, d, err, slidingRequests)
		}
	}
}

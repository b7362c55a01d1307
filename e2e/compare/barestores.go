package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// storesMethod is the full name of a bare stream that also does the work which no forwarded check can leave out. Its
// messages have the callers' keys. The service takes a token of each from a store, and copies the changed buckets to a
// second store. It has no routes, deadlines or encoding, and the replicas do not leave its process.
const storesMethod = "/bare/Decide"

const (
	storePartitions = 1 << 14               // as in a fleet
	replicaTick     = 20 * time.Millisecond // as in a fleet
)

// stores are the buckets of one stream, and their replicas.
type stores struct {
	held, replicas *bucket.Store
	base           time.Time
}

func newStores() (*stores, error) {
	config := bucket.StoreConfig{Partitions: storePartitions}
	held, err := bucket.NewStore(config)
	if err != nil {
		return nil, err
	}
	held.Track(true)
	replicas, err := bucket.NewStore(config)
	return &stores{held: held, replicas: replicas, base: time.Now()}, err
}

func (s *stores) now() bucket.Instant { return bucket.Instant(time.Since(s.base)) }

// decide serves a stream of storesMethod.
func (t *talker) decide(stream grpc.ServerStream) error {
	s, err := newStores()
	if err != nil {
		return err
	}
	tasks, ctx := errgroup.WithContext(stream.Context())
	tasks.Go(func() error { return s.replicate(ctx) })
	tasks.Go(func() error {
		for keys := frames(nil); ; {
			if err := stream.RecvMsg(&keys); err != nil {
				return err
			}
			if err := s.take(string(keys)); err != nil {
				return err
			}
			if err := stream.SendMsg(frames(t.answers[:len(keys)/keyBytes*t.answer])); err != nil {
				return err
			}
		}
	})
	return tasks.Wait()
}

// take takes a token of each key. The keys follow each other, and all have keyBytes.
func (s *stores) take(keys string) error {
	if len(keys)%keyBytes != 0 || len(keys) > bareMost*keyBytes {
		return fmt.Errorf("a message of %d bytes, want at most %d keys of %d", len(keys), bareMost, keyBytes)
	}
	buckets := s.held.Prefetcher()
	for at := 0; at < len(keys); at += keyBytes {
		buckets.Add(partitionOf(keys[at:at+keyBytes]), keys[at:at+keyBytes])
	}
	buckets.Flush()
	now, r := s.now(), bucket.Request{Limit: ordinary().bucket(), Cost: 1}
	var d bucket.Decision
	for at := 0; at < len(keys); at += keyBytes {
		r.Key = keys[at : at+keyBytes]
		if err := s.held.TakeInto(now, partitionOf(r.Key), &r, &d); err != nil {
			return err
		}
	}
	return nil
}

func partitionOf(key string) int { return int(ring.Hash(key) % storePartitions) }

// replicate calls copyChanges every replicaTick, until ctx ends.
func (s *stores) replicate(ctx context.Context) (err error) {
	tick := time.NewTicker(replicaTick)
	defer tick.Stop()
	var changes []bucket.Change
	for err == nil {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-tick.C:
			changes, err = s.copyChanges(changes[:0])
		}
	}
	return err
}

// replicasAtOnce is the number of changes that copyChanges handles together, like those of one message.
const replicasAtOnce = 256

// copyChanges copies the changed buckets to the replicas. It uses the memory of changes, and returns it for the next call.
func (s *stores) copyChanges(changes []bucket.Change) (_ []bucket.Change, err error) {
	now := s.now()
	changes = s.held.Changes(now, 1<<20, changes)
	for some := range slices.Chunk(changes, replicasAtOnce) {
		buckets := s.replicas.Prefetcher()
		for i := range some {
			buckets.Add(some[i].Partition, some[i].Key)
		}
		buckets.Flush()
		var one [1]bucket.State
		for i := range some {
			one[0] = some[i].State
			err = errors.Join(err, s.replicas.Follow(now, some[i].Partition, one[:]))
		}
	}
	return changes, err
}

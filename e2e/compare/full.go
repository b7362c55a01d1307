package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/e2e/internal/launch"
	"github.com/noriahq/noria/e2e/internal/loadgen"
	"github.com/noriahq/noria/ring"
)

// full is a record of the measurements of a full process: one whose node holds many keys, and replicas of as many other keys.
// So its memory is like that of a node in a fleet.
type full struct {
	Keys  int     `json:"keys"`
	Bytes float64 `json:"bytes_per_key"` // bytes for a key at its holder and at its replica together, without the text of the key

	Growing gaps `json:"growing"` // time from one check of a new key to the next, while the tables grow
	Quiet   gaps `json:"quiet"`   // the same keys again

	Shard      float64 `json:"shard_longest_us"`       // longest check while one shard grows to its largest size
	ShardQuiet float64 `json:"shard_longest_quiet_us"` // longest check of the same keys when it does not grow

	GC    []*fullGC `json:"gc"`
	Blind string    `json:"blind,omitempty"` // reason why there was no lookout
}

// A fullGC has the costs of garbage collections in a full process under one load. The loads take turns.
type fullGC struct {
	Load  string `json:"load"`
	Cost  gcCost `json:"cost"`
	Stood *stood `json:"stood,omitempty"` // measured in separate turns, while a lookout process runs
}

// Loads of a full process.
const (
	askedFlat = "two callers, saturated"
	hashFlat  = "baseline: two goroutines hashing"
	askedCalm = "one caller, busy half the time"
)

// gaps are the times from one check to the next, in microseconds.
type gaps struct {
	P50     float64 `json:"p50_us"`
	P999    float64 `json:"p999_us"`
	Longest float64 `json:"longest_us"`
	Over    int64   `json:"over_1ms"`
	Again   int64   `json:"again"` // checks that were repeated because the holder had not decided; they are not in the other figures
}

// gapsOf returns the gaps in h, which has nanoseconds.
func gapsOf(h loadgen.Histogram) gaps {
	g := gaps{P50: micros(h.ValueAtQuantile(50)), P999: micros(h.ValueAtQuantile(99.9)), Longest: micros(h.Max())}
	for _, b := range h.Distribution() {
		if b.From > int64(time.Millisecond) {
			g.Over += b.Count
		}
	}
	return g
}

// fullCommand is the first argument that makes this program measure a full process and print the result. The numbers of
// keys and of garbage collections follow.
const fullCommand = "full"

// fullCycles is the largest number of garbage collections that are measured for each load, and again with a lookout.
// Each collection stops the process twice.
const fullCycles = 600

// fullTurns is the number of turns of each load, or one if only a few collections are wanted. fullTurn is the longest
// duration of a turn. Each turn is done twice, with and without a lookout.
const (
	fullTurns = 5
	fullTurn  = 2 * time.Second
)

// measureFull measures a full process of n keys. It uses a separate process, so that the memory contains nothing else.
func measureFull(ctx context.Context, n, cycles int) (*full, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	status, err := launch.Run(ctx, launch.Command{Path: self, Args: []string{fullCommand, strconv.Itoa(n), strconv.Itoa(cycles)}, Stdout: &out, Stderr: os.Stderr})
	if err != nil {
		return nil, err
	}
	if status != 0 {
		return nil, fmt.Errorf("exit status %d", status)
	}
	f := &full{}
	return f, json.Unmarshal(out.Bytes(), f)
}

// serveFull implements fullCommand.
func serveFull(ctx context.Context, args []string, stdout io.Writer) error {
	if len(args) != 2 {
		return errors.New("want a number of keys and one of garbage collections")
	}
	n, err := strconv.Atoi(args[0])
	cycles, also := strconv.Atoi(args[1])
	if err = errors.Join(err, also); err != nil {
		return err
	}
	f, err := fillUp(ctx, n, cycles)
	if err != nil {
		return err
	}
	return json.NewEncoder(stdout).Encode(f)
}

// fillUp fills this process with n keys and n replicas, and measures it.
func fillUp(ctx context.Context, n, cycles int) (*full, error) {
	var err error
	f := &full{Keys: n}
	if f.Shard, f.ShardQuiet, err = growShard(); err != nil {
		return nil, err
	}
	ks := newKeySet(n, uint64(n))
	before := heapBytes()
	alone, err := startNode(ctx, "full", "")
	if err != nil {
		return nil, err
	}
	defer alone.stop()
	l := askHere(alone)
	if f.Growing, err = walk(ctx, l, ks); err != nil {
		return nil, err
	}
	heir, err := replicate(n)
	if err != nil {
		return nil, err
	}
	f.Bytes = (heapBytes()-before)/float64(n) - 2*keyBytes
	if f.Quiet, err = walk(ctx, l, ks); err != nil {
		return nil, err
	}
	err = f.collect(ctx, cycles, gcLoad{l, ks, 2, 0}, gcLoad{hashOnly(), ks, 2, 0}, gcLoad{l, ks, 1, calmRest})
	runtime.KeepAlive(heir)
	return f, err
}

// calmRest is the pause of a calm caller after each step, which takes some tens of microseconds.
const calmRest = 50 * time.Microsecond

// collect measures the costs of garbage collections under each load. The loads must be in the order askedFlat, hashFlat,
// askedCalm.
func (f *full) collect(ctx context.Context, cycles int, loads ...gcLoad) error {
	watches := make([]gcWatch, len(loads))
	for i, name := range []string{askedFlat, hashFlat, askedCalm} {
		watches[i].load = loads[i]
		f.GC = append(f.GC, &fullGC{Load: name})
	}
	turns := fullTurns
	if cycles <= gcCycles {
		turns = 1
	}
	for range turns {
		for i := range watches {
			if err := watches[i].turn(cycles/turns, fullTurn); err != nil {
				return err
			}
			f.watch(ctx, f.GC[i], gcWatch{load: loads[i]}, cycles/turns)
			if err := ctx.Err(); err != nil { // the node ended with ctx
				return err
			}
		}
	}
	for i, g := range f.GC {
		if g.Cost = watches[i].cost(); f.Blind == "" {
			g.Stood.sum()
		} else {
			g.Stood = nil
		}
	}
	return nil
}

// watch runs another turn of w, with a lookout. If no lookout is available, it does nothing.
func (f *full) watch(ctx context.Context, g *fullGC, w gcWatch, cycles int) {
	if f.Blind != "" {
		return
	}
	if g.Stood == nil {
		g.Stood = &stood{}
	}
	if err := g.Stood.during(ctx, func() error { return w.turn(cycles, fullTurn) }); err != nil {
		f.Blind = err.Error()
	}
}

// hashOnly returns a limiter that stores nothing: it only hashes the key and reads the clock.
func hashOnly() limiter {
	base := time.Now()
	return shared(func(key string) bool { return time.Since(base) >= 0 && ring.Hash(key) != 0 })
}

// askHere returns a limiter that calls n, which holds all keys.
func askHere(n node) limiter {
	return limiter{asker: func() func(string) bool {
		r, ctx := bucket.Request{Limit: plenty().bucket(), Cost: 1}, context.Background()
		return func(key string) bool {
			r.Key = key
			d, err := n.Check(ctx, r)
			return err == nil && d.Allowed && d.Source == bucket.FromHolder
		}
	}}
}

// walk checks each of ks once, and repeats a check until the holder has decided on it.
func walk(ctx context.Context, l limiter, ks keySet) (gaps, error) {
	ask, h, again := l.asker(), newHistogram(), int64(0)
	last := time.Now()
	for i := range ks.n {
		key := ks.asked(i)
		if ask(key) {
			now := time.Now()
			h.Record(now.Sub(last))
			last = now
			continue
		}
		err := retry(ctx, func() error {
			again++
			if !ask(key) {
				return fmt.Errorf("key %q is not allowed by its holder", key)
			}
			return nil
		})
		if err != nil {
			return gaps{}, err
		}
		last = time.Now()
	}
	g := gapsOf(h)
	g.Again = again
	return g, nil
}

// replicate returns a store with replicas of n keys, like that of an heir.
func replicate(n int) (*bucket.Store, error) {
	heir, err := bucket.NewStore(bucket.StoreConfig{Partitions: partitions, MaxKeys: n})
	if err != nil {
		return nil, err
	}
	states := []bucket.State{{Limit: plenty().bucket(), Debt: int64(plenty().every)}}
	for i := range n {
		states[0].Key = key(i)
		if err := heir.Follow(1, int(ring.Hash(states[0].Key)%partitions), states); err != nil {
			return nil, err
		}
	}
	if kept := heir.Stats().Keys; kept != n {
		return nil, fmt.Errorf("the heir keeps %d of %d keys", kept, n)
	}
	return heir, nil
}

// shardKeys is the largest number of keys in a shard of a Store.
const shardKeys = 1 << 14

// growShard returns the longest time of a check, in microseconds, while one shard grows to shardKeys, and when the same
// keys are checked again. Other processes may add to these times, so it returns the minimum of several tries.
func growShard() (growing, quiet float64, err error) {
	growing, quiet = 1e9, 1e9
	ks := newKeySet(shardKeys, shardKeys)
	for range 9 {
		s, err := bucket.NewStore(bucket.StoreConfig{Partitions: 1})
		if err != nil {
			return 0, 0, err
		}
		for _, least := range []*float64{&growing, &quiet} {
			longest, r := time.Duration(0), bucket.Request{Limit: plenty().bucket(), Cost: 1}
			for i := range ks.n {
				r.Key = ks.asked(i)
				began := time.Now()
				if _, err := s.Take(1, 0, &r); err != nil {
					return 0, 0, err
				}
				longest = max(longest, time.Since(began))
			}
			*least = min(*least, micros(int64(longest)))
		}
	}
	return growing, quiet, nil
}

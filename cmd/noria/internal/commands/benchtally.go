package commands

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// The histograms of latencies have three significant digits. They cap each latency at the constant longest.
const (
	longest = int64(time.Hour)
	digits  = 3
	shards  = 16 // number of histograms, so that workers seldom wait for the same lock
)

// A tally counts outcomes.
type tally struct {
	allowed, denied, degraded, errors atomic.Int64

	shards []*shard

	mu    sync.Mutex
	kinds map[string]int64 // counts of errors by their text; guarded by mu
}

// A shard is the histogram of some workers.
type shard struct {
	mu        sync.Mutex
	latencies *hdrhistogram.Histogram // in nanoseconds; guarded by mu
}

// newTally returns an empty tally.
func newTally() *tally {
	t := &tally{shards: make([]*shard, shards), kinds: map[string]int64{}}
	for i := range t.shards {
		t.shards[i] = &shard{latencies: newHistogram()}
	}
	return t
}

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1000, longest, digits)
}

// maxKinds is how many kinds of errors are counted separately.
const maxKinds = 20

// add counts the outcome of a request of the worker with the given number. Errors have no latency in the histogram,
// because an error may be faster than any answer.
func (t *tally) add(number int, latency time.Duration, o outcome) {
	if o.err != "" {
		t.errors.Add(1)
		t.mu.Lock()
		defer t.mu.Unlock()
		if _, known := t.kinds[o.err]; !known && len(t.kinds) >= maxKinds {
			o.err = "other"
		}
		t.kinds[o.err]++
		return
	}
	if o.allowed {
		t.allowed.Add(1)
	} else {
		t.denied.Add(1)
	}
	if o.degraded {
		t.degraded.Add(1)
	}
	s := t.shards[number%len(t.shards)]
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.latencies.RecordValue(min(int64(latency), longest)) // fails only beyond longest
}

// latencies returns the histogram of all latencies so far.
func (t *tally) latencies() *hdrhistogram.Histogram {
	all := newHistogram()
	for _, s := range t.shards {
		s.mu.Lock()
		all.Merge(s.latencies)
		s.mu.Unlock()
	}
	return all
}

// errorKinds returns how often each error occurred.
func (t *tally) errorKinds() map[string]int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	kinds := make(map[string]int64, len(t.kinds))
	for k, n := range t.kinds {
		kinds[k] = n
	}
	return kinds
}

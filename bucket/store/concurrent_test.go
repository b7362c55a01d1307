package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func TestTakeAllIsAtomic(t *testing.T) {
	s := storeOf(t, Config{Partitions: 4})
	const quota, takers = 3000, 4
	keys := []string{"a", "b", "c", "d"}
	takeAll := func(order []int, cost int64) ([]Item, error) {
		items := make([]Item, len(keys))
		for i, k := range order {
			items[i] = Item{Partition: k, Request: &bucket.Request{Key: keys[k], Limit: bucket.Limit{Burst: quota}, Cost: cost}}
		}
		_, err := s.TakeAll(0, items, false)
		return items, err
	}
	var admitted atomic.Int64
	var wg sync.WaitGroup
	for range takers {
		wg.Go(func() {
			for {
				items, err := takeAll(rand.Perm(len(keys)), 1)
				if err != nil {
					t.Error(err)
					return
				}
				if !items[0].Decision.Allowed {
					return
				}
				admitted.Add(1)
			}
		})
	}
	wg.Go(func() {
		for admitted.Load() < quota && !t.Failed() {
			items, err := takeAll([]int{0, 1, 2, 3}, 0)
			if err != nil {
				t.Error(err)
				return
			}
			for i := range items {
				if got, want := items[i].Decision.Remaining, items[0].Decision.Remaining; got != want {
					t.Errorf("%d of key %d remain, and %d of key 0", got, i, want)
					return
				}
			}
		}
	})
	wg.Wait()
	if got := admitted.Load(); got != quota {
		t.Errorf("%d admitted, want %d", got, quota)
	}
}

// The jobs race checks against refunds, replication and handoffs.
func TestConcurrentCallsKeepInvariants(t *testing.T) {
	s := storeOf(t, Config{Partitions: 8, MaxKeys: 300, maxIDs: 50, idAge: time.Microsecond})
	base := time.Now()
	clock := func() bucket.Instant { return bucket.Instant(time.Since(base)) }
	limits := []bucket.Limit{
		{Tokens: 1000, Per: time.Second, Burst: 3},
		{Tokens: 1, Per: time.Hour, Burst: 100},
		{Burst: 50},
		{Burst: 50, Window: bucket.Fixed, Per: time.Millisecond},
	}
	request := func() *bucket.Request {
		r := &bucket.Request{Key: fmt.Sprint("key ", rand.IntN(1000)), Limit: limits[rand.IntN(len(limits))]}
		r.Cost, r.ColdStart = rand.Int64N(r.Limit.Burst+1), bucket.ColdStart(rand.IntN(2))
		if rand.IntN(4) == 0 {
			r.ID = fmt.Sprint("id ", rand.IntN(100))
		}
		return r
	}
	part := func(r *bucket.Request) int { return int(r.Key[len(r.Key)-1]) % 8 }
	checkErr := func(err error) {
		if err != nil && !errors.Is(err, ErrMoved) && !errors.Is(err, bucket.ErrConflict) && !errors.Is(err, bucket.ErrFull) {
			t.Error(err)
		}
	}
	jobs := []func(){
		func() { r := request(); _, err := s.Take(clock(), part(r), r); checkErr(err) },
		func() {
			items := make([]Item, 1+rand.IntN(4))
			for i := range items {
				r := request()
				items[i] = Item{Partition: part(r), Request: r}
			}
			holds, err := s.TakeAll(clock(), items, true)
			checkErr(err)
			s.Refund(clock(), holds)
		},
		func() { r := request(); checkErr(s.Reset(part(r), r.Key)) },
		func() { s.Sweep(clock(), 3) },
		func() { r := request(); checkErr(s.Charge(clock(), part(r), r)) },
		func() {
			p := rand.IntN(8)
			s.Freeze(p)
			states, ids := s.Export(clock(), p), s.ExportIDs(clock(), p)
			s.Drop(p)
			s.SetCold(p, clock(), rand.IntN(2) == 0)
			checkErr(s.Import(clock(), p, states))
			checkErr(s.ImportIDs(clock(), p, ids))
			s.Hold(p)
		},
		func() {
			for _, c := range s.Changes(clock(), rand.IntN(50), nil) {
				s.touch(c.Partition, c.Key, c.Replaces)
				s.State(clock(), c.Partition, c.Key)
				checkErr(s.Replace(clock(), c.Partition, []State{c.State}))
			}
		},
		func() { s.Track(rand.IntN(4) > 0); s.touchAll(rand.IntN(8)) },
		func() { s.SetEpoch(time.Unix(rand.Int64N(100), 0)) },
		func() { s.Top(10); s.Stats(); s.Held(rand.IntN(8)); checkErr(s.Check(request())) },
	}
	var wg sync.WaitGroup
	for i := range 2 * len(jobs) {
		wg.Go(func() {
			for range 300 {
				jobs[i%len(jobs)]()
			}
		})
	}
	wg.Wait()
	for p := range 8 {
		s.Hold(p)
	}
	if err := s.checkInvariants(); err != nil {
		t.Error(err)
	}
}

func TestHotKeyAdmitsExactlyTheLimit(t *testing.T) {
	s := storeOf(t, Config{})
	l := bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 5000}
	var admitted atomic.Int64
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for i := range 5000 {
				d, err := s.Take(bucket.Instant(i), 7, &bucket.Request{Key: "hot", Limit: l, Cost: 1})
				if err != nil {
					t.Error(err)
				}
				if d.Allowed {
					admitted.Add(1)
				}
			}
		})
	}
	wg.Wait()
	if got := admitted.Load(); got != l.Burst {
		t.Errorf("%d admitted, want %d", got, l.Burst)
	}
}

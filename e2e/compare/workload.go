package main

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A job describes the callers and their checks during one slice.
type job struct {
	Limits       int // how many of userRules apply to a request
	Work         int // argument of work, after each check
	Callers      int
	First        int // this process's first caller
	TotalCallers int // number of callers in all processes
	Round        int // seeds the arrival times
	For          time.Duration
	Each         int64   // checks per caller; replaces For in the closed loop of pods
	Rate         float64 // total checks per second; 0 for a closed loop
}

func (j job) warmup() time.Duration { return j.For / 10 }

// share returns the part of j for process i of n.
func (j job) share(i, n int) job {
	first := j.TotalCallers * i / n
	j.First, j.Callers = first, j.TotalCallers*(i+1)/n-first
	return j
}

// work stands for a service's own computation. It counts steps instead of watching the clock, so
// that waiting for a core does not shorten it.
func work(steps int) {
	var sum [sha256.Size]byte
	for range steps {
		sum = sha256.Sum256(sum[:])
	}
}

// workPerMillisecond returns the median number of steps that this machine takes in 1 ms.
func workPerMillisecond() int {
	const steps = 2000
	took := make([]time.Duration, 501)
	for i := range took {
		began := time.Now()
		work(steps)
		took[i] = time.Since(began)
	}
	slices.Sort(took)
	return int(steps * time.Millisecond / took[len(took)/2])
}

// A rule is one of the limits of a request.
type rule struct {
	limit limit
	key   func(user string) string // returns the key of a user's bucket
}

// userRules returns the limits of a user, of the user's address, and of the user's tenant. Noria
// leases the tokens of none.
func userRules() []rule {
	return []rule{
		{limit{"user", time.Minute / 100, 100}, func(user string) string { return user }},
		{limit{"address", time.Hour / 1000, 1000}, func(user string) string { return "address:" + user[len("tenant:0000/user:"):] }},
		{limit{"tenant", time.Hour / 100_000, 100_000}, func(user string) string { return user[:len("tenant:0000")] }},
	}
}

// A limit is a rule that every candidate can enforce: a burst, and one more token at a fixed
// interval.
type limit struct {
	name  string
	every time.Duration
	burst int
}

// bucket converts l, using a period of a second, minute or hour where that fits.
func (l limit) bucket() bucket.Limit {
	if full := l.every * time.Duration(l.burst); full == time.Second || full == time.Minute || full == time.Hour {
		return bucket.Limit{Tokens: int64(l.burst), Per: full, Burst: int64(l.burst)}
	}
	return bucket.Limit{Tokens: 1, Per: l.every, Burst: int64(l.burst)}
}

// window returns the length of the fixed window, with burst requests, that is nearest to l.
func (l limit) window() time.Duration {
	return l.every * time.Duration(l.burst)
}

const keyBytes = 24

// A keySet holds lookup keys at other addresses than the limiter's copies, as if they came from the
// network. They are shuffled and contiguous, so they are in the CPU cache while the limiter's may
// not be.
type keySet struct {
	n   int
	all string
}

// newKeySet returns n keys in a fixed, shuffled order.
func newKeySet(n int) keySet {
	bytes := make([]byte, 0, n*keyBytes)
	for _, i := range rand.New(rand.NewPCG(7, 0)).Perm(n) {
		bytes = appendKey(bytes, i)
	}
	return keySet{n: n, all: string(bytes)}
}

func (ks keySet) at(i int) string { return ks.all[i*keyBytes:][:keyBytes] }

func (ks keySet) list() []string {
	list := make([]string, ks.n)
	for i := range list {
		list[i] = ks.at(i)
	}
	return list
}

// appendKey appends the key with number i, which must be below 10,000,000.
func appendKey(b []byte, i int) []byte { return fmt.Appendf(b, "tenant:%04d/user:%07d", i%1000, i) }

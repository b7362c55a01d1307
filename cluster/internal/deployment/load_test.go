package deployment

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	users       = 100_000 // stay far within their limit
	spenders    = 2000    // have spent their quota before the deployment
	greedyUsers = 10      // ask for far more than their limit

	checksPerSecond = 1000 // of the whole fleet; a tenth is by spenders, and a tenth by greedy users
	quota           = 2
)

// A load sends checks to the serving pods of a fleet, and judges the answers.
type load struct {
	fleet     *fleet
	perMinute bucket.Limit
	perDay    bucket.Limit

	mu       sync.Mutex
	faults   map[string]int // by description; guarded by mu, like all fields below
	admitted [greedyUsers]int
	answered int
	slowest  time.Duration
}

func newLoad(t *testing.T, f *fleet) *load {
	parse := func(text string) bucket.Limit {
		l, err := bucket.ParseLimit(text)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	return &load{fleet: f, perMinute: parse("100/m"), perDay: parse(fmt.Sprintf("quota %d per day", quota)), faults: map[string]int{}}
}

// check asks a random pod, and records a fault if the answer is not the limit's own.
func (l *load) check(key string, limit bucket.Limit, cost int64) (isAllowed bool) {
	p, began := l.fleet.pick(), time.Now()
	defer p.requests.Done()
	d, err := p.Check(context.Background(), bucket.Request{Key: key, Limit: limit, Cost: cost})
	l.expect(err == nil, "a check failed: "+fmt.Sprint(err))
	l.expect(!d.Degraded, "an answer was degraded")
	l.mu.Lock()
	defer l.mu.Unlock()
	l.answered, l.slowest = l.answered+1, max(l.slowest, time.Since(began))
	return d.Allowed
}

// expect records the fault unless ok is true.
func (l *load) expect(ok bool, fault string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !ok {
		l.faults[fault]++
	}
}

func (l *load) checkUser() {
	l.expect(l.check(fmt.Sprintf("user:%011d", rand.IntN(users)), l.perMinute, 1), "a user within the limit was refused")
}

func (l *load) spend(i int) {
	l.expect(l.check(fmt.Sprintf("spent:%010d", i), l.perDay, quota), "a full quota was refused")
}

func (l *load) checkSpent(i int) {
	l.expect(!l.check(fmt.Sprintf("spent:%010d", i), l.perDay, 1), "a spent quota was forgotten")
}

func (l *load) checkGreedy(i int) {
	if l.check(fmt.Sprintf("greedy:%09d", i), l.perMinute, 1) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.admitted[i]++
	}
}

// forSpenders calls do for all spenders at once, and waits for the calls.
func forSpenders(do func(i int)) {
	var calls sync.WaitGroup
	for i := range spenders {
		calls.Go(func() { do(i) })
	}
	calls.Wait()
}

// start sends checksPerSecond checks, whether or not earlier ones are answered, until the returned function is called.
func (l *load) start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var calls sync.WaitGroup
	calls.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			switch i % 10 {
			case 0:
				calls.Go(func() { l.checkSpent(rand.IntN(spenders)) })
			case 1:
				calls.Go(func() { l.checkGreedy(i / 10 % greedyUsers) })
			default:
				calls.Go(l.checkUser)
			}
			time.Sleep(time.Second / checksPerSecond)
		}
	})
	return func() {
		cancel()
		calls.Wait()
	}
}

// judge reports all faults. The load has ended, and has run for the given time. A greedy user has got all tokens of that time and
// no more, apart from those that the rate refills in a second.
func (l *load) judge(t *testing.T, ran time.Duration) {
	t.Helper()
	for fault, times := range l.faults {
		t.Errorf("%s: %d times in %d checks", fault, times, l.answered)
	}
	rate := float64(l.perMinute.Tokens) / l.perMinute.Per.Seconds()
	most := float64(l.perMinute.Burst) + rate*ran.Seconds()
	for i, admitted := range l.admitted {
		if got := float64(admitted); got > most || got < most-rate-1 {
			t.Errorf("greedy user %d was admitted %.0f times in %v, want %.1f", i, got, ran, most)
		}
	}
}

package oracle

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A Ledger verifies a recorded history of calls. Kept means that no limit was exceeded, and
// Refusals.Wrong counts false rejections. Nearest is the worst time window, and Over its tokens
// above the limit. A Slack allows extra tokens around a fault.

// A limiter decides on the requests for one key, in order of time.
type limiter func(now time.Duration, cost int64) bool

// eventLog returns a limiter of n tokens, each of which returns at back(time of its admission).
func eventLog(n int64, back func(time.Duration) time.Duration) limiter {
	var ends []time.Duration
	return func(now time.Duration, cost int64) bool {
		for len(ends) > 0 && ends[0] <= now {
			ends = ends[1:]
		}
		if int64(len(ends))+cost > n {
			return false
		}
		for range cost {
			ends = append(ends, back(now))
		}
		return true
	}
}

// tokenBucket returns a limiter that refills n tokens per second.
func tokenBucket(n int64) limiter {
	var full time.Duration
	return func(now time.Duration, cost int64) bool {
		next := max(full, now) + time.Duration(cost*int64(time.Second)/n)
		if next > now+time.Second {
			return false
		}
		full = next
		return true
	}
}

// weightedCounters returns a limiter that estimates the last second from two fixed windows.
func weightedCounters(n int64) limiter {
	counts := map[time.Duration]int64{}
	return func(now time.Duration, cost int64) bool {
		start := now.Truncate(time.Second)
		if float64(counts[start-time.Second])*(1-(now-start).Seconds())+float64(counts[start]+cost) > float64(n) {
			return false
		}
		counts[start] += cost
		return true
	}
}

// verifySliding checks allow against a sliding limit of n per second, with bursty traffic and up to
// blur of latency each way.
func verifySliding(t *testing.T, n int64, allow limiter, blur time.Duration) Report {
	t.Helper()
	var l Ledger
	var now time.Duration
	random := rand.New(rand.NewPCG(1, 2))
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d) + 1)) }
	for line := range 2000 {
		now += time.Millisecond + upTo(8*time.Millisecond).Truncate(time.Millisecond)
		if line%400 == 0 {
			now += upTo(3 * time.Second).Truncate(time.Millisecond)
		}
		c := Call{Key: "k", Limit: fmt.Sprintf("sliding %d per 1s", n), Cost: 1 + random.Int64N(3)}
		c.Began.Unix, c.Ended.Unix = now-upTo(blur), now+upTo(blur)
		if allow(now, c.Cost) {
			c.Outcome = Admitted
		}
		if err := l.Add(line+1, &c); err != nil {
			t.Fatal(err)
		}
	}
	r, err := l.Judge()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// The usual approximations of a sliding window are caught. A correct one passes, however slow its responses are.
func TestSlidingLimiters(t *testing.T) {
	testtier.SkipUnderRace(t)
	after := func(d time.Duration) func(time.Duration) time.Duration {
		return func(at time.Duration) time.Duration { return at + d }
	}
	stepped := func(step time.Duration) func(time.Duration) time.Duration {
		return func(at time.Duration) time.Duration { return (at + time.Second + step - 1).Truncate(step) }
	}
	nextSecond := func(at time.Duration) time.Duration { return at.Truncate(time.Second) + time.Second }
	for _, n := range []int64{5, 32, 33, 100} {
		for _, c := range []struct {
			name          string
			allow         limiter
			blur          time.Duration
			over, rejects bool
		}{
			{"exact", eventLog(n, after(time.Second)), 0, false, false},
			{"exact and slow", eventLog(n, after(time.Second)), 50 * time.Millisecond, false, false},
			{"exact and slower than the period", eventLog(n, after(time.Second)), 2 * time.Second, false, false},
			{"32 steps", eventLog(n, stepped(time.Second/32)), 0, false, n <= 32},
			{"8 steps", eventLog(n, stepped(time.Second/8)), time.Millisecond, false, true},
			{"late", eventLog(n, after(1050*time.Millisecond)), time.Millisecond, false, true},
			{"early", eventLog(n, after(980*time.Millisecond)), time.Millisecond, true, false},
			{"one more", eventLog(n+1, after(time.Second)), time.Millisecond, true, false},
			{"one less", eventLog(n-1, after(time.Second)), time.Millisecond, false, true},
			{"token bucket", tokenBucket(n), time.Millisecond, true, false},
			{"fixed window", eventLog(n, nextSecond), time.Millisecond, true, false},
			{"two weighted counters", weightedCounters(n), time.Millisecond, true, true},
		} {
			if r := verifySliding(t, n, c.allow, c.blur); r.Kept == c.over || (r.Refusals.Wrong > 0) != c.rejects {
				t.Errorf("%s, %d per second: %d over, %d wrong rejections; want any: %v, %v",
					c.name, n, r.Nearest.Over, r.Refusals.Wrong, c.over, c.rejects)
			}
		}
	}
}

// Over-admission and false rejections are detected to the nanosecond.
func TestSlidingBoundaries(t *testing.T) {
	const one, many, huge = "sliding 1 per 32s", "sliding 33 per 32s", "sliding 1000000000 per 24h"
	for _, c := range []struct {
		name, history string
		over          int64
		wrong         int
	}{
		{"a period apart", call(one, 1, 2, "") + call(one, 32, 33, ""), 0, 0},
		{"less than a period apart", call(one, 1, 2, "") + call(one, 32, 32.999999999, ""), 1, 0},
		{"longer than a period", call(one, 1, 40, ""), -1, 0},
		{"a retry", call(one, 1, 2, `,"id":"a"`) + call(one, 3, 4, `,"id":"a"`), 0, 0},
		{"not yet back", call(one, 1, 2, "") + call(one, 33.999999999, 35, deniedField), 0, 0},
		{"just back", call(one, 1, 2, "") + call(one, 34, 35, deniedField), 0, 1},
		{"within the tolerance", call(many, 1, 2, `,"cost":33`) + call(many, 34.999999999, 36, deniedField), 0, 0},
		{"beyond the tolerance", call(many, 1, 2, `,"cost":33`) + call(many, 35, 36, deniedField), 0, 1},
		{"charged much later", call(one, 1, 2, "") + call(one, 3, 4, `,"admitted":null`) + call(one, 99, 100, deniedField), 0, 0},
		{"large amounts", call(huge, 1, 2, `,"cost":1e9`) + call(huge, 86000, 86001, ""), 1, 0},
	} {
		if r := verifyHistory(t, c.history); r.Nearest.Over != c.over || r.Refusals.Wrong != c.wrong {
			t.Errorf("%s: %d over and %d wrong rejections, want %d and %d", c.name, r.Nearest.Over, r.Refusals.Wrong, c.over, c.wrong)
		}
	}
}

// WorstOf finds the same excess as a search of all windows.
func TestSlidingWorstOf(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	span := func() Span {
		from := time.Duration(random.IntN(40))
		return Span{from, from + time.Duration(random.IntN(8))}
	}
	for range 500 {
		l := bucket.Limit{Window: bucket.Sliding, Burst: 3, Per: time.Duration(1 + random.IntN(20))}
		all := make([]Admission, 1+random.IntN(20))
		for i := range all {
			s := span()
			all[i] = Admission{s.From, s.To, 1 + random.Int64N(3)}
		}
		fault, touching := span(), span()
		slacks := []Slack{{fault.From, fault.To, random.Int64N(5)}}
		want := int64(negInf)
		for _, first := range all {
			for _, last := range all {
				if w := (Window{From: first.Called, To: last.Returned}); w.From <= min(w.To, touching.To) &&
					w.To >= touching.From && w.To-w.From < l.Per {
					want = max(want, Cost(all, w.From, w.To)-l.Burst-slackOf(slacks, w))
				}
			}
		}
		if w, ok := WorstOf(l, all, slacks, &touching); ok != (want != negInf) || ok && w.Over(l) != want {
			t.Fatalf("WorstOf(%v, %v, %v, %v) = %v, %v; want %d over", l, all, slacks, touching, w, ok, want)
		}
	}
}

// A limit with a ban is an error, since its rejections would look wrong.
func TestBanIsUnsupported(t *testing.T) {
	var l Ledger
	err := ReadHistory(strings.NewReader(call("5/m ban 1h", 1, 2, deniedField)), l.Add)
	if err == nil || !strings.Contains(err.Error(), `line 1: limit "5/m ban 1h" has a ban`) {
		t.Errorf("got %v, want an error that names the ban", err)
	}
}

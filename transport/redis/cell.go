package redis

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// readThrottle reads the command of redis-cell. Its max_burst does not include the first request. A negative quantity
// gives tokens back.
func readThrottle(_ *conn, q *call) error {
	numbers := [4]int64{3: 1}
	if err := parseNumbers(numbers[:], q.words[2:]...); err != nil {
		return err
	}
	burst, count, period, quantity := numbers[0], numbers[1], numbers[2], numbers[3]
	if count < 0 || period < 1 {
		return refusal{"ERR", fmt.Sprintf("%d per %d seconds is not a valid rate; count must be at least 0 and period at least 1", count, period)}
	}
	per := time.Duration(min(period, longestPeriod)) * time.Second
	q.ask.setRequest(q.words[1], rateOf(count, per, min(burst, bucket.MaxQuota)+1), quantity)
	return nil
}

// replyThrottle appends the answer of redis-cell: whether the request is denied, the burst, the remaining tokens, the
// seconds until a retry may succeed, and the seconds until the bucket is full.
func replyThrottle(w *writer, q *call) {
	d := &q.ask.Decision
	out := append(w.out, "*5\r\n:0\r\n"...)
	retry, reset := int64(-1), cellSeconds(d.ResetAfter)
	if q.ask.Request.Limit.Window == bucket.DenyAll {
		reset = 0
	}
	if !q.ask.isAdmitted() {
		out[len(out)-len("0\r\n")] = '1'
		retry = cellSeconds(d.RetryAfter)
	}
	for _, n := range [...]int64{q.ask.Request.Limit.Burst, degraded.Remaining(&q.ask.Request, d), retry, reset} {
		out = appendHead(out, ':', n)
	}
	w.out = out
}

// cellSeconds returns d in seconds with the rounding of redis-cell: up, except for fractions of a millisecond. It is
// -1 for bucket.Never.
func cellSeconds(d time.Duration) int64 {
	if d == bucket.Never {
		return -1
	}
	return (d.Milliseconds() + 999) / 1000
}

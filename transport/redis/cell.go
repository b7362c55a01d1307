package redis

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/problem"
)

// readThrottle parses CL.THROTTLE. max_burst excludes the first request, and a negative quantity is a refund.
func readThrottle(_ *conn, q *call) error {
	numbers := [4]int64{3: 1}
	if err := parseNumbers(numbers[:], q.words[2:]...); err != nil {
		return err
	}
	burst, count, period, quantity := numbers[0], numbers[1], numbers[2], numbers[3]
	if count < 0 || period < 1 {
		return redisError{
			"ERR", fmt.Sprintf("%d per %d seconds is not a valid rate; count must be at least 0 and period at least 1", count, period),
		}
	}
	per := time.Duration(min(period, longestPeriod)) * time.Second
	q.op.setRequest(q.words[1], rateOf(count, per, min(burst, bucket.MaxQuota)+1), quantity)
	return nil
}

// replyThrottle appends redis-cell's reply: denied, burst, remaining, retry seconds and reset seconds.
func replyThrottle(w *writer, q *call) {
	d := &q.op.Decision
	out := append(w.out, "*5\r\n:0\r\n"...)
	retry, reset := int64(-1), cellSeconds(d.ResetAfter)
	if q.op.Request.Limit.Window == bucket.DenyAll {
		reset = 0
	}
	if !q.op.isAdmitted() {
		out[len(out)-len("0\r\n")] = '1'
		retry = cellSeconds(d.RetryAfter)
	}
	for _, n := range [...]int64{q.op.Request.Limit.Burst, problem.Remaining(&q.op.Request, d), retry, reset} {
		out = appendHead(out, ':', n)
	}
	w.out = out
}

// cellSeconds rounds up like redis-cell, ignoring fractions of a millisecond. It returns -1 for bucket.Never.
func cellSeconds(d time.Duration) int64 {
	if d == bucket.Never {
		return -1
	}
	return (d.Milliseconds() + 999) / 1000
}

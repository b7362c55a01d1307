package redis

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/problem"
)

func limitCommands() []command {
	return []command{
		{
			name: "cl.throttle", usage: "CL.THROTTLE key max_burst count period [quantity]", minWords: 5, maxWords: 6,
			keys: singleKey(), parse: readThrottle, reply: replyThrottle,
		},
		{
			name:     "noria.check",
			usage:    "NORIA.CHECK key limit [COST n] [ID id] [DURABILITY rule] [ONLOST rule] [COLDSTART rule]",
			minWords: 3, keys: singleKey(), parse: readCheck, reply: replyCheck,
		},
		{
			name: "noria.peek", usage: "NORIA.PEEK key limit", minWords: 3, maxWords: 3, keys: singleKey(),
			parse: readPeek, reply: replyCheck,
		},
		{
			name: "noria.reserve", usage: "NORIA.RESERVE key limit cost id [TTL ms]", minWords: 5, maxWords: 7,
			keys: singleKey(), parse: readReserve, reply: replyCheck,
		},
		{
			name: "noria.acquire", usage: "NORIA.ACQUIRE key limit id [TTL ms]", minWords: 4, maxWords: 6,
			keys: singleKey(), parse: readAcquire, reply: replyCheck,
		},
		{name: "noria.checkall", usage: checkAllUsage, minWords: 5, run: onCheckAll},
		{name: "noria.settle", usage: "NORIA.SETTLE key id cost", minWords: 4, maxWords: 4, keys: singleKey(), run: onSettle},
		{name: "noria.cancel", usage: "NORIA.CANCEL key id", minWords: 3, maxWords: 3, keys: singleKey(), run: onSettle},
		{name: "noria.release", usage: "NORIA.RELEASE key id", minWords: 3, maxWords: 3, keys: singleKey(), run: onSettle},
		{
			name: "noria.reset", usage: "NORIA.RESET key", minWords: 2, maxWords: 2, keys: singleKey(),
			run: func(c *conn, words [][]byte) error {
				if err := resetKeys(c, words[1:]); err != nil {
					return err
				}
				return replyOK(c)
			},
		},
		{name: "del", usage: "DEL key [key ...]", minWords: 2, keys: keys{1, -1, 1}, run: onDelete},
		{name: "unlink", usage: "UNLINK key [key ...]", minWords: 2, keys: keys{1, -1, 1}, run: onDelete},
	}
}

// maxLimits bounds a connection's cache of parsed limits.
const maxLimits = 64

func (c *conn) parseLimit(text []byte) (bucket.Limit, error) {
	if l, known := c.limits[string(text)]; known {
		return l, nil
	}
	l, err := bucket.ParseLimit(string(text))
	if err != nil {
		return l, err
	}
	if len(c.limits) >= maxLimits {
		clear(c.limits)
	}
	if c.limits == nil {
		c.limits = map[string]bucket.Limit{}
	}
	c.limits[string(text)] = l
	return l, nil
}

func readCheck(c *conn, q *call) error {
	l, err := c.parseLimit(q.words[2])
	if err != nil {
		return err
	}
	q.op.setRequest(q.words[1], l, 1)
	rest := q.words[3:]
	if len(rest)%2 != 0 {
		return redisError{"ERR", fmt.Sprintf("%.40q requires a value; expected %s", rest[len(rest)-1], q.command.usage)}
	}
	r := &q.op.Request
	for ; len(rest) > 0; rest = rest[2:] {
		if bytes.EqualFold(rest[0], []byte("COST")) {
			err = readCost(r, rest[1])
		} else {
			err = setOption(r, rest[0], rest[1], q.command.usage)
		}
		if err != nil {
			return err
		}
	}
	return rejectSlot(r)
}

// setOption sets an option shared by NORIA.CHECK and NORIA.CHECKALL. ONLOST is the fallback rule
// while the holder is unreachable, and COLDSTART is how full a bucket starts if a failover lost it.
func setOption(r *bucket.Request, name, text []byte, usage string) (err error) {
	value := string(text)
	switch option := strings.ToUpper(string(name)); option {
	case "ID":
		r.ID = value
	case "DURABILITY":
		r.Durability, err = ruleOf(option, value,
			map[string]bucket.Durability{"sync": bucket.Sync, "async": bucket.Async, "none": bucket.Ephemeral})
	case "ONLOST":
		r.OnLost, err = ruleOf(option, value, map[string]bucket.OnLost{"share": bucket.Share, "deny": bucket.Deny, "allow": bucket.Allow})
	case "COLDSTART":
		r.ColdStart, err = ruleOf(option, value, map[string]bucket.ColdStart{"full": bucket.Full, "empty": bucket.Empty})
	default:
		err = redisError{"ERR", fmt.Sprintf("unknown option %.40q; expected %s", name, usage)}
	}
	return err
}

// rejectSlot rejects taking a concurrency slot, which a check cannot release.
func rejectSlot(r *bucket.Request) error {
	if r.Limit.Window != bucket.Concurrency || r.Cost == 0 {
		return nil
	}
	return fmt.Errorf("%w: a check cannot release a slot of %q; use NORIA.ACQUIRE and NORIA.RELEASE", bucket.ErrReserve, r.Limit)
}

func readCost(r *bucket.Request, w []byte) (err error) {
	if r.Cost, err = parseNumber(w); err == nil && r.Cost < 0 {
		err = fmt.Errorf("%w: got %d; expected 0 (consumes nothing) to %d", bucket.ErrCost, r.Cost, int64(bucket.MaxQuota))
	}
	return err
}

func ruleOf[T any](option, text string, rules map[string]T) (T, error) {
	rule, known := rules[strings.ToLower(text)]
	if !known {
		return rule, redisError{"ERR", fmt.Sprintf("%s is %.40q; expected %s", option, text, joinNames(rules))}
	}
	return rule, nil
}

func readPeek(c *conn, q *call) error {
	l, err := c.parseLimit(q.words[2])
	if err != nil {
		return err
	}
	q.op.setRequest(q.words[1], l, 0)
	return nil
}

const (
	defaultReserveTTL = time.Minute
	defaultAcquireTTL = 10 * time.Second
)

func readReserve(c *conn, q *call) error {
	if err := readPeek(c, q); err != nil {
		return err
	}
	if err := readCost(&q.op.Request, q.words[3]); err != nil {
		return err
	}
	return q.reserve(q.words[4], q.words[5:], defaultReserveTTL)
}

func readAcquire(c *conn, q *call) error {
	if err := readPeek(c, q); err != nil {
		return err
	}
	if w := q.op.Request.Limit.Window; w != bucket.Concurrency && w != bucket.DenyAll {
		return fmt.Errorf(`%w: the limit is %.80q; expected a limit such as "concurrency 20"`, bucket.ErrReserve, q.words[2])
	}
	q.op.Request.Cost = 1
	return q.reserve(q.words[3], q.words[4:], defaultAcquireTTL)
}

// reserve turns q into a reservation. rest is the optional TTL clause.
func (q *call) reserve(id []byte, rest [][]byte, ttl time.Duration) error {
	r := &q.op.Request
	r.ID, r.Reserve = string(id), ttl
	if len(rest) == 0 {
		return nil
	}
	if len(rest) != 2 || !strings.EqualFold(string(rest[0]), "TTL") {
		return redisError{"ERR", "syntax error; expected " + q.command.usage}
	}
	ms, err := parseNumber(rest[1])
	if err != nil {
		return err
	}
	if most := bucket.MaxReserve.Milliseconds(); ms < 1 || ms > most {
		return fmt.Errorf("%w: TTL is %d; expected 1 to %d milliseconds", bucket.ErrReserve, ms, most)
	}
	r.Reserve = time.Duration(ms) * time.Millisecond
	return nil
}

// replyCheck appends the HTTP API's fields, omitting "undecided" and "banned" if false.
func replyCheck(w *writer, q *call) {
	d := &q.op.Decision
	fields := 7
	if d.Undecided {
		fields++
	}
	if d.Banned {
		fields++
	}
	w.object(fields)
	w.text("allowed")
	w.boolean(d.Allowed)
	writeDecision(w, d)
	if d.Undecided {
		w.text("undecided")
		w.boolean(true)
	}
	if d.Banned {
		w.text("banned")
		w.boolean(true)
	}
}

// writeDecision appends the six fields after "allowed".
func writeDecision(w *writer, d *bucket.Decision) {
	w.text("remaining")
	w.integer(d.Remaining)
	w.text("retry_after_ms")
	if d.Allowed { // a peek at an exhausted sliding window has a RetryAfter
		w.integer(0)
	} else {
		w.integer(problem.Milliseconds(d.RetryAfter))
	}
	w.text("reset_after_ms")
	w.integer(problem.Milliseconds(d.ResetAfter))
	w.text("delay_ms")
	w.integer(problem.Milliseconds(d.Delay))
	w.text("node")
	w.text(d.Node)
	w.text("source")
	w.text(d.Source.String())
}

// onSettle also handles NORIA.CANCEL and NORIA.RELEASE, which settle at a cost of 0.
func onSettle(c *conn, words [][]byte) error {
	s := bucket.Settlement{Key: c.keys.bucketOf(words[1]), ID: string(words[2])}
	if len(words) == 4 {
		var err error
		if s.Cost, err = parseNumber(words[3]); err != nil {
			return err
		}
	}
	if err := s.Check(); err != nil {
		return err
	}
	settled, err := c.server.limiter.Settle(c.client, s)
	if err != nil {
		return countedError{err}
	}
	w := &c.writer
	w.object(3)
	w.text("known")
	w.boolean(settled[0].Known)
	w.text("reserved")
	w.integer(settled[0].Reserved)
	w.text("charged")
	w.integer(settled[0].Charged)
	return nil
}

// onDelete resets keys for DEL and UNLINK, and reports all as deleted.
func onDelete(c *conn, words [][]byte) error {
	if err := resetKeys(c, words[1:]); err != nil {
		return err
	}
	c.writer.integer(int64(len(words) - 1))
	return nil
}

func resetKeys(c *conn, keys [][]byte) error {
	for _, key := range keys {
		if err := c.server.limiter.Reset(c.client, c.keys.bucketOf(key)); err != nil {
			return err
		}
	}
	return nil
}

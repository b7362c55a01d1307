package redis

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// limitCommands returns the commands about limits.
func limitCommands() []command {
	return []command{
		{name: "cl.throttle", usage: "CL.THROTTLE key max_burst count period [quantity]", least: 5, most: 6, keys: secondWord(), ask: readThrottle, reply: replyThrottle},
		{name: "noria.check", usage: "NORIA.CHECK key limit [COST n] [ID id] [DURABILITY rule] [ONLOST rule] [COLDSTART rule]", least: 3, keys: secondWord(), ask: readCheck, reply: replyCheck},
		{name: "noria.peek", usage: "NORIA.PEEK key limit", least: 3, most: 3, keys: secondWord(), ask: readPeek, reply: replyCheck},
		{name: "noria.reserve", usage: "NORIA.RESERVE key limit cost id [TTL ms]", least: 5, most: 7, keys: secondWord(), ask: readReserve, reply: replyCheck},
		{name: "noria.acquire", usage: "NORIA.ACQUIRE key limit id [TTL ms]", least: 4, most: 6, keys: secondWord(), ask: readAcquire, reply: replyCheck},
		{name: "noria.checkall", usage: checkAllUsage, least: 5, run: onCheckAll},
		{name: "noria.settle", usage: "NORIA.SETTLE key id cost", least: 4, most: 4, keys: secondWord(), run: onSettle},
		{name: "noria.cancel", usage: "NORIA.CANCEL key id", least: 3, most: 3, keys: secondWord(), run: onSettle},
		{name: "noria.release", usage: "NORIA.RELEASE key id", least: 3, most: 3, keys: secondWord(), run: onSettle},
		{name: "noria.reset", usage: "NORIA.RESET key", least: 2, most: 2, keys: secondWord(), run: func(c *conn, words [][]byte) error {
			if err := resetKeys(c, words[1:]); err != nil {
				return err
			}
			return replyOK(c)
		}},
		{name: "del", usage: "DEL key [key ...]", least: 2, keys: keys{1, -1, 1}, run: onDelete},
		{name: "unlink", usage: "UNLINK key [key ...]", least: 2, keys: keys{1, -1, 1}, run: onDelete},
	}
}

// longestPeriod is the longest period of a limit in seconds, a hundred years.
const longestPeriod = 100 * 365 * 24 * 3600

// readThrottle reads the command of redis-cell. Its max_burst does not include the first request. A negative quantity
// gives tokens back.
func readThrottle(_ *conn, q *call) error {
	var numbers [4]int64
	numbers[3] = 1
	for i, w := range q.words[2:] {
		n, err := parseNumber(w)
		if err != nil {
			return err
		}
		numbers[i] = n
	}
	burst, count, period, quantity := numbers[0], numbers[1], numbers[2], numbers[3]
	switch {
	case burst < 0 || burst >= bucket.MaxCost:
		return refusal{"ERR", fmt.Sprintf("max_burst is %d, want 0 to %d", burst, int64(bucket.MaxCost-1))}
	case count < 1 || period < 1 || period > longestPeriod:
		return refusal{"ERR", fmt.Sprintf("%d in %d seconds is no rate, want a count from 1 on and a period of 1 to %d seconds", count, period, longestPeriod)}
	}
	return q.ask.setRequest(q.words[1], bucket.Limit{Tokens: count, Per: time.Duration(period) * time.Second, Burst: burst + 1}, quantity)
}

// setRequest sets the request of a, which asks for cost tokens of key. A negative cost gives tokens back.
func (a *ask) setRequest(key []byte, l bucket.Limit, cost int64) error {
	if !utf8.Valid(key) {
		return fmt.Errorf("%w: it is not valid UTF-8; encode other bytes, in base64 for example", bucket.ErrKey)
	}
	a.Request.Key, a.Request.Limit, a.Request.Cost = a.keys.of(key), l, cost
	if cost < 0 {
		a.method, a.Request.Cost = giveBack, -max(cost, -bucket.MaxCost)
	}
	return nil
}

// A keyText converts keys to strings, and packs several into one allocation. Code that keeps a key beyond the end of
// its request must copy it, as everywhere else. A nil keyText allocates each string separately.
type keyText struct{ text strings.Builder }

const (
	// keyPiece is the size of a piece of memory for several keys. A key of more than longKey bytes gets memory of its
	// own.
	keyPiece = 256
	longKey  = 64
)

// of returns key as a string.
func (k *keyText) of(key []byte) string {
	if k == nil || len(key) > longKey {
		return string(key)
	}
	if k.text.Cap()-k.text.Len() < len(key) {
		k.text.Reset()
		k.text.Grow(keyPiece)
	}
	was := k.text.Len()
	k.text.Write(key)
	return k.text.String()[was:]
}

// replyThrottle appends the answer of redis-cell: whether the request is denied, the burst, the remaining tokens, the
// seconds until a retry may succeed, and the seconds until the bucket is full.
func replyThrottle(w *writer, q *call) {
	d := &q.ask.Decision
	out := append(w.out, "*5\r\n:0\r\n"...)
	retry := int64(-1)
	if !d.Allowed {
		out[len(out)-len("0\r\n")] = '1'
		retry = cellSeconds(d.RetryAfter)
	}
	for _, n := range [...]int64{q.ask.Request.Limit.Burst, degraded.Remaining(&q.ask.Request, d), retry, cellSeconds(d.ResetAfter)} {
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

// parseNumber reads a whole number.
func parseNumber(w []byte) (int64, error) {
	if len(w) > 0 && len(w) < 10 { // avoids the allocation of a string in the common case
		n := int64(0)
		for _, b := range w {
			if b < '0' || b > '9' {
				n = -1
				break
			}
			n = 10*n + int64(b-'0')
		}
		if n >= 0 {
			return n, nil
		}
	}
	n, err := strconv.ParseInt(string(w), 10, 64)
	if err != nil {
		return 0, refusal{"ERR", fmt.Sprintf("%.40q is no whole number of 64 bits", w)}
	}
	return n, nil
}

// maxLimits is the number of parsed limits that a connection keeps.
const maxLimits = 64

// parseLimit parses a limit such as "100/s burst 200".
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

// readCheck reads NORIA.CHECK.
func readCheck(c *conn, q *call) error {
	l, err := c.parseLimit(q.words[2])
	if err != nil {
		return err
	}
	if err := q.ask.setRequest(q.words[1], l, 1); err != nil {
		return err
	}
	rest := q.words[3:]
	if len(rest)%2 != 0 {
		return refusal{"ERR", fmt.Sprintf("%.40q has no value behind it; want %s", rest[len(rest)-1], q.command.usage)}
	}
	r := &q.ask.Request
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
	return refuseSlot(r)
}

// setOption sets an option of r that NORIA.CHECK and NORIA.CHECKALL have in common. usage is the usage of the
// command, for errors.
func setOption(r *bucket.Request, name, text []byte, usage string) (err error) {
	value := string(text)
	switch option := strings.ToUpper(string(name)); option {
	case "ID":
		r.ID = value
	case "DURABILITY":
		r.Durability, err = ruleOf(option, value, map[string]bucket.Durability{"sync": bucket.Sync, "async": bucket.Async, "none": bucket.Ephemeral})
	case "ONLOST":
		r.OnLost, err = ruleOf(option, value, map[string]bucket.OnLost{"share": bucket.Share, "deny": bucket.Deny, "allow": bucket.Allow})
	case "COLDSTART":
		r.ColdStart, err = ruleOf(option, value, map[string]bucket.ColdStart{"full": bucket.Full, "empty": bucket.Empty})
	default:
		err = refusal{"ERR", fmt.Sprintf("%.40q is no option; want %s", name, usage)}
	}
	return err
}

// refuseSlot returns an error if r would take a slot of a concurrency limit, which a check cannot give back.
func refuseSlot(r *bucket.Request) error {
	if r.Limit.Window != bucket.Concurrency || r.Cost == 0 {
		return nil
	}
	return fmt.Errorf("%w: a check cannot give back a slot of %q; take it with NORIA.ACQUIRE, and give it back with NORIA.RELEASE", bucket.ErrReserve, r.Limit)
}

// readCost reads the cost of r, which must not be negative.
func readCost(r *bucket.Request, w []byte) (err error) {
	if r.Cost, err = parseNumber(w); err == nil && r.Cost < 0 {
		err = fmt.Errorf("%w: it is %d; want 0, which takes nothing, to %d", bucket.ErrCost, r.Cost, int64(bucket.MaxCost))
	}
	return err
}

// ruleOf returns the rule with the name text.
func ruleOf[T any](option, text string, rules map[string]T) (T, error) {
	rule, known := rules[strings.ToLower(text)]
	if !known {
		return rule, refusal{"ERR", fmt.Sprintf("%s is %.40q; want %s", option, text, joinNames(rules))}
	}
	return rule, nil
}

func readPeek(c *conn, q *call) error {
	l, err := c.parseLimit(q.words[2])
	if err != nil {
		return err
	}
	return q.ask.setRequest(q.words[1], l, 0)
}

// How long a reservation without TTL is kept.
const (
	reserveFor = time.Minute
	acquireFor = 10 * time.Second
)

func readReserve(c *conn, q *call) error {
	if err := readPeek(c, q); err != nil {
		return err
	}
	if err := readCost(&q.ask.Request, q.words[3]); err != nil {
		return err
	}
	return q.reserve(q.words[4], q.words[5:], reserveFor)
}

func readAcquire(c *conn, q *call) error {
	if err := readPeek(c, q); err != nil {
		return err
	}
	if w := q.ask.Request.Limit.Window; w != bucket.Concurrency && w != bucket.DenyAll {
		return fmt.Errorf(`%w: the limit is %.80q; want one such as "concurrency 20"`, bucket.ErrReserve, q.words[2])
	}
	q.ask.Request.Cost = 1
	return q.reserve(q.words[3], q.words[4:], acquireFor)
}

// reserve makes q's request a reservation with the given ID. The argument rest holds the option TTL, or is empty.
func (q *call) reserve(id []byte, rest [][]byte, ttl time.Duration) error {
	r := &q.ask.Request
	r.ID, r.Reserve = string(id), ttl
	if len(rest) == 0 {
		return nil
	}
	if len(rest) != 2 || !strings.EqualFold(string(rest[0]), "TTL") {
		return refusal{"ERR", "syntax error; want " + q.command.usage}
	}
	ms, err := parseNumber(rest[1])
	if err != nil {
		return err
	}
	if most := bucket.MaxReserve.Milliseconds(); ms < 1 || ms > most {
		return fmt.Errorf("%w: TTL is %d; want 1 to %d milliseconds", bucket.ErrReserve, ms, most)
	}
	r.Reserve = time.Duration(ms) * time.Millisecond
	return nil
}

// replyCheck appends an answer with the fields of the HTTP API. The field "undecided" is there only if it is true.
func replyCheck(w *writer, q *call) {
	d := &q.ask.Decision
	fields := 7
	if d.Undecided {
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
}

// writeDecision appends the six fields after "allowed".
func writeDecision(w *writer, d *bucket.Decision) {
	w.text("remaining")
	w.integer(d.Remaining)
	w.text("retry_after_ms")
	w.integer(api.Milliseconds(d.RetryAfter))
	w.text("reset_after_ms")
	w.integer(api.Milliseconds(d.ResetAfter))
	w.text("delay_ms")
	w.integer(api.Milliseconds(d.Delay))
	w.text("node")
	w.text(d.Node)
	w.text("source")
	w.text(d.Source.String())
}

// checkAllUsage is the usage of NORIA.CHECKALL. Its options apply to all checks.
const checkAllUsage = "NORIA.CHECKALL number key limit cost [key limit cost ...] [ID id] [DURABILITY rule] [ONLOST rule] [COLDSTART rule]"

// onCheckAll answers NORIA.CHECKALL, whose checks are charged all or not at all.
func onCheckAll(c *conn, words [][]byte) error {
	asks, err := c.readCheckAll(words[1:])
	if err != nil {
		return err
	}
	if err := c.passGate(); err != nil {
		return err
	}
	if err := takeAll(c.client, c.server.limiter, asks); err != nil {
		return err
	}
	c.writer.array(len(asks))
	for i := range asks {
		replyCheck(&c.writer, &call{ask: asks[i]})
	}
	return nil
}

// readCheckAll reads the words of NORIA.CHECKALL after its name.
func (c *conn) readCheckAll(words [][]byte) ([]ask, error) {
	number, err := parseNumber(words[0])
	if err != nil {
		return nil, err
	}
	if number < 1 || number > api.MaxChecks {
		return nil, fmt.Errorf("%w: %d checks; want 1 to %d", transport.ErrRequest, number, api.MaxChecks)
	}
	rest := words[1:]
	if options := int64(len(rest)) - 3*number; options < 0 || options%2 != 0 {
		return nil, fmt.Errorf("%w: %d words follow the number %d; want a key, a limit and a cost for each check, and options with a value each", transport.ErrRequest, len(rest), number)
	}
	var common bucket.Request
	for options := rest[3*number:]; len(options) > 0; options = options[2:] {
		if err := setOption(&common, options[0], options[1], checkAllUsage); err != nil {
			return nil, err
		}
	}
	asks := make([]ask, number)
	for i := range asks {
		asks[i].Request = common
		if err := c.readOneOfAll(&asks[i], rest[3*i:]); err != nil {
			return nil, fmt.Errorf("check %d: %w", i+1, err)
		}
	}
	if common.ID != "" {
		numberRepeats(asks)
	}
	return asks, nil
}

// numberRepeats gives each further ask of a key an ID of its own. With the same key and ID, it would count as a repetition of the
// first ask, and take nothing.
func numberRepeats(asks []ask) {
	seen := make(map[string]int, len(asks))
	for i := range asks {
		r := &asks[i].Request
		if seen[r.Key]++; seen[r.Key] > 1 {
			r.ID = fmt.Sprintf("%s\x1f%d", r.ID, seen[r.Key])
		}
	}
}

// readOneOfAll reads one check of NORIA.CHECKALL: a key, a limit and a cost.
func (c *conn) readOneOfAll(a *ask, words [][]byte) error {
	l, err := c.parseLimit(words[1])
	if err != nil {
		return err
	}
	if err := a.setRequest(words[0], l, 0); err != nil {
		return err
	}
	if err := readCost(&a.Request, words[2]); err != nil {
		return err
	}
	return refuseSlot(&a.Request)
}

// takeAll takes the costs of all asks or none. If a cost exceeds its limit's burst, that ask is denied permanently, as
// with NORIA.CHECK. The decisions on the other asks then show the levels of their buckets.
func takeAll(ctx context.Context, l Limiter, asks []ask) error {
	isDenied := false
	for i := range asks {
		asks[i].hideExcess()
		isDenied = isDenied || asks[i].excess > 0
	}
	requests := make([]bucket.Request, len(asks))
	for i := range asks {
		requests[i] = asks[i].Request
		if isDenied {
			requests[i].Cost = 0
		}
	}
	ds, err := l.CheckAll(ctx, requests)
	if err != nil {
		return err
	}
	for i := range asks {
		asks[i].Decision = ds[i]
		asks[i].denyExcess()
	}
	return nil
}

// onSettle answers NORIA.SETTLE. It also answers NORIA.CANCEL and NORIA.RELEASE, which settle at a cost of 0.
func onSettle(c *conn, words [][]byte) error {
	s := bucket.Settlement{Key: string(words[1]), ID: string(words[2])}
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
		return err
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

// onDelete answers DEL and UNLINK, with which clients of Redis reset a limiter's key. It counts every key as deleted.
func onDelete(c *conn, words [][]byte) error {
	if err := resetKeys(c, words[1:]); err != nil {
		return err
	}
	c.writer.integer(int64(len(words) - 1))
	return nil
}

// resetKeys makes the buckets of keys full.
func resetKeys(c *conn, keys [][]byte) error {
	for _, key := range keys {
		if err := c.server.limiter.Reset(c.client, string(key)); err != nil {
			return err
		}
	}
	return nil
}

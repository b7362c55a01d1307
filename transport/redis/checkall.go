package redis

import (
	"context"
	"fmt"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/transport/api"
)

// The options in checkAllUsage apply to all checks. ONLOST is the fallback rule while the holder is
// unreachable, and COLDSTART is how full a bucket starts if a failover lost it.
const checkAllUsage = "NORIA.CHECKALL number key limit cost [key limit cost ...] [ID id] [DURABILITY rule] [ONLOST rule] [COLDSTART rule]"

// onCheckAll charges all checks or none.
func onCheckAll(c *conn, words [][]byte) error {
	ops, err := c.readCheckAll(words[1:])
	if err != nil {
		return err
	}
	for i := range ops {
		c.server.watchLimit(&ops[i])
	}
	if err := c.passGate(); err != nil {
		return err
	}
	if err := takeAll(c.client, c.server.limiter, ops); err != nil {
		return countedError{err}
	}
	c.writer.array(len(ops))
	for i := range ops {
		replyCheck(&c.writer, &call{op: ops[i]})
	}
	return nil
}

func (c *conn) readCheckAll(words [][]byte) ([]bucketOp, error) {
	number, err := parseNumber(words[0])
	if err != nil {
		return nil, err
	}
	if number < 1 || number > api.MaxChecks {
		return nil, fmt.Errorf("%w: %d checks; expected 1 to %d", failure.ErrRequest, number, api.MaxChecks)
	}
	rest := words[1:]
	if options := int64(len(rest)) - 3*number; options < 0 || options%2 != 0 {
		return nil, fmt.Errorf("%w: got %d arguments for %d checks; expected a key, a limit and a cost per check, and a value for each option",
			failure.ErrRequest, len(rest), number)
	}
	var common bucket.Request
	for options := rest[3*number:]; len(options) > 0; options = options[2:] {
		if err := setOption(&common, options[0], options[1], checkAllUsage); err != nil {
			return nil, err
		}
	}
	ops := make([]bucketOp, number)
	for i := range ops {
		ops[i].Request, ops[i].keys = common, &c.keys
		if err := c.readOneOfAll(&ops[i], rest[3*i:]); err != nil {
			return nil, fmt.Errorf("check %d: %w", i+1, err)
		}
	}
	if common.ID != "" {
		numberRepeats(ops)
	}
	return ops, nil
}

// numberRepeats gives repeated keys distinct IDs, so that they are not deduplicated as retries.
func numberRepeats(ops []bucketOp) {
	seen := make(map[string]int, len(ops))
	for i := range ops {
		r := &ops[i].Request
		seen[r.Key]++
		if seen[r.Key] > 1 {
			r.ID = fmt.Sprintf("%s\x1f%d", r.ID, seen[r.Key])
		}
	}
}

func (c *conn) readOneOfAll(a *bucketOp, words [][]byte) error {
	l, err := c.parseLimit(words[1])
	if err != nil {
		return err
	}
	a.setRequest(words[0], l, 0)
	if err := readCost(&a.Request, words[2]); err != nil {
		return err
	}
	return rejectSlot(&a.Request)
}

// takeAll charges all ops or none. A cost above its burst is denied permanently, as in NORIA.CHECK,
// and the others are only peeked.
func takeAll(ctx context.Context, l *limiter, ops []bucketOp) error {
	isDenied := false
	for i := range ops {
		ops[i].hideExcess()
		isDenied = isDenied || ops[i].excess > 0
	}
	requests := make([]bucket.Request, len(ops))
	for i := range ops {
		requests[i] = ops[i].Request
		if isDenied {
			requests[i].Cost = 0
		}
	}
	ds, err := l.CheckAll(ctx, requests)
	if err != nil {
		return err
	}
	for i := range ops {
		ops[i].Decision = ds[i]
		ops[i].denyExcess()
	}
	return nil
}

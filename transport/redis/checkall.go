package redis

import (
	"context"
	"fmt"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/api"
)

// checkAllUsage is the usage of NORIA.CHECKALL. Its options apply to all checks.
const checkAllUsage = "NORIA.CHECKALL number key limit cost [key limit cost ...] [ID id] [DURABILITY rule] [ONLOST rule] [COLDSTART rule]"

// onCheckAll answers NORIA.CHECKALL, whose checks are charged all or not at all.
func onCheckAll(c *conn, words [][]byte) error {
	asks, err := c.readCheckAll(words[1:])
	if err != nil {
		return err
	}
	for i := range asks {
		c.server.watchLimit(&asks[i])
	}
	if err := c.passGate(); err != nil {
		return err
	}
	if err := takeAll(c.client, c.server.limiter, asks); err != nil {
		return countedError{err}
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
		return nil, fmt.Errorf("%w: %d checks; expected 1 to %d", transport.ErrRequest, number, api.MaxChecks)
	}
	rest := words[1:]
	if options := int64(len(rest)) - 3*number; options < 0 || options%2 != 0 {
		return nil, fmt.Errorf("%w: got %d arguments for %d checks; expected a key, a limit and a cost per check, and a value for each option", transport.ErrRequest, len(rest), number)
	}
	var common bucket.Request
	for options := rest[3*number:]; len(options) > 0; options = options[2:] {
		if err := setOption(&common, options[0], options[1], checkAllUsage); err != nil {
			return nil, err
		}
	}
	asks := make([]ask, number)
	for i := range asks {
		asks[i].Request, asks[i].keys = common, &c.keys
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
		seen[r.Key]++
		if seen[r.Key] > 1 {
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
	a.setRequest(words[0], l, 0)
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

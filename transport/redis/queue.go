package redis

import (
	"bytes"
	"fmt"

	"github.com/noriahq/noria/internal/failure"
)

// A queue holds the commands between MULTI and EXEC, which many clients wrap around pipelines. EXEC
// runs them in order but not atomically.
type queue struct {
	calls     []call
	bytes     int    // the memory of calls' words
	claim     claim  // covers these bytes
	isAborted bool   // a command was rejected, so EXEC fails
	unknown   string // first unknown command, if there was one
}

func queueCommands() []command {
	return []command{
		{name: "multi", usage: "MULTI", minWords: 1, maxWords: 1, immediate: true, run: beginQueue},
		{name: "exec", usage: "EXEC", minWords: 1, maxWords: 1, immediate: true, run: execQueue},
		{name: "discard", usage: "DISCARD", minWords: 1, maxWords: 1, immediate: true, run: discardQueue},
	}
}

func beginQueue(c *conn, _ [][]byte) error {
	if c.queue != nil {
		return redisError{"ERR", "MULTI calls can not be nested"}
	}
	c.queue = &queue{claim: claim{total: &c.server.claimed}}
	return replyOK(c)
}

// wordBytes is the overhead per word.
const wordBytes = 24

// enqueue copies words, which are valid only until the next read.
func (c *conn) enqueue(words [][]byte) {
	q := c.queue
	for _, word := range words {
		q.bytes += wordBytes + len(word)
	}
	switch {
	case len(q.calls) == maxBatch || q.bytes > maxCommand:
		c.abortQueue("too many commands after MULTI; send a pipeline without it")
	case !q.claim.resize(q.bytes):
		c.abortQueue(errMemoryBudget.Error())
	default:
		copied := make([][]byte, len(words))
		for i, word := range words {
			copied[i] = bytes.Clone(word)
		}
		q.calls = append(q.calls, call{words: copied})
		c.writer.simple("QUEUED")
	}
}

// abortQueue drops the queued commands and makes EXEC fail.
func (c *conn) abortQueue(reason string) {
	c.queue.calls, c.queue.isAborted = nil, true
	c.queue.claim.resize(0)
	c.server.limiter.CountUnchecked("large-transaction", fmt.Errorf("%w: %s", failure.ErrTooLarge, reason))
	c.writer.simpleError("ERR", reason)
}

// dropQueue ends the queue of c, and reports whether there was one.
func (c *conn) dropQueue() bool {
	if c.queue == nil {
		return false
	}
	c.queue.claim.resize(0)
	c.queue = nil
	return true
}

func execQueue(c *conn, _ [][]byte) error {
	if c.queue != nil {
		defer c.queue.claim.resize(0) // the commands stay in memory while they run
	}
	q := c.queue
	c.queue = nil
	switch {
	case q == nil:
		return redisError{"ERR", "EXEC without MULTI"}
	case q.unknown != "":
		return redisError{
			"EXECABORT", "Transaction discarded because of previous errors: Noria does not support the command '" + q.unknown + "'.",
		}
	case q.isAborted:
		return redisError{"EXECABORT", "Transaction discarded because of previous errors."}
	}
	c.writer.array(len(q.calls))
	c.execute(q.calls)
	return nil
}

func discardQueue(c *conn, _ [][]byte) error {
	if !c.dropQueue() {
		return redisError{"ERR", "DISCARD without MULTI"}
	}
	return replyOK(c)
}

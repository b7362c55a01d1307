package redis

import (
	"bytes"
	"fmt"

	"github.com/noriahq/noria/transport"
)

// A queue has the commands that a client sends between MULTI and EXEC. Many clients wrap pipelines in MULTI and EXEC. EXEC runs the
// commands one after the other, as a pipeline: other clients may take tokens in between.
type queue struct {
	calls     []call
	bytes     int    // the memory of calls' words
	claim     claim  // covers these bytes
	isAborted bool   // a command was refused, so EXEC refuses all
	unknown   string // first unknown command, if there was one
}

// queueCommands returns the commands that begin and end a queue.
func queueCommands() []command {
	return []command{
		{name: "multi", usage: "MULTI", least: 1, most: 1, atOnce: true, run: beginQueue},
		{name: "exec", usage: "EXEC", least: 1, most: 1, atOnce: true, run: execQueue},
		{name: "discard", usage: "DISCARD", least: 1, most: 1, atOnce: true, run: discardQueue},
	}
}

func beginQueue(c *conn, _ [][]byte) error {
	if c.queue != nil {
		return refusal{"ERR", "MULTI calls can not be nested"}
	}
	c.queue = &queue{claim: claim{total: &c.server.claimed}}
	return replyOK(c)
}

// wordBytes is the memory that a word needs besides its text.
const wordBytes = 24

// enqueue queues a command, whose words are valid until the next read only.
func (c *conn) enqueue(words [][]byte) {
	q := c.queue
	for _, word := range words {
		q.bytes += wordBytes + len(word)
	}
	switch {
	case len(q.calls) == maxBatch || q.bytes > maxCommand:
		c.abortQueue("too many commands after MULTI; send a pipeline without it")
	case !q.claim.resize(q.bytes):
		c.abortQueue(errCrowded.Error())
	default:
		copied := make([][]byte, len(words))
		for i, word := range words {
			copied[i] = bytes.Clone(word)
		}
		q.calls = append(q.calls, call{words: copied})
		c.writer.simple("QUEUED")
	}
}

// abortQueue drops the queued commands, makes EXEC refuse all, and appends the reason as an error.
func (c *conn) abortQueue(reason string) {
	c.queue.calls, c.queue.isAborted = nil, true
	c.queue.claim.resize(0)
	c.server.unjudged.CountUnjudged("large-transaction", fmt.Errorf("%w: %s", transport.ErrTooLarge, reason))
	c.writer.problem("ERR", reason)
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
		defer c.queue.claim.resize(0) // the commands stay in memory until they are answered
	}
	q := c.queue
	c.queue = nil
	switch {
	case q == nil:
		return refusal{"ERR", "EXEC without MULTI"}
	case q.unknown != "":
		return refusal{"EXECABORT", "Transaction discarded because of previous errors: Noria does not support the command '" + q.unknown + "'."}
	case q.isAborted:
		return refusal{"EXECABORT", "Transaction discarded because of previous errors."}
	}
	c.writer.array(len(q.calls))
	c.answer(q.calls)
	return nil
}

func discardQueue(c *conn, _ [][]byte) error {
	if !c.dropQueue() {
		return refusal{"ERR", "DISCARD without MULTI"}
	}
	return replyOK(c)
}

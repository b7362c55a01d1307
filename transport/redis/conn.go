package redis

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/presence"
)

// maxBatch limits the pipelined commands decided before replying.
const maxBatch = 512

type conn struct {
	server *Server
	net    net.Conn
	reader reader
	writer writer
	client context.Context //nolint:containedctx // it ends with the connection
	cancel context.CancelFunc

	id            int64
	name          string // set by the client
	token         string // of the client
	authenticated bool
	needsNoToken  bool      // the port has no tokens, or the client has a verified certificate
	checked       time.Time // time of the last check of token
	quit          bool

	queue             *queue   // commands since MULTI; nil if there was no MULTI
	words             [][]byte // of the batch
	batch             []call
	last              *command                // the command that was looked up last
	keys              keySpace                // of the selected database
	limits            map[string]bucket.Limit // parsed limits of this client
	checks            []*cluster.SingleCheck  // reused by decideEach
	expectsForwarding bool                    // the last pipeline forwarded several commands

	mu      sync.Mutex // guards net against concurrent stop and abort
	stopped bool       // guarded by mu
	stopAt  time.Time  // when stop was called; guarded by mu
}

func newConn(s *Server, nc net.Conn) *conn {
	ctx, cancel := context.WithCancel(context.Background())
	c := &conn{
		server: s, net: nc, reader: reader{from: nc, claim: claim{total: &s.claimed}}, writer: writer{to: nc},
		cancel: cancel, id: s.ids.Add(1),
	}
	c.client = bearer.WithSentToken(presence.OfConn(ctx, nc), &c.token)
	return c
}

const (
	// handshakeTimeout bounds Config.Greet.
	handshakeTimeout = 10 * time.Second

	partialCommandTimeout = 15 * time.Second
)

// handshake calls Config.Greet and reports success.
func (c *conn) handshake() bool {
	s := c.server
	c.needsNoToken = s.Tokens == nil && s.Admin == nil
	c.authenticated = c.needsNoToken
	if s.Greet == nil {
		return true
	}
	raw := c.net
	if raw.SetDeadline(time.Now().Add(handshakeTimeout)) != nil {
		return false
	}
	greeted, admitted, err := s.Greet(raw)
	if err != nil || raw.SetDeadline(time.Time{}) != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.needsNoToken = c.needsNoToken || admitted
	c.net, c.authenticated = greeted, c.needsNoToken
	c.reader.from, c.writer.to = greeted, greeted
	return !c.stopped
}

// serve runs until a disconnect, protocol error or shutdown.
func (c *conn) serve() {
	defer c.abort()
	defer c.reader.claim.resize(0)
	defer c.dropQueue()
	if !c.handshake() {
		return
	}
	for !c.quit {
		err := c.fillBatch()
		if len(c.batch) == 0 && err == nil {
			if c.writer.flush() != nil {
				return
			}
			if err = c.fill(); err == nil {
				continue
			}
			if !errors.Is(err, errProtocol) && !errors.Is(err, errMemoryBudget) {
				c.discardInput()
				return
			}
		}
		c.execute(c.batch)
		if err != nil && !c.quit {
			c.replyBroken(err)
		}
		if (c.quit || len(c.writer.out) >= flushAt) && c.writer.flush() != nil {
			return
		}
	}
}

// fill waits for more bytes, with a deadline only in the middle of a command.
func (c *conn) fill() error {
	isRest := c.reader.begin < c.reader.end
	if isRest {
		c.setReadDeadline(time.Now().Add(partialCommandTimeout))
	}
	if len(c.reader.buf) > smallBuffer {
		c.words = nil // the words would pin the large buffer
	}
	err := c.reader.fill()
	if isRest || c.isStopped() {
		c.setReadDeadline(time.Time{})
	}
	return err
}

// fillBatch fills the batch with commands that have arrived completely.
func (c *conn) fillBatch() error {
	clear(c.batch)
	c.batch, c.words = c.batch[:0], c.words[:0]
	for len(c.batch) < maxBatch {
		was := len(c.words)
		words, ok, err := c.reader.buffered(c.words)
		if err != nil || !ok {
			return err
		}
		c.words = words
		if len(c.batch) == cap(c.batch) {
			c.batch = slices.Grow(c.batch, 1)
			clear(c.batch[len(c.batch):cap(c.batch)])
		}
		c.batch = c.batch[:len(c.batch)+1] // already zeroed
		c.batch[len(c.batch)-1].words = words[was:len(words):len(words)]
	}
	return nil
}

// execute runs batch and appends the replies. Consecutive single-bucket commands are decided
// together; any other is a barrier.
func (c *conn) execute(batch []call) {
	c.recheckToken()
	for i := 0; i < len(batch) && !c.quit; {
		from := i
		for ; i < len(batch) && c.prepare(&batch[i]); i++ {
		}
		c.decide(batch[from:i])
		for j := from; j < i; j++ {
			c.reply(&batch[j])
		}
		if i < len(batch) {
			c.run(&batch[i])
			i++
			if len(c.writer.out) >= flushAt && c.writer.flush() != nil { // its reply may be long
				c.quit = true
			}
		}
	}
}

// prepare parses a single-bucket command. It returns false for other, rejected or queued commands.
func (c *conn) prepare(q *call) bool {
	if q.command = c.commandOf(q.words[0]); q.command == nil || q.command.parse == nil || c.queue != nil ||
		!c.authenticated || !q.command.acceptsArity(len(q.words)) {
		return false
	}
	q.op.keys = &c.keys
	if q.op.Err = q.command.parse(c, q); q.op.Err == nil {
		c.server.watchLimit(&q.op)
	}
	return true
}

// run handles the commands that prepare declined.
func (c *conn) run(q *call) {
	if c.queue != nil && (q.command == nil || !q.command.acceptsArity(len(q.words))) {
		c.queue.isAborted = true
		if q.command == nil && c.queue.unknown == "" {
			c.queue.unknown = nameForError(q.words)
		}
	}
	var err error
	switch {
	case q.command == nil:
		c.replyUnknown(q.words)
	case !c.authenticated && !q.command.noAuth:
		err = errNoAuth
	case !q.command.acceptsArity(len(q.words)):
		err = redisError{"ERR", "wrong number of arguments for '" + q.command.name + "' command; expected " + q.command.usage}
	case c.queue != nil && !q.command.immediate:
		c.enqueue(q.words)
	default:
		err = q.command.run(c, q.words)
	}
	if err != nil {
		c.replyError(q, err)
	}
}

package redis

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/internal/degraded"
	"github.com/noriahq/noria/transport/shed"

	"google.golang.org/grpc/codes"
)

// maxBatch is the maximum number of commands of a pipeline that are decided on before their answers are sent.
const maxBatch = 512

// A conn is a client's connection.
type conn struct {
	server *Server
	net    net.Conn
	reader reader
	writer writer
	client context.Context //nolint:containedctx // it ends with the connection
	cancel context.CancelFunc

	id       int64
	name     string // set by the client
	token    string // of the client
	admitted bool
	checked  time.Time // time of the last check of token
	quit     bool

	queue  *queue   // commands since MULTI; nil if there was no MULTI
	words  [][]byte // of the batch
	batch  []call
	last   *command                // the command that was looked up last
	keys   keyText                 // text of the last keys
	limits map[string]bucket.Limit // parsed limits of this client
	checks []*cluster.SingleCheck  // memory of decideEach
	isAway bool                    // several commands of the last pipeline went to other nodes

	mu      sync.Mutex // guards the field net against the methods stop and cut, which other goroutines call
	stopped bool       // guarded by mu
	stopAt  time.Time  // when stop was called; guarded by mu
}

// A call is one command of a client with its result.
type call struct {
	command *command
	words   [][]byte
	script  *script // only set for commands that run a script
	ask     ask
	next    int // the following call of the same lane, counted from 1; 0 if there is none
}

// An ask is a request to a Limiter about one bucket, with its result.
type ask struct {
	cluster.SingleCheck
	keys   *keyText // makes the key's string; may be nil
	method method
	taken  int64 // number of tokens taken, for takeSome
	excess int64 // the command's cost if it exceeds the limit's burst; Request.Cost is 0 meanwhile
}

// A method is the kind of an ask.
type method uint8

const (
	take     method = iota // take the cost, which may exceed the limit's burst
	takeSome               // take as much of the cost as is there
	giveBack               // return the cost to the bucket
)

func newConn(s *Server, nc net.Conn) *conn {
	ctx, cancel := context.WithCancel(context.Background())
	return &conn{
		server: s, net: nc, reader: reader{from: nc, claim: claim{total: &s.claimed}}, writer: writer{to: nc},
		client: ctx, cancel: cancel, id: s.ids.Add(1),
	}
}

const (
	// greetWait is how long Config.Greet may take.
	greetWait = 10 * time.Second

	// restWait is how long the rest of a command may take after its first part has arrived.
	restWait = 15 * time.Second
)

// greet calls Config.Greet, and reports whether the connection can be served.
func (c *conn) greet() bool {
	s := c.server
	c.admitted = s.Tokens == nil && s.Admin == nil && s.Greet == nil
	if s.Greet == nil {
		return true
	}
	raw := c.net
	if raw.SetDeadline(time.Now().Add(greetWait)) != nil {
		return false
	}
	greeted, admitted, err := s.Greet(raw)
	if err != nil || raw.SetDeadline(time.Time{}) != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.net, c.admitted = greeted, admitted || s.Tokens == nil && s.Admin == nil
	c.reader.from, c.writer.to = greeted, greeted
	return !c.stopped
}

// serve answers commands until the client disconnects or breaks the protocol, or the server stops.
func (c *conn) serve() {
	defer c.cut()
	defer c.reader.claim.resize(0)
	defer c.dropQueue()
	if !c.greet() {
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
			if !errors.Is(err, errProtocol) && !errors.Is(err, errCrowded) {
				c.discardInput()
				return
			}
		}
		c.answer(c.batch)
		if err != nil {
			c.writer.problem("ERR", err.Error())
			c.quit = true
		}
		if (c.quit || len(c.writer.out) >= flushAt) && c.writer.flush() != nil {
			return
		}
	}
}

// fill waits for more bytes. It waits without a deadline for the first byte of a command, and up to restWait for the
// rest.
func (c *conn) fill() error {
	isRest := c.reader.begin < c.reader.end
	if isRest {
		c.setReadDeadline(time.Now().Add(restWait))
	}
	if len(c.reader.buf) > smallBuffer {
		c.words = nil // the words point into the large buffer, and would keep it in memory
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
		c.batch = c.batch[:len(c.batch)+1] // the new element is zero already, and need not be cleared
		c.batch[len(c.batch)-1].words = words[was:len(words):len(words)]
	}
	return nil
}

// answer decides on batch and appends the answers. Consecutive commands about single buckets are decided on
// together. Any other command waits for those before it.
func (c *conn) answer(batch []call) {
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
			if len(c.writer.out) >= flushAt && c.writer.flush() != nil { // the answer to such a command may be long
				c.quit = true
			}
		}
	}
}

// prepare reads a command about one bucket. It returns false if q is not such a command, or if it is refused or
// queued.
func (c *conn) prepare(q *call) bool {
	if q.command = c.commandOf(q.words[0]); q.command == nil || q.command.ask == nil || c.queue != nil || !c.admitted || !q.command.takes(len(q.words)) {
		return false
	}
	q.ask.keys = &c.keys
	q.ask.Err = q.command.ask(c, q)
	return true
}

// decideOne passes the given ask to the limiter, unless parsing its command failed.
func (c *conn) decideOne(a *ask) {
	if a.Err != nil {
		return
	}
	if a.Err = c.passGate(); a.Err != nil {
		return
	}
	switch a.method {
	case take:
		a.take(c.client, c.server.limiter)
	case takeSome:
		a.takeSome(c.client, c.server.limiter)
	case giveBack:
		a.Decision, a.Err = c.server.limiter.GiveBack(c.client, a.Request)
	}
}

// take takes the cost.
func (a *ask) take(ctx context.Context, l Limiter) {
	a.hideExcess()
	a.Decision, a.Err = l.Check(ctx, a.Request)
	a.denyExcess()
}

// hideExcess makes the cost of a's request 0 if it exceeds the limit's burst.
func (a *ask) hideExcess() {
	if r := &a.Request; r.Cost > r.Limit.Burst {
		a.excess, r.Cost = r.Cost, 0
	}
}

// denyExcess undoes hideExcess after the decision. The request is denied permanently, and nothing was taken.
func (a *ask) denyExcess() {
	if a.excess > 0 {
		a.Request.Cost, a.excess = a.excess, 0
		degraded.DenyForever(&a.Decision)
	}
}

// someTries is the number of attempts that takeSome makes. One may not be enough, because other callers may take the
// tokens that it has found.
const someTries = 5

// takeSome asks how many tokens there are, and takes them.
func (a *ask) takeSome(ctx context.Context, l Limiter) {
	r := a.Request
	for range someTries {
		r.Cost = 0
		if a.Decision, a.Err = l.Check(ctx, r); a.Err != nil {
			return
		}
		if a.Decision.Undecided {
			return
		}
		left := a.Decision.Remaining
		if a.Decision.Degraded {
			left = max(left, 1) // the bucket may have tokens, and a check with a cost waits for its holder
		}
		if r.Cost = min(a.Request.Cost, left); r.Cost == 0 {
			break
		}
		if a.Decision, a.Err = l.Check(ctx, r); a.Err != nil {
			return
		}
		if a.Decision.Allowed {
			a.taken = r.Cost
			return
		}
		if a.Decision.Degraded {
			return
		}
	}
	if a.Decision.Allowed {
		a.Decision.Allowed, a.Decision.RetryAfter = false, a.Decision.NextToken(&r.Limit)
	}
}

// reply appends the answer to q, which was decided on.
func (c *conn) reply(q *call) {
	if q.ask.Err == nil && q.ask.Decision.Degraded {
		q.ask.Err = q.degradedError()
	}
	if q.ask.Err != nil {
		c.replyError(q.ask.Err)
		return
	}
	q.command.reply(&c.writer, q)
}

// degradedError returns the error that replaces q's degraded decision, or nil if the answer can express that decision. Clients
// of other limiters have their own way to handle errors.
func (q *call) degradedError() error {
	switch d := &q.ask.Decision; {
	case d.Allowed, d.RetryAfter == bucket.Never, strings.HasPrefix(q.command.name, "noria."):
		return nil
	case d.Undecided:
		return transport.ErrUndecided
	case q.script != nil && q.script.deniesByCount:
		return refusal{"TRYAGAIN", "the node has no majority, and may not admit the request on its own"}
	}
	return nil
}

// run answers a command that is not about a single bucket, and one that is refused.
func (c *conn) run(q *call) {
	if c.queue != nil && (q.command == nil || !q.command.takes(len(q.words))) {
		c.queue.isAborted = true
		if q.command == nil && c.queue.unknown == "" {
			c.queue.unknown = nameForError(q.words)
		}
	}
	switch {
	case q.command == nil:
		c.replyUnknown(q.words)
	case !c.admitted && !q.command.open:
		c.writer.problem("NOAUTH", "Authentication required.")
	case !q.command.takes(len(q.words)):
		c.writer.problem("ERR", "wrong number of arguments for '"+q.command.name+"' command; want "+q.command.usage)
	case c.queue != nil && !q.command.atOnce:
		c.queue.add(&c.writer, q.words)
	default:
		if err := q.command.run(c, q.words); err != nil {
			c.replyError(err)
		}
	}
}

// A refusal is an error in the form of Redis: a code and a text.
type refusal struct{ code, text string }

func (r refusal) Error() string { return r.code + " " + r.text }

// replyError appends err as an error.
func (c *conn) replyError(err error) {
	var r refusal
	if errors.As(err, &r) {
		c.writer.problem(r.code, r.text)
		return
	}
	told := transport.FailureOf(err)
	code := "ERR"
	switch {
	case told.Code == codes.Internal && c.client.Err() == nil:
		c.server.Log.Error("command not answered", "err", err)
	case told.RetryAfter > 0:
		code = "TRYAGAIN" // clients repeat a command after this code
	}
	c.writer.problem(code, told.Detail)
}

// recheckAfter is the interval at which the token of an open connection is checked.
const recheckAfter = time.Second

// recheckToken withdraws the admission of a client if its token was removed.
func (c *conn) recheckToken() {
	if c.token == "" {
		return
	}
	if now := time.Now(); now.Sub(c.checked) >= recheckAfter {
		c.checked = now
		if _, ok := c.server.nameOf(c.token); !ok {
			c.token, c.admitted = "", false
		}
	}
}

// nameOf returns the name of a token, and whether the token is known.
func (s *Server) nameOf(token string) (name string, ok bool) {
	if name, ok = s.Tokens.Name(token); ok {
		return name, true
	}
	return s.Admin.Name(token)
}

// passGate returns an error if the node is too busy for a check.
func (c *conn) passGate() error {
	if !c.server.Gate.Wait(c.client, shed.Redis, shed.Check) {
		return transport.ErrOverloaded
	}
	return nil
}

package redis

import (
	"context"
	"hash/maphash"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/internal/capability"
	"github.com/noriahq/noria/transport/internal/turns"
	"github.com/noriahq/noria/transport/internal/unjudged"
	"github.com/noriahq/noria/transport/shed"
)

// A Limiter decides on requests, and takes tokens back. *cluster.Node is one. Its methods are called concurrently.
type Limiter interface {
	// Check takes r's cost from its bucket, or denies r.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// CheckAll takes the costs of all of rs or of none. It returns one decision for each of rs, in their order.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)

	// GiveBack returns r's cost to its bucket.
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// Settle settles reservations. It returns one Settled for each of s, in their order.
	Settle(ctx context.Context, s ...bucket.Settlement) ([]bucket.Settled, error)

	// Reset forgets the bucket named key: it is full again.
	Reset(ctx context.Context, key string) error

	// Status returns the node's view of itself and of the cluster.
	Status() cluster.Status
}

// Config configures a Server. Its zero value is ready for use.
type Config struct {
	// Tokens are the tokens that clients have to send with AUTH or HELLO, as the password. The user name is the name
	// of the token, and may be omitted. Default: nil, clients need no token.
	Tokens *bearer.Tokens

	// Admin are further tokens that are accepted. Default: none.
	Admin *bearer.Tokens

	// Greet is called before the first command of a connection, for example for a TLS handshake. It may take 10 s. It
	// returns the connection to use from then on, and whether the client needs no token because it has a verified
	// certificate. Default: nil, none.
	Greet func(net.Conn) (c net.Conn, admitted bool, err error)

	// Gate decides which commands are refused when the node is overloaded. Default: nil, none is refused.
	Gate *shed.Gate

	// Log receives errors that are the node's fault, and warnings about keys that have more than one limit.
	// Default: none are logged.
	Log *slog.Logger
}

// A Server serves clients of Redis. New returns one.
type Server struct {
	Config
	limiter  Limiter
	together capability.BatchChecker // the limiter as a BatchChecker, or nil if it does not implement that interface
	unjudged unjudged.Counter
	self     string // the node's ID
	commands map[string]*command
	scripts  map[string]*script
	ids      atomic.Int64
	claimed  atomic.Int64 // the part of sharedBytes that connections use
	seed     maphash.Seed // of the hashes that spread a pipeline over lanes
	workers  workers
	stopWork func() // ends workers

	turns             *turns.Detector
	sawCustomDuration atomic.Bool

	mu      sync.Mutex
	closed  bool                      // guarded by mu
	serving map[net.Listener]struct{} // guarded by mu
	conns   map[*conn]struct{}        // guarded by mu
	running sync.WaitGroup            // one for each of conns; grows only while not closed
}

// New returns a Server that asks l for decisions.
func New(l Limiter, c Config) *Server {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	s := &Server{
		Config: c, limiter: l, self: string(l.Status().Node), seed: maphash.MakeSeed(), commands: newCommands(), scripts: newScripts(),
		serving: map[net.Listener]struct{}{}, conns: map[*conn]struct{}{}, workers: workers{lanes: make(chan lane)},
	}
	s.together, _ = l.(capability.BatchChecker)
	s.unjudged = unjudged.CounterOf(l)
	s.turns = turns.New(c.Log)
	s.turns.Help = "use separate keys for each limit on the Redis port: in rate-limiter-flexible, give each limiter its own keyPrefix. The " +
		"warning is harmless while a limit change is rolling out"
	s.stopWork = sync.OnceFunc(s.workers.stop)
	return s
}

// Serve serves the connections of l until Shutdown, and then returns nil. It closes l.
func (s *Server) Serve(l net.Listener) error {
	defer l.Close()
	if !s.open(func() { s.serving[l] = struct{}{} }) {
		return nil
	}
	for wait := time.Millisecond; ; {
		c, err := l.Accept()
		if err == nil {
			wait = time.Millisecond
			s.start(c)
			continue
		}
		s.mu.Lock()
		closed := s.closed
		s.mu.Unlock()
		if closed {
			return nil
		}
		var passing interface{ Temporary() bool }
		if passing, _ = err.(interface{ Temporary() bool }); passing == nil || !passing.Temporary() {
			return err
		}
		time.Sleep(wait) // the process may have too many open files
		wait = min(2*wait, time.Second)
	}
}

// open calls f, unless s is closed.
func (s *Server) open(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		f()
	}
	return !s.closed
}

// start serves nc in a new goroutine.
func (s *Server) start(nc net.Conn) {
	c := newConn(s, nc)
	if !s.open(func() { s.conns[c] = struct{}{}; s.running.Add(1) }) {
		_ = nc.Close()
		return
	}
	go func() {
		defer s.running.Done()
		c.serve()
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	}()
}

// Shutdown refuses new connections and commands, and waits until the commands that were read are answered. It closes
// the remaining connections when ctx is done.
func (s *Server) Shutdown(ctx context.Context) {
	s.mu.Lock()
	s.closed = true
	for l := range s.serving {
		_ = l.Close()
	}
	for c := range s.conns {
		c.stop()
	}
	s.mu.Unlock()
	done := make(chan struct{})
	go func() { s.running.Wait(); close(done) }()
	select {
	case <-done:
	case <-ctx.Done():
		s.mu.Lock()
		for c := range s.conns {
			c.cut()
		}
		s.mu.Unlock()
		<-done
	}
	s.stopWork()
}

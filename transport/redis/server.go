package redis

import (
	"context"
	"hash/maphash"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/transport/internal/alternation"
)

// Config configures a Server. Its zero value is ready for use.
type Config struct {
	// Tokens are the passwords for AUTH and HELLO. The optional username is the token's name.
	// Default: nil, no authentication.
	Tokens *bearer.Tokens

	// Admin are further tokens that are accepted. Default: none.
	Admin *bearer.Tokens

	// Greet, if not nil, performs a handshake such as TLS, within 10 s. It returns the connection
	// to use, and whether a verified certificate replaces the token.
	Greet func(net.Conn) (c net.Conn, admitted bool, err error)

	// Gate, if not nil, sheds commands under overload.
	Gate *shed.Gate

	// Log receives internal errors, and warnings about keys with several limits. Default: discard.
	Log *slog.Logger

	// Meter counts what the calls to the limiter do not show. Default: nothing is counted.
	Meter capability.Meter
}

// A Server serves Redis clients. Create it with New.
type Server struct {
	Config
	limiter  *limiter
	self     string // the node's ID
	commands map[string]*command
	scripts  map[string]*script
	ids      atomic.Int64
	claimed  atomic.Int64 // the part of sharedBytes that connections use
	seed     maphash.Seed // for hashing keys to lanes
	workers  workers
	stopWork func() // ends workers

	limitConflicts    *alternation.Detector
	sawCustomDuration atomic.Bool

	mu      sync.Mutex
	closed  bool                      // guarded by mu
	serving map[net.Listener]struct{} // guarded by mu
	conns   map[*conn]struct{}        // guarded by mu
	running sync.WaitGroup            // one for each of conns; grows only while not closed
}

type limiter struct {
	capability.Limiter
	capability.Meter
}

// New returns a Server backed by l.
func New(l capability.Limiter, c Config) *Server {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	s := &Server{
		Config: c, limiter: &limiter{l, capability.MeterOr(c.Meter, l)}, self: string(l.Status().Node),
		seed: maphash.MakeSeed(), commands: newCommands(), scripts: newScripts(),
		serving: map[net.Listener]struct{}{}, conns: map[*conn]struct{}{}, workers: workers{lanes: make(chan lane)},
	}
	s.limitConflicts = alternation.New(c.Log)
	s.limitConflicts.Help = "use separate keys for each limit on the Redis port: in rate-limiter-flexible, give each limiter its own keyPrefix. The " +
		"warning is harmless while a limit change is rolling out"
	s.stopWork = sync.OnceFunc(s.workers.stop)
	return s
}

// Serve serves the connections of l until Shutdown, and then returns nil. It closes l.
func (s *Server) Serve(l net.Listener) error {
	defer l.Close()
	if !s.ifOpen(func() { s.serving[l] = struct{}{} }) {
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
		var temporary interface{ Temporary() bool }
		if temporary, _ = err.(interface{ Temporary() bool }); temporary == nil || !temporary.Temporary() {
			return err
		}
		time.Sleep(wait) // the process may have too many open files
		wait = min(2*wait, time.Second)
	}
}

// ifOpen calls f, unless s is closed.
func (s *Server) ifOpen(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		f()
	}
	return !s.closed
}

func (s *Server) start(nc net.Conn) {
	c := newConn(s, nc)
	if !s.ifOpen(func() { s.conns[c] = struct{}{}; s.running.Add(1) }) {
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

// Shutdown rejects new connections and commands, and waits for pending replies. It closes the
// remaining connections when ctx is done.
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
			c.abort()
		}
		s.mu.Unlock()
		<-done
	}
	s.stopWork()
}

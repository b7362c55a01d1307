package door

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/transport/api"
)

// A Door is an open port and its server.
type Door struct {
	Name     string // of the port's flag
	Listener net.Listener
	Serve    func(net.Listener) error  // returns after stop
	Stop     func(ctx context.Context) // ends connections gracefully, and at once when ctx ends
}

// ForHTTP returns a door that is served by s.
func ForHTTP(s *http.Server) Door {
	api.BoundBodies(s)
	locked := s.TLSConfig != nil // checked here, because net/http sets a TLSConfig of its own when it starts to serve
	var f fresh
	noted := s.ConnState
	s.ConnState = func(c net.Conn, state http.ConnState) {
		f.note(c, state)
		if noted != nil {
			noted(c, state)
		}
	}
	s.RegisterOnShutdown(func() { time.AfterFunc(freshWait, f.close) })
	var parting atomic.Bool
	s.Handler = closeWhile(&parting, s.Handler)
	var open atomic.Pointer[net.Listener]
	return Door{
		Serve: func(l net.Listener) error {
			l = patient{l, s.IdleTimeout, locked}
			open.Store(&l)
			serve := s.Serve
			if locked {
				serve = func(l net.Listener) error { return s.ServeTLS(l, "", "") }
			}
			if err := serve(l); !errors.Is(err, http.ErrServerClosed) && !parting.Load() {
				return err
			}
			return nil
		},
		Stop: func(ctx context.Context) {
			parting.Store(true)
			if l := open.Load(); l != nil {
				_ = (*l).Close() // Shutdown does so again
			}
			f.awaitParting(ctx)
			if s.Shutdown(ctx) != nil {
				_ = s.Close() // ctx ended before the graceful shutdown did
			}
		},
	}
}

// closeWhile returns a handler that calls h. While parting is set, each connection is closed after its next answer.
func closeWhile(parting *atomic.Bool, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if parting.Load() {
			w.Header().Set("Connection", "close") // over HTTP/2, net/http sends a GOAWAY instead of this header
		}
		h.ServeHTTP(w, r)
	})
}

// partingWait is how long a graceful stop still answers on connections that are kept alive. Each answer closes its connection.
// Without this time, a client could send a request just when the node closes the connection, and would not know whether it counted.
const partingWait = 250 * time.Millisecond

// freshWait is how long a graceful stop waits for the first request on a connection.
const freshWait = 250 * time.Millisecond

// fresh is the set of the connections of a server that have not sent a request yet, such as those that clients open in advance.
// Without it, http.Server.Shutdown would wait five seconds for each.
type fresh struct {
	mu    sync.Mutex
	conns map[net.Conn]bool // guarded by mu
	open  int               // connections of all kinds; guarded by mu
}

// awaitParting waits until all connections are closed, but for partingWait at most.
func (f *fresh) awaitParting(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, partingWait)
	defer cancel()
	ticks := time.NewTicker(partingWait / 50)
	defer ticks.Stop()
	for f.countOpen() > 0 && ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-ticks.C:
		}
	}
}

func (f *fresh) countOpen() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.open
}

// note is called for each change of a connection's state: it is the server's ConnState callback.
func (f *fresh) note(c net.Conn, state http.ConnState) {
	if w := waitingOf(c); w != nil {
		w.note(c, state)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if state == http.StateNew {
		f.open++
	}
	if state == http.StateClosed || state == http.StateHijacked {
		f.open--
	}
	if state != http.StateNew {
		delete(f.conns, c)
		return
	}
	if f.conns == nil {
		f.conns = map[net.Conn]bool{}
	}
	f.conns[c] = true
}

// close closes all connections in f.
func (f *fresh) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for c := range f.conns {
		_ = c.Close()
	}
	clear(f.conns)
}

// forGRPC returns a door that is served by s.
func forGRPC(s *grpc.Server) Door {
	return Door{
		Serve: func(l net.Listener) error {
			if err := s.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
				return err
			}
			return nil
		},
		Stop: func(ctx context.Context) { api.Shutdown(ctx, s) },
	}
}

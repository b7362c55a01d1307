// Package console shows a fleet to its operators, on one page and as JSON.
//
// This package is for building servers. Applications use transport/noria.
//
// A Console belongs to one node and asks all others through it, so the page of any node shows the whole fleet. It polls
// them only while a client is watching. The page is embedded and loads nothing from elsewhere. Only admins see keys.
//
// The page also shows callers and changes their limits, if its server has the routes of a node's admin port beside /console. It
// learns that from GET /whoami. On any other server it shows the fleet alone.
package console

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

// A Node is the source of a Console's data. *cluster.Node implements it.
type Node interface {
	Status() cluster.Status
	Targets() (members []ring.Member, targets []uint16)
	Reports(ctx context.Context, q func(ring.Member) cluster.Question) ([]cluster.Report, error)
	Follow(back int) *cluster.Follower
	Where(key string) (cluster.Place, error)
	Check(ctx context.Context, req bucket.Request) (bucket.Decision, error)
}

// Config configures a Console. Node is required.
type Config struct {
	// Node answers for itself, and asks the other members.
	Node Node

	// Admin reports whether the sender of a request may see keys and check them. Default: nobody may.
	Admin func(*http.Request) bool

	// Every is the interval at which the members are polled while a client is watching. Default: 1s. While partitions
	// move, it is a quarter of that.
	Every time.Duration

	// MaxListeners is the number of clients that may watch at once. Further ones are refused. Default: 64. Each costs a
	// message of a few kB per second.
	MaxListeners int

	// Logger receives the console's log. Default: nothing is logged.
	Logger *slog.Logger
}

// A Console shows a fleet. It is safe for concurrent use.
type Console struct {
	config Config
	hub    *hub
	mux    *http.ServeMux
	pages  pages

	closed chan struct{} // closed by Close
	once   sync.Once
}

// New returns a Console. It does not poll the members until a client watches. Close ends it.
func New(c Config) (*Console, error) {
	if c.Node == nil {
		return nil, errors.New("console: Node is nil, expected a *cluster.Node")
	}
	if c.Every < 0 || c.MaxListeners < 0 {
		return nil, errors.New("console: Every or MaxListeners is negative, expected more than 0")
	}
	c.Every = cmp.Or(c.Every, time.Second)
	c.MaxListeners = cmp.Or(c.MaxListeners, 64)
	if c.Admin == nil {
		c.Admin = func(*http.Request) bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	pages, err := newPages()
	if err != nil {
		return nil, err
	}
	con := &Console{config: c, mux: http.NewServeMux(), pages: pages, closed: make(chan struct{})}
	con.hub = newHub(c, con.closed)
	con.route()
	return con, nil
}

// route registers the handlers:
//
//	GET  /console         the page, with all it needs below /console/static/
//	GET  /console/state   a State, as JSON
//	GET  /console/live    States and events as server-sent events, until the console is closed
//	POST /console/key     the members' data about a key, for admins
//	POST /console/check   checks a key, for admins
func (c *Console) route() {
	c.mux.HandleFunc("GET /console", c.servePage)
	c.mux.HandleFunc("GET /console/{$}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "../console") // http.Redirect would make it absolute, and lose a stripped prefix
		w.WriteHeader(http.StatusMovedPermanently)
	})
	c.mux.HandleFunc("GET /console/static/{name}", c.serveStatic)
	c.mux.HandleFunc("GET /console/state", c.serveState)
	c.mux.HandleFunc("GET /console/live", c.serveLive)
	c.mux.HandleFunc("POST /console/key", c.adminsOnly(c.serveKey))
	c.mux.HandleFunc("POST /console/check", c.adminsOnly(c.serveCheck))
}

// ServeHTTP implements http.Handler, for /console and all paths below it.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) { c.mux.ServeHTTP(w, r) }

// Close ends all streams, so that a server that stops gracefully does not wait for them. It does not block.
func (c *Console) Close() { c.once.Do(func() { close(c.closed) }) }

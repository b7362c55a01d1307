// Package console serves the cluster dashboard, as a web page and as JSON.
//
// Any node's Console shows the whole cluster, and polls members only while a client is watching.
// The page is embedded and self-contained. Only admins see keys.
//
// The page also manages callers and limits if GET /whoami shows that the server has the admin routes.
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
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

// A Node is the source of a Console's data. *cluster.Node implements it.
type Node interface {
	Status() cluster.Status
	Targets() (members []ring.Member, targets []uint16)
	Reports(ctx context.Context, q func(ring.Member) cluster.ReportQuery) ([]cluster.Report, error)
	Follow(back int) *cluster.Follower
	Locate(key string) (cluster.Place, error)
	Levels(ctx context.Context, keys []store.Match) (map[string]store.Level, error)
	Check(ctx context.Context, req bucket.Request) (bucket.Decision, error)
}

// Config configures a Console. Node is required.
type Config struct {
	// Node is the local member, which queries the others.
	Node Node

	// Admin reports whether a request may see and check keys. Default: none may.
	Admin func(*http.Request) bool

	// Every is the polling interval, quartered while partitions move. Default: 1s.
	Every time.Duration

	// MaxListeners limits concurrent viewers, each costing a few kB per second. Default: 64.
	MaxListeners int

	// Logger defaults to discarding.
	Logger *slog.Logger
}

// A Console is a cluster dashboard. It is safe for concurrent use.
type Console struct {
	config Config
	hub    *hub
	mux    *http.ServeMux
	pages  pages

	closed chan struct{} // closed by Close
	once   sync.Once
}

// New returns an idle Console. The caller must Close it.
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

// Close ends all streams so that they do not delay a graceful shutdown. It does not block.
func (c *Console) Close() { c.once.Do(func() { close(c.closed) }) }

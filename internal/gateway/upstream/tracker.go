package upstream

import (
	"cmp"
	"context"
	"hash/maphash"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/ratelog"
)

// A Transport has the connections to one host.
type Transport interface {
	http.RoundTripper
	CloseIdleConnections()
}

// Config configures the upstreams of a route. All fields are required.
type Config struct {
	Route *policy.Route

	// Connect returns the transport for u. It connects to the IP address, unless that is "".
	Connect func(u *policy.Upstream, address string) Transport

	// Target returns a copy of a request that is addressed to a server.
	Target func(*http.Request, *Server) *http.Request

	// NewCheck returns the request that checks the health of a server. Its errors are logged.
	NewCheck func(context.Context, *Server) (*http.Request, error)

	// Resolve returns the addresses of a host, for Route.AllAddresses. After a temporary failure, it
	// returns the last ones with the error.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)

	ResolveEvery time.Duration // the interval of those lookups

	Logger *slog.Logger

	warn *ratelog.Warner
}

// A Tracker has the current pool of a route, which changes with the addresses of its upstreams.
// A Tracker is safe for concurrent use.
type Tracker struct {
	config    Config
	upstreams []policy.Upstream
	seed      maphash.Seed // selects this gateway's subset of too many addresses
	current   atomic.Pointer[Pool]

	lifetime context.Context    //nolint:containedctx // the parent of each pool's
	retire   context.CancelFunc // ends lifetime
}

// NewTracker returns a Tracker that continues what previous knows about the same upstreams. previous,
// which may be nil, is the route's Tracker under the last policy. NewTracker opens no connections.
func NewTracker(c Config, previous *Tracker) *Tracker {
	c.warn = ratelog.New(c.Logger)
	t := &Tracker{config: c, seed: maphash.MakeSeed()}
	t.lifetime, t.retire = context.WithCancel(context.Background())
	for i := range min(len(c.Route.Upstreams), verdict.MaxUpstreams) { // only a program can set more
		t.upstreams = append(t.upstreams, c.Route.UpstreamAt(i))
	}
	var known []*Server
	if previous != nil {
		t.seed, known = previous.seed, previous.Pool().all
	}
	addresses := map[string][]string{}
	if c.Route.AllAddresses {
		addresses = addressesOf(known)
	}
	t.current.Store(t.newPool(addresses, known, nil))
	return t
}

// Pool returns the current upstreams.
func (t *Tracker) Pool() *Pool { return t.current.Load() }

// addressesOf returns the sorted addresses of servers, by host name.
func addressesOf(servers []*Server) map[string][]string {
	byHost := map[string][]string{}
	for _, u := range servers {
		if host := u.URL.Hostname(); u.address != "" && !slices.Contains(byHost[host], u.address) {
			byHost[host] = append(byHost[host], u.address)
			slices.Sort(byHost[host])
		}
	}
	return byHost
}

// newPool returns a pool with a server for each address, and for each upstream without any. It takes
// the state from the known servers, and the connections from the connected ones.
func (t *Tracker) newPool(addresses map[string][]string, known, connected []*Server) *Pool {
	var servers []*Server
	for _, u := range t.upstreams {
		counters := new(Counters)
		if i := slices.IndexFunc(known, func(k *Server) bool { return k.Name == u.Name }); i >= 0 {
			counters = known[i].Counters
		}
		own := addresses[u.URL.Hostname()]
		if len(own) == 0 {
			own = []string{""}
		}
		for _, address := range own[:min(len(own), t.maxAddresses())] {
			s := &Server{Upstream: u, state: new(state), Counters: counters, address: address}
			if i := slices.IndexFunc(known, func(k *Server) bool { return k.id() == s.id() && *k.URL == *u.URL }); i >= 0 {
				s.state = known[i].state
			}
			s.transport = t.transportFor(s, slices.Concat(connected, servers))
			servers = append(servers, s)
		}
	}
	p := newPool(&t.config, servers)
	lifetime, replace := context.WithCancel(t.lifetime)
	p.replaced, p.replace = lifetime.Done(), replace
	return p
}

func (t *Tracker) maxAddresses() int { return verdict.MaxUpstreams / len(t.upstreams) }

func (t *Tracker) transportFor(s *Server, connected []*Server) Transport {
	for _, other := range connected {
		if s.hasSameHost(other) && s.URL.Scheme == other.URL.Scheme {
			return other.transport
		}
	}
	return t.config.Connect(&s.Upstream, s.address)
}

// Run checks the health of the upstreams, and follows their addresses, until ctx ends.
func (t *Tracker) Run(ctx context.Context) {
	for ctx.Err() == nil {
		old := t.Pool()
		checking, stop := context.WithCancel(ctx)
		var checks sync.WaitGroup
		checks.Go(func() { old.watchHealth(checking) })
		if addresses, ok := t.awaitAddresses(ctx, addressesOf(old.all)); ok {
			next := t.newPool(addresses, old.all, old.all)
			t.current.Store(next)
			old.replace()
			t.config.Logger.Info("upstream addresses changed", "route", t.config.Route.Name, "server_count", len(next.all))
		}
		stop()
		checks.Wait()
	}
}

// awaitAddresses returns the addresses once they differ from the current ones, or false when ctx ends.
func (t *Tracker) awaitAddresses(ctx context.Context, current map[string][]string) (_ map[string][]string, ok bool) {
	if !t.config.Route.AllAddresses {
		<-ctx.Done()
		return nil, false
	}
	tick := time.NewTicker(t.config.ResolveEvery)
	defer tick.Stop()
	for wait := len(current) > 0; ; wait = true {
		if wait {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return nil, false
			}
		}
		if next := t.resolveAll(ctx); !maps.EqualFunc(next, current, slices.Equal) && ctx.Err() == nil {
			return next, true
		}
	}
}

// resolveAll returns the addresses of the hosts that have any.
func (t *Tracker) resolveAll(ctx context.Context) map[string][]string {
	found := make([][]string, len(t.upstreams))
	var lookups sync.WaitGroup
	for i := range t.upstreams {
		lookups.Go(func() { found[i] = t.resolve(ctx, &t.upstreams[i]) })
	}
	lookups.Wait()
	next := map[string][]string{}
	for i, addresses := range found {
		if len(addresses) > 0 {
			next[t.upstreams[i].URL.Hostname()] = addresses
		}
	}
	return next
}

// resolve returns u's sorted addresses.
func (t *Tracker) resolve(ctx context.Context, u *policy.Upstream) (addresses []string) {
	found, err := t.config.Resolve(ctx, u.URL.Hostname())
	switch {
	case err == nil, ctx.Err() != nil:
	case len(found) > 0:
		t.config.warn.Log("upstream lookup failed; keeping its addresses", err.Error(), "route", t.config.Route.Name, "upstream", u.Name)
	default:
		t.config.warn.Log("upstream lookup failed", err.Error(), "route", t.config.Route.Name, "upstream", u.Name)
	}
	for _, a := range found {
		addresses = append(addresses, a.Unmap().String())
	}
	slices.SortFunc(addresses, func(a, b string) int { return cmp.Compare(maphash.String(t.seed, a), maphash.String(t.seed, b)) })
	addresses = slices.Compact(addresses)
	addresses = addresses[:min(len(addresses), t.maxAddresses())]
	slices.Sort(addresses)
	return addresses
}

// Retire marks all pools as replaced, and closes their idle connections. Active ones close when their
// request ends or after the idle timeout.
func (t *Tracker) Retire() {
	t.retire()
	for _, u := range t.Pool().all {
		u.transport.CloseIdleConnections()
	}
}

// Package upstream balances and retries the requests of a route across its upstreams.
//
// It owns their addresses, health and load, and knows nothing of limits or the content of bodies.
package upstream

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
)

// A Pool is a fixed set of one route's upstreams. It prefers healthy upstreams, and among them the
// one with the fewest running requests. Its methods are safe for concurrent use.
type Pool struct {
	*Config
	all     []*Server
	turn    atomic.Uint32 // counts requests, so that equal upstreams take turns
	choices []schedule.Upstream
	prober  *prober // nil without health checks

	replaced <-chan struct{}
	replace  context.CancelFunc // closes replaced
}

// A Server is an upstream in a pool, or one address of it.
type Server struct {
	policy.Upstream // read-only
	*state

	Counters *Counters // shared by the addresses of an upstream

	address   string // the IP address, or "" to resolve the URL's host for each connection
	transport Transport
	account   verdict.UpstreamSet // the upstreams with the same Account
	sameHost  verdict.UpstreamSet // those with the same host, port and address

	// isProvider is set if each upstream of its priority is an account with a credential and one
	// address. They get no slower when busy, so affinity comes before load.
	isProvider bool
}

// A state is what requests and health checks have shown about a server. It outlives reloads.
type state struct {
	running          atomic.Int64
	unreachableUntil atomic.Int64  // in Unix nanoseconds
	pausedUntil      atomic.Int64  // from Retry-After, in Unix nanoseconds
	unhealthy        atomic.Bool   // the last health check failed
	failures         failureStreak // of requests other than model calls
	models           modelTable
	badRequests      badRequests
}

// id distinguishes u from the other servers of its route, in logs and schedulers.
func (u *Server) id() string {
	if u.address == "" {
		return u.Name
	}
	return u.Name + "@" + u.address
}

// score is a rendezvous hash: all gateways agree on it, and a change of the pool moves few conversations.
func (u *Server) score(affinity uint64) uint64 {
	h := xxhash.NewWithSeed(affinity)
	_, _ = h.WriteString(u.id()) // never fails
	return h.Sum64()
}

func (u *Server) hasSameHost(other *Server) bool {
	return u.address == other.address && strings.EqualFold(u.URL.Host, other.URL.Host)
}

// maxPause caps Retry-After, which may have been meant for one caller only.
const maxPause = 30 * time.Second

func newPool(c *Config, servers []*Server) *Pool {
	p := &Pool{Config: c, all: servers}
	for _, u := range p.all {
		u.account = p.matching(func(other *Server) bool { return other.Account == u.Account })
		u.sameHost = p.matching(u.hasSameHost)
		p.choices = append(p.choices, schedule.Upstream{Name: u.id(), Account: u.Account, Priority: u.Priority, IsDown: u.isDown})
	}
	for _, u := range p.all {
		u.isProvider = !slices.ContainsFunc(p.all, func(o *Server) bool {
			return o.Priority == u.Priority && (!o.HasCredential || o.account.Len() > 1)
		})
	}
	if c.Route.Health.Path != "" {
		p.prober = &prober{pool: p, states: make([]probeState, len(p.all))}
	}
	return p
}

// Replaced returns a channel that is closed once new requests get another pool.
func (p *Pool) Replaced() <-chan struct{} { return p.replaced }

func (p *Pool) everyone() verdict.UpstreamSet { return verdict.UpstreamsBelow(len(p.all)) }

func (p *Pool) matching(matches func(*Server) bool) (set verdict.UpstreamSet) {
	for i, u := range p.all {
		if matches(u) {
			set = set.Union(verdict.UpstreamSetOf(i))
		}
	}
	return set
}

// HasAccounts reports whether any upstream has settings of its own.
func (p *Pool) HasAccounts() bool {
	return slices.ContainsFunc(p.all, func(u *Server) bool { return u.Account != "" })
}

// Choices returns the upstreams for a scheduler, those that s allows, and their prober or nil.
func (p *Pool) Choices(s *Selection) (_ []schedule.Upstream, eligible verdict.UpstreamSet, probes verdict.Prober) {
	if p.prober != nil {
		probes = p.prober
	}
	choices := p.choices
	if !s.standby.IsEmpty() {
		choices = slices.Clone(choices)
		for i := range s.standby.All() {
			choices[i].IsStandby = true
			choices[i].Priority += standbyPriority
		}
	}
	return choices, p.everyone().Minus(s.excluded), probes
}

// standbyPriority exceeds every priority in a policy.
const standbyPriority = 1000

// unreachableFor is how long a failure to connect marks an upstream as down at this node.
const unreachableFor = time.Second

func (u *Server) isDown() bool {
	until := u.unreachableUntil.Load()
	return u.unhealthy.Load() || until != 0 && until > time.Now().UnixNano()
}

func (u *Server) isUnreachable(now time.Time) bool { return u.unreachableUntil.Load() > now.UnixNano() }

// Servers returns the upstreams in the order of the policy. The caller must not change the slice.
func (p *Pool) Servers() []*Server { return p.all }

// A pick describes the choice of an upstream for one attempt.
type pick struct {
	among     verdict.UpstreamSet // not empty
	tried     verdict.UpstreamSet
	standby   verdict.UpstreamSet // see Selection.PreferFirstAccount
	preferred int                 // counts as the least busy; negative for none
	caller    Caller
	affinity  uint64 // see Options

	isModelCall bool
	model       string
}

// failuresAt returns the failures that concern the request, or nil.
func (c *pick) failuresAt(u *Server) *failureStreak {
	if !c.isModelCall {
		return &u.failures
	}
	if h := u.models.find(c.model); h != nil {
		return &h.failures
	}
	return nil
}

// pickUpstream chooses the best-ranked upstream, and counts the request there.
func (p *Pool) pickUpstream(c *pick) (at int) {
	if len(p.all) == 1 {
		p.all[0].running.Add(1)
		return 0
	}
	turn := p.turn.Load()
	if c.tried.IsEmpty() { // if retries advanced the rotation too, one of two upstreams might get all first attempts
		turn = p.turn.Add(1)
	}
	var (
		ties  verdict.UpstreamSet
		least int64
		now   = time.Now()
	)
	for i, u := range p.all {
		if !c.among.Has(i) {
			continue
		}
		switch rank := c.rank(u, i, now); {
		case ties.IsEmpty() || rank < least:
			ties, least = verdict.UpstreamSetOf(i), rank
		case rank == least:
			ties = ties.Union(verdict.UpstreamSetOf(i))
		}
	}
	best := ties.Nth(int(turn % uint32(ties.Len())))
	if c.affinity != 0 {
		for i := range ties.All() {
			if p.all[i].score(c.affinity) > p.all[best].score(c.affinity) {
				best = i
			}
		}
	}
	p.all[best].running.Add(1)
	c.failuresAt(p.all[best]).onPicked(now, c.caller)
	return best
}

// rank sorts untried upstreams first, then healthy ones, then those that are not failing, no standby
// and not paused, and then by priority and load. It excludes none, so the last server is never ejected.
func (c *pick) rank(u *Server, index int, now time.Time) int64 {
	r := int64(u.Priority) << 32
	if index != c.preferred && (c.affinity == 0 || !u.isProvider) {
		r += 1 + min(u.running.Load(), 1<<31)
	}
	isFailing := c.failuresAt(u).avoids(now, c.caller, c.tried.IsEmpty())
	for bit, isWorse := range [...]bool{u.pausedUntil.Load() > now.UnixNano(), c.standby.Has(index), isFailing, u.isDown(), c.tried.Has(index)} {
		if isWorse {
			r += 1 << (40 + bit)
		}
	}
	return r
}

// hasAvailable reports whether one of the given upstreams is healthy and not paused.
func (p *Pool) hasAvailable(among verdict.UpstreamSet, now time.Time) bool {
	for i := range among.All() {
		if u := p.all[i]; !u.isDown() && u.pausedUntil.Load() <= now.UnixNano() {
			return true
		}
	}
	return false
}
